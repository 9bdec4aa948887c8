//! The HTTP routes that list event streams and their categories, show the state of one stream, and delete a stream.
//! Reading and appending events are in other files.
//!
//! A *stream* has the events of one entity, such as `order-17`, and its *category* is the text before the first hyphen.
//! A *version* numbers an event within its stream, and a *position* among all events. A deleted stream can be written
//! again, unless it is *tombstoned*.
//!
//! `token::wait` has nothing to do with authentication. It waits until this member has applied the write that the
//! request names, or otherwise all acknowledged writes, so that a client reads what it has written. `api.store` is
//! limited to the rights of the client.

use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use daybook_event_store::{Delete, DeleteKind, Expected, StreamInfo, StreamName, StreamSettings, StreamState};
use daybook_listen::route::{JSON, Parameter, Permission, Problem, Route};
use serde::Serialize;
use utoipa::ToSchema;

use super::append::{AppendedOut, EXPECTED, expected_outside, plain_answer};
use super::limits::{LIST_MAX, PAGE_EVENTS_DEFAULT};
use super::parameters::Parameters;
use super::request::{self, Path};
use super::{Api, DELETE, Group, parameters, token};

/// The state of a stream.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = StreamState)]
pub struct StateOut<'a> {
    stream: &'a str,
    /// `none`, `exists`, `deleted` or `tombstoned`.
    state: &'static str,
    /// The version of the last event, even if that was deleted.
    version: Option<u64>,
    /// The first version that can be read.
    first_version: u64,
    next_version: u64,
    last_position: Option<u64>,
    settings: SettingsOut,
}

/// The retention settings of a stream.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = StreamRetention)]
pub struct SettingsOut {
    truncate_before: Option<u64>,
    max_count: Option<u64>,
    max_age_seconds: Option<u64>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = StreamList)]
struct ListOut<'a> {
    streams: Vec<StateOut<'a>>,
    /// The parameter `after` for the next page; `null` at the end.
    next: Option<&'a str>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Categories)]
struct CategoriesOut {
    categories: Vec<String>,
}

impl<'a> StateOut<'a> {
    pub fn of(info: &'a StreamInfo) -> Self {
        let (state, version) = match info.state {
            StreamState::None => ("none", None),
            StreamState::At(version) => ("exists", Some(version.0)),
            StreamState::SoftDeleted(version) => ("deleted", Some(version.0)),
            // Unlike an ordinary deletion, a tombstone reports no version.
            StreamState::Tombstoned => ("tombstoned", None),
        };
        Self {
            stream: info.name.as_str(),
            state,
            version,
            first_version: info.first_version.0,
            next_version: info.next_version.0,
            last_position: info.last_position.map(|position| position.0),
            settings: SettingsOut::of(info.settings),
        }
    }
}

impl SettingsOut {
    pub fn of(settings: StreamSettings) -> Self {
        Self {
            truncate_before: settings.truncate_before.map(|version| version.0),
            max_count: settings.max_count,
            max_age_seconds: settings.max_age_seconds,
        }
    }
}

pub fn routes(group: Group) -> Group {
    let rights = Permission::ByHandler("DESCRIBE on the category or its topic");
    let get = |path, summary| Route::get(path, summary, rights).parameters(token::PARAMETERS);
    let after = Parameter::query::<String>("after", "Start after this name: the `next` of the previous page.");
    let streams = get("/streams", "List streams").parameters(&[parameters::CATEGORY, after, parameters::LIMIT]);

    let tombstone = Parameter::query::<bool>("tombstone", "The stream can never be written again.");
    let deletion = Route::delete("/streams/{stream}", "Delete a stream", DELETE).parameters(EXPECTED);

    group
        .add(streams.returns::<ListOut>(200, JSON), list)
        .add(get("/categories", "List the topics that contain streams").returns::<CategoriesOut>(200, JSON), categories)
        .add(get("/streams/{stream}/info", "Get the state of a stream").returns::<StateOut>(200, JSON), info)
        .add(deletion.parameters(&[tombstone, super::stage::HEADER]).returns::<AppendedOut>(200, JSON), delete)
}

async fn list(api: Api, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    token::wait(&api, &parameters, &headers).await?;
    let limit = parameters.limit(PAGE_EVENTS_DEFAULT, LIST_MAX)?;
    let after = parameters.one("after")?.map(StreamName::new).transpose();
    let after = after.map_err(|fault| Problem::malformed(format!("after: {fault}")))?;
    let found = api.store.list_streams(parameters.one("category")?, after.as_ref(), limit).await?;
    let next = if found.len() < limit { None } else { found.last().map(|info| info.name.as_str()) };
    Ok(request::json(StatusCode::OK, &ListOut { streams: found.iter().map(StateOut::of).collect(), next }))
}

async fn categories(api: Api, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    token::wait(&api, &parameters, &headers).await?;
    Ok(request::json(StatusCode::OK, &CategoriesOut { categories: api.store.categories() }))
}

/// Returns the state of a stream, even if it was never written.
async fn info(api: Api, path: Path, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    token::wait(&api, &parameters, &headers).await?;
    let info = api.store.stream_info(&path.stream).await?;
    Ok(request::json(StatusCode::OK, &StateOut::of(&info)))
}

async fn delete(api: Api, path: Path, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    // The version at which the client expects the stream. It is outside the body, in a header or a parameter.
    let expected = expected_outside(&headers, &parameters)?.unwrap_or(Expected::Any);
    let kind = if parameters.flag("tombstone", false)? { DeleteKind::Tombstone } else { DeleteKind::Soft };
    // `store_for` reads the header `daybook-ack`, by which a client can demand an fsync before the answer. The answer
    // always waits until the deletion is applied.
    let appended =
        super::stage::store_for(&api.store, &headers)?.delete(Delete { stream: path.stream, expected, kind }).await?;
    Ok(plain_answer(&api, &appended))
}
