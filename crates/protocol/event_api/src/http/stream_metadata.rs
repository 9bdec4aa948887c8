//! The HTTP routes that read and replace the metadata of an event stream. It has the retention settings, such as the
//! maximum age or number of events, and any fields of the user.
//!
//! They are stored as the last event of the metadata stream, in KurrentDB's format. Fields that begin with `$` are
//! reserved and have different names in this API; all others are user-defined.
//!
//! The *metadata stream* is a second stream that belongs to each stream. A write returns a *token*, which names its
//! entry in the log. `token::wait` delays a read until this member has applied the write with the given token, or
//! without one, all acknowledged writes.

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use daybook_event_store::{Append, Direction, Expected, NewEvent, ReadError, StreamAppend, StreamFrom, StreamSettings};
use daybook_listen::route::{JSON, Problem, Route};
use daybook_record::event::header::METADATA_TYPE;
use daybook_types::StreamVersion;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;
use uuid::Uuid;

use super::append::{EXPECTED, expected_outside, parsed};
use super::limits::SETTINGS_BYTES_MAX;
use super::parameters::Parameters;
use super::request::{self, JsonBody, Path};
use super::streams::SettingsOut;
use super::{Api, DELETE, Group, READ, token};

const TRUNCATE_BEFORE: &str = "$tb";
const MAX_COUNT: &str = "$maxCount";
const MAX_AGE_SECONDS: &str = "$maxAge";
const ACL: &str = "$acl";
const CACHE_CONTROL: &str = "$cacheControl";
/// The `$tb` value that marks a deleted stream. It is a state, not a setting.
const DELETED: u64 = i64::MAX as u64;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewStreamSettings)]
struct SettingsIn {
    truncate_before: Option<u64>,
    max_count: Option<u64>,
    max_age_seconds: Option<u64>,
    acl: Option<Value>,
    cache_control: Option<u64>,
    #[serde(default)]
    #[schema(value_type = Object)]
    custom: Map<String, Value>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = StreamSettings)]
struct ShownOut<'a> {
    stream: &'a str,
    /// The version of the metadata stream, for use as the expected version. `null` if it was never written.
    version: Option<u64>,
    #[serde(flatten)]
    settings: SettingsOut,
    #[serde(skip_serializing_if = "Option::is_none")]
    acl: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cache_control: Option<Value>,
    #[schema(value_type = Object)]
    custom: Map<String, Value>,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = StreamSettingsReplaced)]
struct ReplacedOut<'a> {
    stream: &'a str,
    version: u64,
    #[serde(rename = "daybook-token")]
    token: String,
}

pub fn routes(group: Group) -> Group {
    const PATH: &str = "/streams/{stream}/settings";
    let get = Route::get(PATH, "Get the settings of a stream", READ).parameters(token::PARAMETERS);
    let put = Route::put(PATH, "Replace all settings of a stream", DELETE)
        .parameters(EXPECTED)
        .parameters(&[super::stage::HEADER]);

    group
        .add(get.returns::<ShownOut>(200, JSON), show)
        .add(put.accepts::<SettingsIn>(JSON).returns::<ReplacedOut>(200, JSON), replace)
}

async fn show(api: Api, path: Path, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    token::wait(&api, &parameters, &headers).await?;
    let read = api.store.read_stream(&path.stream.metadata(), StreamFrom::End, Direction::Backwards, 1).await;
    let last = match read {
        Ok(page) => page.events.into_iter().next(),
        Err(ReadError::NoStream { .. } | ReadError::SoftDeleted { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    last.iter().try_for_each(|event| check_size(&event.data))?;

    let mut members: Map<String, Value> =
        last.as_ref().and_then(|event| serde_json::from_slice(&event.data).ok()).unwrap_or_default();
    let mut number = |name: &str| members.remove(name).and_then(|value| value.as_u64());
    let settings = StreamSettings {
        truncate_before: number(TRUNCATE_BEFORE).filter(|version| *version != DELETED).map(StreamVersion),
        max_count: number(MAX_COUNT),
        max_age_seconds: number(MAX_AGE_SECONDS),
    };
    let body = ShownOut {
        stream: path.stream.as_str(),
        version: last.as_ref().and_then(|event| event.version).map(|version| version.0),
        settings: SettingsOut::of(settings),
        acl: members.remove(ACL),
        cache_control: members.remove(CACHE_CONTROL),
        custom: members,
    };
    Ok(request::json(StatusCode::OK, &body))
}

/// Replaces all settings; those missing from the body are removed.
async fn replace(api: Api, path: Path, headers: HeaderMap, uri: Uri, request: Request) -> Result<Response, Problem> {
    api.store.authorize_append_to(&path.stream.metadata())?;
    let body = JsonBody::read(request).await?;
    check_size(&body.bytes)?;

    let parameters = Parameters::read(&uri)?;
    // The version at which the client expects the metadata stream. It is outside the body, in a header or a parameter.
    let expected = expected_outside(&headers, &parameters)?.unwrap_or(Expected::Any);
    let event = NewEvent {
        id: Uuid::new_v4().to_string(),
        event_type: METADATA_TYPE.to_owned(),
        content_type: "application/json".to_owned(),
        data: parsed::<SettingsIn>(&body.bytes)?.into_metadata()?.into(),
        ..NewEvent::default()
    };
    let streams = vec![StreamAppend { stream: path.stream.metadata(), expected, events: vec![event] }];
    // `store_for` reads the header `daybook-ack`, by which a client can demand an fsync before the answer.
    let appended =
        super::stage::store_for(&api.store, &headers)?.append(Append { streams, ..Append::default() }).await?;
    let token = token::of(&api, appended.lsn);
    let version = appended.streams.first().map_or(0, |stream| stream.last_version.0);
    let body = ReplacedOut { stream: path.stream.as_str(), version, token: token.to_string() };
    Ok(token::into_header(request::json(StatusCode::OK, &body), token))
}

fn check_size(settings: &[u8]) -> Result<(), Problem> {
    if settings.len() <= SETTINGS_BYTES_MAX {
        return Ok(());
    }

    let detail = format!("the settings have {} bytes, the maximum is {SETTINGS_BYTES_MAX}", settings.len());
    Err(Problem::too_large(detail).with("bytes_max", SETTINGS_BYTES_MAX))
}

impl SettingsIn {
    fn into_metadata(self) -> Result<Vec<u8>, Problem> {
        if let Some(name) = self.custom.keys().find(|name| name.starts_with('$')) {
            return Err(Problem::unprocessable(format!(
                "custom contains {name}; names that begin with $ are reserved"
            )));
        }
        if self.truncate_before.is_some_and(|version| version >= DELETED) {
            return Err(Problem::unprocessable(
                "truncate_before is too large; to delete the stream, use the method DELETE",
            ));
        }
        if self.max_count == Some(0) || self.max_age_seconds == Some(0) {
            return Err(Problem::unprocessable(
                "max_count and max_age_seconds must be at least 1; omit them for no limit",
            ));
        }
        let mut members = self.custom;
        let mut set = |name: &str, value: Option<Value>| {
            if let Some(value) = value {
                members.insert(name.to_owned(), value);
            }
        };
        set(TRUNCATE_BEFORE, self.truncate_before.map(Value::from));
        set(MAX_COUNT, self.max_count.map(Value::from));
        set(MAX_AGE_SECONDS, self.max_age_seconds.map(Value::from));
        set(ACL, self.acl);
        set(CACHE_CONTROL, self.cache_control.map(Value::from));
        Ok(Value::Object(members).to_string().into_bytes())
    }
}
