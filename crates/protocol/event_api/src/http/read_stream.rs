//! The HTTP routes that read one event stream: a page of its events as JSON, or the data of a single event exactly as
//! it was written. If the client asks to follow new events, `subscribe.rs` answers instead.
//!
//! A *version* is the number of an event in its stream, and a *position* is its number among all events. A *tombstoned*
//! stream is deleted permanently.
//!
//! `token::wait` has nothing to do with authentication. It waits until this member has applied the write that the
//! request names, or otherwise all acknowledged writes, so that a client reads what it has written. `api.store` is
//! limited to the rights of the client.

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use daybook_event_store::{
    Direction, EventStore, FollowFrom, ReadError, Recorded, StreamFrom, StreamInfo, StreamName, StreamState, Target,
};
use daybook_listen::route::{JSON, Parameter, Problem, Route};
use daybook_types::StreamVersion;
use serde::Serialize;
use utoipa::ToSchema;

use super::event_schema::Event;
use super::limits::{PAGE_BYTES_MAX, PAGE_EVENTS_DEFAULT, PAGE_EVENTS_MAX, PAGE_STEP};
use super::parameters::Parameters;
use super::request::{self, Path};
use super::streams::StateOut;
use super::write_json::{self, rfc3339};
use super::{Api, Group, READ, parameters, subscribe, token};

/// The page that a client asks for.
#[derive(Debug)]
pub struct PageRequest {
    pub stream: StreamName,
    /// `None` for the end of the stream at which `direction` begins.
    pub from: Option<StreamFrom>,
    pub direction: Direction,
    pub limit: usize,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = StreamPage)]
pub struct PageOut<'a> {
    // `write_json::page` writes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Vec<Event>, required = true)]
    events: Option<()>,
    direction: &'static str,
    /// Where the next page begins; forwards there is always one, since the stream may grow.
    next: Option<u64>,
    at_end: bool,
    #[serde(flatten)]
    state: StateOut<'a>,
}

pub fn routes(group: Group) -> Group {
    let get = |path, summary| Route::get(path, summary, READ).parameters(token::PARAMETERS);
    let stream = get("/streams/{stream}", "Read or follow a stream")
        .parameters(&[Parameter::query::<String>("from", "The first version to read, `start` or `end`.")])
        .parameters(parameters::PAGE_OR_FOLLOW)
        .returns::<PageOut>(200, JSON)
        .returns_event_stream();
    let event = get("/streams/{stream}/{version}", "Get the data of one event, or of `last`, as it was written");

    group.add(stream, page).add(event.returns::<serde_json::Value>(200, "*/*"), raw)
}

async fn page(api: Api, path: Path, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    token::wait(&api, &parameters, &headers).await?;
    if subscribe::is_wanted(&parameters, &headers)? {
        return follow_stream(&api, path.stream, &parameters, &headers).await;
    }
    let wanted = PageRequest {
        stream: path.stream,
        direction: direction(&parameters)?,
        from: from(&parameters)?,
        limit: parameters.limit(PAGE_EVENTS_DEFAULT, PAGE_EVENTS_MAX)?,
    };
    let mut body = Vec::new();
    write_page(&api.store, &wanted, &mut body).await?;
    Ok(request::json_bytes(StatusCode::OK, body))
}

/// Appends the page to `out`, or nothing if it fails. The page has fewer events than requested if the response becomes too
/// large, and none if it already is.
pub async fn write_page(store: &EventStore, wanted: &PageRequest, out: &mut Vec<u8>) -> Result<(), ReadError> {
    let &PageRequest { ref stream, from, direction, limit } = wanted;
    let is_forwards = direction == Direction::Forwards;
    let from = from.unwrap_or(if is_forwards { StreamFrom::Start } else { StreamFrom::End });
    let room = |bytes: usize, events: usize| if bytes < PAGE_BYTES_MAX { PAGE_STEP.min(limit - events) } else { 0 };
    let mut page = store.read_stream(stream, from, direction, room(out.len(), 0)).await?;
    let mut events = std::mem::take(&mut page.events);
    let mut bytes = out.len() + events.iter().map(Recorded::bytes).sum::<usize>();
    while let (Some(next), step @ 1..) = (page.next, room(bytes, events.len())) {
        page = store.read_stream(stream, StreamFrom::Version(next), direction, step).await?;
        bytes += page.events.iter().map(Recorded::bytes).sum::<usize>();
        events.append(&mut page.events);
    }
    let rest = PageOut {
        events: None,
        direction: direction_name(direction),
        next: page.next.or(is_forwards.then_some(page.info.next_version)).map(|version| version.0),
        at_end: page.next.is_none(),
        state: StateOut::of(&page.info),
    };
    write_json::page(out, &events, &rest);
    Ok(())
}

async fn follow_stream(
    api: &Api,
    stream: StreamName,
    parameters: &Parameters,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    subscribe::refuse_paging(parameters)?;
    let from = match (subscribe::last_event_id(headers)?, from(parameters)?) {
        (Some(version), _) => FollowFrom::AfterVersion(StreamVersion(version)),
        (None, Some(StreamFrom::End)) => FollowFrom::End,
        (None, Some(StreamFrom::Version(StreamVersion(version)))) if version > 0 => {
            FollowFrom::AfterVersion(StreamVersion(version - 1))
        }
        (None, _) => FollowFrom::Start,
    };
    // Clients reconnect whenever an event stream ends, so report the error before it starts.
    if let StreamInfo { state: StreamState::Tombstoned, name, .. } = api.store.stream_info(&stream).await? {
        return Err(ReadError::Tombstoned { stream: name }.into());
    }
    subscribe::respond(api, Target::Stream(stream), from)
}

fn from(parameters: &Parameters) -> Result<Option<StreamFrom>, Problem> {
    Ok(match parameters.one("from")? {
        None => None,
        Some("start") => Some(StreamFrom::Start),
        Some("end") => Some(StreamFrom::End),
        Some(_) => parameters
            .parsed("from", "start, end or a version")?
            .map(|version| StreamFrom::Version(StreamVersion(version))),
    })
}

pub fn direction(parameters: &Parameters) -> Result<Direction, Problem> {
    direction_of(parameters.one("direction")?)
}

pub fn direction_of(text: Option<&str>) -> Result<Direction, Problem> {
    match text {
        None | Some("forwards") => Ok(Direction::Forwards),
        Some("backwards") => Ok(Direction::Backwards),
        Some(text) => Err(Problem::malformed(format!("direction={text}: forwards or backwards is expected"))),
    }
}

pub fn direction_name(direction: Direction) -> &'static str {
    match direction {
        Direction::Forwards => "forwards",
        Direction::Backwards => "backwards",
    }
}

/// Returns the data of one event as it was written, with its other fields in headers.
async fn raw(api: Api, path: Path, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    let parameters = Parameters::read(&uri)?;
    let (from, direction) = match path.version.as_str() {
        "last" => (StreamFrom::End, Direction::Backwards),
        text => match text.parse() {
            Ok(version) => (StreamFrom::Version(StreamVersion(version)), Direction::Forwards),
            Err(_) => return Err(Problem::malformed(format!("{text} is not a version; use a number, or last"))),
        },
    };
    token::wait(&api, &parameters, &headers).await?;
    let page = api.store.read_stream(&path.stream, from, direction, 1).await?;
    let asked = |event: &Recorded| match from {
        StreamFrom::Version(version) => event.version == Some(version),
        _ => true,
    };
    let Some(event) = page.events.into_iter().find(asked) else {
        let detail = format!("stream {} has no event {}", path.stream, path.version);
        return Err(Problem::new(StatusCode::NOT_FOUND, "no-event", "the event does not exist", detail)
            .with("stream", path.stream.as_str())
            .with("first_version", page.info.first_version.0)
            .with("next_version", page.info.next_version.0));
    };
    Ok(raw_response(event))
}

fn raw_response(event: Recorded) -> Response {
    let content_type = HeaderValue::from_str(&event.content_type).ok().filter(|value| !value.is_empty());
    let content_type = content_type.unwrap_or(HeaderValue::from_static("application/octet-stream"));
    let mut head = vec![
        (header::CONTENT_TYPE, content_type),
        // Prevent event data from running scripts in the reader's browser.
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'")),
    ];
    let mut add = |name: &'static str, value: &str| head.push((HeaderName::from_static(name), visible(value)));
    if let Some(stream) = &event.stream {
        add("daybook-stream", stream.as_str());
    }
    if let Some(version) = event.version {
        add("daybook-version", &version.to_string());
    }
    add("daybook-position", &event.position.to_string());
    add("daybook-id", &event.id);
    add("daybook-type", &event.event_type);
    add("daybook-recorded", &rfc3339(event.recorded));
    if let Some(time) = &event.time {
        add("daybook-time", time);
    }
    for tag in &event.tags {
        add("daybook-tag", tag);
    }
    let mut response = (StatusCode::OK, event.data).into_response();
    response.headers_mut().remove(header::CONTENT_TYPE);
    for (name, value) in head {
        response.headers_mut().append(name, value);
    }
    response
}

/// Percent-encodes the characters that a header value cannot contain.
fn visible(text: &str) -> HeaderValue {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'%' | 0..=0x1f | 0x7f..=0xff => encoded.push_str(&format!("%{byte:02X}")),
            _ => encoded.push(char::from(byte)),
        }
    }
    HeaderValue::from_str(&encoded).expect("only visible characters and blanks are left")
}
