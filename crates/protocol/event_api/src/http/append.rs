//! The HTTP routes that append events: to one stream, or atomically to several streams and on a condition.
//!
//! A request can state the version that it expects each stream to have. A *condition* makes the append fail if an event
//! with certain types and tags exists. This file converts the JSON into an append of the event store, and its result
//! into the response. A retry of an earlier append gets the status 200 instead of 201.
//!
//! An append is normally answered when it is applied. A client can ask for the answer at an earlier *stage* of the
//! write, and then gets the status 202 without versions. The *token* in a full answer names the entry in the log, so
//! that a later read on any member can wait for it.
//!
//! `api.store` is the event store, limited to the rights of the client. `missed_events::append` makes the append, and
//! on request adds to a refusal the events that the writer did not expect. It returns `None` for an answer at an early
//! stage. `run_sized` and `poll_sized` keep the work for a large body from blocking other connections.

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use daybook_event_store::{
    Append, Appended, Condition, Expected, NewEvent, Query, QueryItem, StreamAppend, StreamAppended, StreamName,
};
use daybook_listen::route::{JSON, Parameter, Problem, Route};
use daybook_listen::{poll_sized, run_sized};
use daybook_types::{Lsn, Position, StreamVersion};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::event_json::{EventIn, new_events};
use super::event_schema::optional_fields;
use super::limits::{FILTER_WORDS_MAX, QUERY_ITEMS_MAX, WORD_BYTES_MAX};
use super::parameters::Parameters;
use super::request::{self, JsonBody, Path};
use super::{Api, Group, WRITE, missed_events, stage, token};

/// The header for the expected version. Kafka clients use a record header of the same name.
const EXPECTED_HEADER: &str = "daybook-expected-version";
const EXPECTED_PARAMETER: &str = "expected";
const EXPECTED_ACCEPTED: &str = "any, none (or -1), exists, deleted, or the version of the stream's last event";
pub const EXPECTED: &[Parameter] = &[
    Parameter::query::<String>(EXPECTED_PARAMETER, EXPECTED_ACCEPTED),
    Parameter::header::<String>(EXPECTED_HEADER, "The same as the parameter `expected`."),
];

#[derive(Deserialize, ToSchema)]
#[expect(dead_code, reason = "only the schema is used")]
#[serde(untagged)]
enum EventsToAppend {
    List(Vec<EventIn>),
    WithExpected(OneStream),
}

/// The body of an append to one stream, where it isn't a list of events.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AppendToStream)]
struct OneStream {
    #[serde(default, deserialize_with = "request::scalar")]
    expected: Option<Value>,
    events: Vec<EventIn>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AppendToSeveral)]
struct Several {
    #[serde(default)]
    streams: Vec<StreamIn>,
    /// Events without a stream.
    #[serde(default)]
    events: Vec<EventIn>,
    condition: Option<ConditionIn>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = StreamAppend)]
struct StreamIn {
    stream: String,
    #[serde(default, deserialize_with = "request::scalar")]
    expected: Option<Value>,
    #[serde(default)]
    events: Vec<EventIn>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AppendCondition)]
struct ConditionIn {
    unless: QueryIn,
    after: Option<u64>,
}

/// A query of types and tags.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = EventQuery)]
pub struct QueryIn {
    items: Vec<QueryItemIn>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = EventQueryItem)]
struct QueryItemIn {
    #[serde(default)]
    types: Vec<String>,
    #[serde(default)]
    tags: Vec<String>,
}

/// The response to a write.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Appended)]
pub struct AppendedOut<'a> {
    #[serde(flatten)]
    #[schema(schema_with = optional_fields::<StreamOut>)]
    one: Option<StreamOut<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    streams: Option<Vec<StreamOut<'a>>>,
    /// The ids of the events without a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    ids: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_position: Option<u64>,
    repeated: bool,
    stage: &'static str,
    #[serde(rename = "daybook-token")]
    token: String,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = StreamAppended)]
struct StreamOut<'a> {
    stream: &'a str,
    first_version: u64,
    last_version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_position: Option<u64>,
    ids: Vec<String>,
}

impl<'a> StreamOut<'a> {
    /// For a single stream the position is omitted, because it equals the last position of the append.
    fn of(stream: &'a StreamAppended, ids: Vec<String>, with_position: bool) -> Self {
        Self {
            stream: stream.stream.as_str(),
            first_version: stream.first_version.0,
            last_version: stream.last_version.0,
            last_position: with_position.then_some(stream.last_position.0),
            ids,
        }
    }
}

pub fn routes(group: Group) -> Group {
    let missed = Parameter::query::<bool>(missed_events::PARAMETER, "Include the unexpected events in a refusal.");
    let post = |path, summary| {
        Route::post(path, summary, WRITE)
            .parameters(&[missed, stage::HEADER])
            .returns::<AppendedOut>(200, JSON)
            .returns::<AppendedOut>(201, JSON)
            .returns::<stage::ReachedStage>(202, JSON)
    };

    group
        .add(
            post("/streams/{stream}", "Append to a stream").parameters(EXPECTED).accepts::<EventsToAppend>(JSON),
            to_one,
        )
        .add(
            post("/append", "Append atomically to several streams, or on a condition").accepts::<Several>(JSON),
            to_several,
        )
}

async fn to_one(api: Api, path: Path, headers: HeaderMap, uri: Uri, request: Request) -> Result<Response, Problem> {
    api.store.authorize_append_to(&path.stream)?;

    let body = JsonBody::read(request).await?;
    poll_sized(body.bytes.len(), append_to_one(api, path, headers, uri, body)).await
}

async fn to_several(api: Api, headers: HeaderMap, uri: Uri, request: Request) -> Result<Response, Problem> {
    let body = JsonBody::read(request).await?;
    poll_sized(body.bytes.len(), append_to_several(api, headers, uri, body)).await
}

async fn append_to_one(
    api: Api,
    path: Path,
    headers: HeaderMap,
    uri: Uri,
    body: JsonBody,
) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    let outside = expected_outside(&headers, &parameters)?;
    let is_list = body.bytes.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[');
    let OneStream { expected, events } = match is_list {
        true => OneStream { expected: None, events: parsed(&body.bytes)? },
        false => parsed(&body.bytes)?,
    };
    let inside = expected.as_ref().map(expected_of).transpose()?;
    let expected = match (outside, inside) {
        (Some(outside), Some(inside)) if outside != inside => {
            return Err(Problem::malformed("the body and the header or parameter expect different versions"));
        }
        (outside, inside) => outside.or(inside).unwrap_or(Expected::Any),
    };
    let events = new_events(events)?;
    let ids = ids_of(&events);
    let streams = vec![StreamAppend { stream: path.stream, expected, events }];
    let stage = stage::requested(&headers)?;
    let appended =
        missed_events::append(&api.store, Append { streams, ..Append::default() }, stage, &parameters).await?;
    let Some(appended) = appended else { return Ok(stage::early_answer(stage)) };
    Ok(answer(&api, &appended, vec![ids], None))
}

async fn append_to_several(api: Api, headers: HeaderMap, uri: Uri, body: JsonBody) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    let Several { streams, events, condition } = parsed(&body.bytes)?;
    let mut appends = Vec::with_capacity(streams.len());
    // The answer has only the streams that had events.
    let mut ids = Vec::new();
    for StreamIn { stream, expected, events } in streams {
        let named = |problem: Problem| problem.with("stream", stream.as_str());
        let name = StreamName::new(&stream).map_err(|fault| Problem::unprocessable(fault.to_string()))?;
        let expected = expected.as_ref().map(expected_of).transpose().map_err(named)?.unwrap_or(Expected::Any);
        let events = new_events(events).map_err(named)?;
        if !events.is_empty() {
            ids.push(ids_of(&events));
        }
        appends.push(StreamAppend { stream: name, expected, events });
    }
    let events = new_events(events)?;
    let ids_without_stream = ids_of(&events);
    let condition = condition.map(ConditionIn::into_condition).transpose()?;
    let stage = stage::requested(&headers)?;
    let appended =
        missed_events::append(&api.store, Append { streams: appends, events, condition }, stage, &parameters).await?;
    let Some(appended) = appended else { return Ok(stage::early_answer(stage)) };
    Ok(answer(&api, &appended, ids, Some(ids_without_stream)))
}

/// The expected version given in a header or a parameter.
pub fn expected_outside(headers: &HeaderMap, parameters: &Parameters) -> Result<Option<Expected>, Problem> {
    let header = request::text(headers, EXPECTED_HEADER)?.map(expected_of_text).transpose()?;
    let parameter = parameters.one(EXPECTED_PARAMETER)?.map(expected_of_text).transpose()?;
    match (header, parameter) {
        (Some(header), Some(parameter)) if header != parameter => {
            Err(Problem::malformed("the header and the parameter expect different versions"))
        }
        (header, parameter) => Ok(header.or(parameter)),
    }
}

fn expected_of(value: &Value) -> Result<Expected, Problem> {
    match value {
        Value::String(text) => expected_of_text(text),
        Value::Number(number) => expected_of_text(&number.to_string()),
        _ => Err(Problem::malformed(format!("expected must be {EXPECTED_ACCEPTED}"))),
    }
}

fn expected_of_text(text: &str) -> Result<Expected, Problem> {
    match text {
        "any" => Ok(Expected::Any),
        "none" | "-1" => Ok(Expected::NoStream),
        "exists" => Ok(Expected::Exists),
        "deleted" => Ok(Expected::SoftDeleted),
        number => match number.parse() {
            Ok(version) => Ok(Expected::Exact(StreamVersion(version))),
            Err(_) => Err(Problem::malformed(format!("the expected version {text} is not {EXPECTED_ACCEPTED}"))),
        },
    }
}

impl ConditionIn {
    fn into_condition(self) -> Result<Condition, Problem> {
        Ok(Condition { unless: self.unless.into_query()?, after: self.after.map(Position) })
    }
}

impl QueryIn {
    pub fn into_query(self) -> Result<Query, Problem> {
        if self.items.len() > QUERY_ITEMS_MAX {
            let count = self.items.len();
            return Err(Problem::unprocessable(format!(
                "the query has {count} items, the maximum is {QUERY_ITEMS_MAX}"
            )));
        }
        let item = |item: QueryItemIn| {
            let words = item.types.iter().chain(&item.tags);
            if item.types.len() + item.tags.len() > FILTER_WORDS_MAX
                || words.clone().any(|word| word.len() > WORD_BYTES_MAX)
            {
                let limits = format!("the maximum is {FILTER_WORDS_MAX} types and tags of {WORD_BYTES_MAX} bytes each");
                return Err(Problem::unprocessable(format!("an item of the query is too large; {limits}")));
            }
            Ok(QueryItem { types: item.types, tags: item.tags })
        };
        Ok(Query { items: self.items.into_iter().map(item).collect::<Result<_, _>>()? })
    }
}

pub fn parsed<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Problem> {
    run_sized(body.len(), || serde_json::from_slice(body))
        .map_err(|fault| Problem::malformed(format!("invalid request body: {fault}")))
}

fn ids_of(events: &[NewEvent]) -> Vec<String> {
    events.iter().map(|event| event.id.clone()).collect()
}

/// 201 if it was appended now, 200 if it had been before. `ids` has the event ids of each stream that had events.
/// `without_stream` has those of the events without a stream, and is `None` on the route for one stream, whose response
/// has a flat form.
fn answer(api: &Api, appended: &Appended, ids: Vec<Vec<String>>, without_stream: Option<Vec<String>>) -> Response {
    let is_one = without_stream.is_none();
    let mut streams: Vec<_> =
        appended.streams.iter().zip(ids).map(|(stream, ids)| StreamOut::of(stream, ids, !is_one)).collect();
    let body = AppendedOut {
        one: if is_one { streams.pop() } else { None },
        streams: (!is_one).then_some(streams),
        ids: without_stream.filter(|ids| !ids.is_empty()),
        ..written(api, appended)
    };
    let status = if appended.repeated { StatusCode::OK } else { StatusCode::CREATED };
    token::into_header(request::json(status, &body), token::of(api, appended.lsn))
}

/// The response to a write other than an append: its position and its token.
pub fn plain_answer(api: &Api, appended: &Appended) -> Response {
    token::into_header(request::json(StatusCode::OK, &written(api, appended)), token::of(api, appended.lsn))
}

fn written<'a>(api: &Api, appended: &Appended) -> AppendedOut<'a> {
    let lsn: Lsn = appended.lsn;
    AppendedOut {
        one: None,
        streams: None,
        ids: None,
        last_position: appended.last_position.map(|position| position.0),
        repeated: appended.repeated,
        stage: appended.stage.name(),
        token: token::of(api, lsn).to_string(),
    }
}
