//! The HTTP routes that read the events of all streams, in the order of their positions. A *position* is the number of
//! an event in the order of the whole store.
//!
//! A request can filter by category, stream, type and tags, in its URL or, for a long query, in its body. The response
//! is one page, with the position at which the next begins. If the client asks to follow new events, `subscribe.rs`
//! answers instead.
//!
//! A *category* is the part of a stream's name before the first hyphen. `token::wait` has nothing to do with
//! authentication. It waits until this member has applied the write that the request names, or otherwise all
//! acknowledged writes, so that a client reads what it has written.

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use daybook_event_store::{
    AllFrom, Direction, EventStore, Filter, FollowFrom, Page, Query, QueryItem, ReadError, Recorded, Target,
};
use daybook_listen::route::{JSON, Parameter, Permission, Problem, Route};
use daybook_types::Position;
use regex::{Regex, RegexBuilder};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::append::{QueryIn, parsed};
use super::event_schema::Event;
use super::limits::{
    FILTER_WORDS_MAX, PAGE_BYTES_MAX, PAGE_EVENTS_DEFAULT, PAGE_EVENTS_MAX, PAGE_SCANNED_EVENTS_MAX, PAGE_STEP,
    REGEX_BYTES_MAX, REGEX_COMPILED_BYTES_MAX,
};
use super::parameters::Parameters;
use super::read_stream::{direction, direction_name};
use super::request::{self, JsonBody};
use super::{Api, Group, parameters, subscribe, token, write_json};

const PARAMETERS: &[Parameter] = &[
    Parameter::query::<String>("from", "A position, `start` or `end`. Reading backwards excludes the position."),
    parameters::CATEGORY,
    Parameter::query::<Vec<String>>("stream_prefix", "The stream's name begins with one of these."),
    Parameter::query::<String>("stream_regex", "The stream's name matches this regular expression."),
    Parameter::query::<Vec<String>>("type", "The event has one of these types."),
    Parameter::query::<Vec<String>>("type_prefix", "The event's type begins with one of these."),
    Parameter::query::<String>("type_regex", "The event's type matches this regular expression."),
    Parameter::query::<Vec<String>>("tag", "The event has all of these tags."),
    Parameter::query::<String>("query", "An `EventQuery` as JSON, instead of `type` and `tag`."),
    Parameter::query::<bool>("system", "Whether to include streams and types that begin with $. True by default."),
];

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = EventPage)]
struct PageOut {
    // `write_json::page` writes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Vec<Event>, required = true)]
    events: Option<()>,
    direction: &'static str,
    /// Where the next page begins: what the parameter `from` takes.
    next: Value,
    at_end: bool,
    /// The position of the store's last event at the time of this read. A client that has read to the end uses it as
    /// the `after` of a condition.
    last_position: Option<u64>,
}

pub fn routes(group: Group) -> Group {
    let rights = Permission::ByHandler("READ on the category that is given, or else on the category $all");
    let described = |route: Route| {
        route
            .parameters(&[PARAMETERS, parameters::PAGE_OR_FOLLOW, token::PARAMETERS].concat())
            .returns::<PageOut>(200, JSON)
            .returns_event_stream()
    };

    let query = Route::post("/query", "Read or follow the events that match a query", rights).accepts::<QueryIn>(JSON);
    group
        .add(described(Route::get("/all", "Read or follow the events of all streams", rights)), get_all)
        .add(described(query), post_query)
}

async fn get_all(api: Api, headers: HeaderMap, uri: Uri) -> Result<Response, Problem> {
    read(&api, &headers, &uri, None).await
}

/// The same read with the query in the body, for queries too long for a URL.
async fn post_query(api: Api, headers: HeaderMap, uri: Uri, request: Request) -> Result<Response, Problem> {
    let body = JsonBody::read(request).await?;

    let query = parsed::<QueryIn>(&body.bytes)?.into_query()?;
    read(&api, &headers, &uri, Some(query)).await
}

async fn read(api: &Api, headers: &HeaderMap, uri: &Uri, query: Option<Query>) -> Result<Response, Problem> {
    let parameters = Parameters::read(uri)?;
    token::wait(api, &parameters, headers).await?;
    let filter = filter(&parameters, query)?;
    if subscribe::is_wanted(&parameters, headers)? {
        subscribe::refuse_paging(&parameters)?;
        let from = match (subscribe::last_event_id(headers)?, from(&parameters)?) {
            (Some(position), _) => FollowFrom::AfterPosition(Position(position)),
            (None, Some(AllFrom::End)) => FollowFrom::End,
            (None, Some(AllFrom::Position(Position(position)))) if position > 0 => {
                FollowFrom::AfterPosition(Position(position - 1))
            }
            (None, _) => FollowFrom::Start,
        };
        return subscribe::respond(api, Target::All(filter), from);
    }
    let direction = direction(&parameters)?;
    let from = match from(&parameters)? {
        Some(from) => from,
        None if direction == Direction::Forwards => AllFrom::Start,
        None => AllFrom::End,
    };
    let limit = parameters.limit(PAGE_EVENTS_DEFAULT, PAGE_EVENTS_MAX)?;
    let page = gather(&api.store, from, direction, &filter, limit).await?;
    let rest = PageOut {
        events: None,
        direction: direction_name(direction),
        next: match page.next {
            AllFrom::Start => "start".into(),
            AllFrom::End => "end".into(),
            AllFrom::Position(position) => position.0.into(),
        },
        at_end: page.at_end,
        last_position: page.end.0.checked_sub(1),
    };
    let mut body = Vec::new();
    write_json::page(&mut body, &page.events, &rest);
    Ok(request::json_bytes(StatusCode::OK, body))
}

/// Up to `limit` events, fewer where they are large or rare.
async fn gather(
    store: &EventStore,
    mut from: AllFrom,
    direction: Direction,
    filter: &Filter,
    limit: usize,
) -> Result<Page, ReadError> {
    let mut events: Vec<Recorded> = Vec::new();
    let mut bytes = 0;
    loop {
        let step = PAGE_STEP.min(limit - events.len());
        let mut page = store.read_all(from, direction, filter, step, PAGE_SCANNED_EVENTS_MAX).await?;
        bytes += page.events.iter().map(Recorded::bytes).sum::<usize>();
        // A short page before the end means that the scan limit was reached.
        let reached_scan_limit = page.events.len() < step;
        events.append(&mut page.events);
        if page.at_end || reached_scan_limit || events.len() >= limit || bytes >= PAGE_BYTES_MAX {
            return Ok(Page { events, ..page });
        }
        from = page.next;
    }
}

fn from(parameters: &Parameters) -> Result<Option<AllFrom>, Problem> {
    Ok(match parameters.one("from")? {
        None => None,
        Some("start") => Some(AllFrom::Start),
        Some("end") => Some(AllFrom::End),
        Some(_) => {
            parameters.parsed("from", "start, end or a position")?.map(|position| AllFrom::Position(Position(position)))
        }
    })
}

fn filter(parameters: &Parameters, query: Option<Query>) -> Result<Filter, Problem> {
    let words = |name: &str| parameters.all(name, FILTER_WORDS_MAX);
    let item = QueryItem { types: words("type")?, tags: words("tag")? };
    let in_url = match parameters.one("query")? {
        Some(text) => Some(parsed::<QueryIn>(text.as_bytes())?.into_query()?),
        None => None,
    };
    let query = match (query.or(in_url), item == QueryItem::default()) {
        (Some(query), true) => query,
        (None, true) => Query::default(),
        (None, false) => Query { items: vec![item] },
        (Some(_), false) => {
            return Err(Problem::malformed(
                "a query cannot be combined with the parameters type and tag; put them into the query",
            ));
        }
    };
    Ok(Filter {
        category: parameters.one("category")?.map(str::to_owned),
        stream_prefixes: words("stream_prefix")?,
        stream_regex: regex(parameters, "stream_regex")?,
        type_prefixes: words("type_prefix")?,
        type_regex: regex(parameters, "type_regex")?,
        // The order of all events still has those of deleted and truncated streams, until they are removed from the
        // disk. A query by types and tags omits them.
        without_hidden: !query.items.is_empty(),
        query,
        without_system: !parameters.flag("system", true)?,
    })
}

fn regex(parameters: &Parameters, name: &str) -> Result<Option<Regex>, Problem> {
    let Some(text) = parameters.one(name)? else { return Ok(None) };
    if text.len() > REGEX_BYTES_MAX {
        return Err(Problem::malformed(format!("{name} has {} bytes, the maximum is {REGEX_BYTES_MAX}", text.len())));
    }
    let built = RegexBuilder::new(text).size_limit(REGEX_COMPILED_BYTES_MAX).build();
    built.map(Some).map_err(|fault| Problem::malformed(format!("{name}: {fault}")))
}
