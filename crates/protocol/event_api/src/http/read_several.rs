//! The HTTP route that reads a page from each of several event streams in one request. A client that needs many streams
//! for one decision then saves the round trips. The pages share one limit on their size.
//!
//! A *version* is the number of an event in its stream. `token::wait` has nothing to do with authentication. It waits
//! until this member has applied the write that the request names, or otherwise all acknowledged writes, so that a
//! client reads what it has written.

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use daybook_auth::Operation;
use daybook_event_store::{EventScope, ReadError, StreamFrom, StreamName};
use daybook_listen::route::{JSON, Problem, ProblemDocument, Route};
use daybook_types::StreamVersion;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::append::parsed;
use super::limits::{PAGE_EVENTS_DEFAULT, PAGE_EVENTS_MAX, READ_STREAMS_MAX};
use super::parameters::Parameters;
use super::read_stream::{PageOut, PageRequest, direction_of, write_page};
use super::request::{self, JsonBody};
use super::{Api, Group, READ, token, write_json};

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = StreamReads)]
struct ReadIn {
    streams: Vec<PageIn>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = StreamRead)]
struct PageIn {
    stream: String,
    #[serde(default, deserialize_with = "request::scalar")]
    from: Option<Value>,
    direction: Option<String>,
    limit: Option<usize>,
}

#[derive(ToSchema)]
#[expect(dead_code, reason = "only the schema is used")]
struct StreamPages<'a> {
    /// In the order of the request.
    streams: Vec<PageOrProblem<'a>>,
}

#[derive(Serialize, ToSchema)]
#[expect(dead_code, reason = "only the schema is used")]
#[serde(untagged)]
enum PageOrProblem<'a> {
    Page(PageOut<'a>),
    Missing { stream: String, problem: ProblemDocument<'a> },
}

pub fn routes(group: Group) -> Group {
    let route = Route::post("/read", "Read pages of several streams", READ).parameters(token::PARAMETERS);
    group.add(route.accepts::<ReadIn>(JSON).returns::<StreamPages>(200, JSON), pages)
}

/// A stream that does not exist has a problem in place of its page. Any other error fails the whole request.
async fn pages(api: Api, headers: HeaderMap, uri: Uri, request: Request) -> Result<Response, Problem> {
    let body = JsonBody::read(request).await?;

    let parameters = Parameters::read(&uri)?;
    let ReadIn { streams } = parsed(&body.bytes)?;
    if streams.len() > READ_STREAMS_MAX {
        let detail = format!("the request has {} streams, the maximum is {READ_STREAMS_MAX}", streams.len());
        return Err(Problem::unprocessable(detail));
    }
    let pages = streams.iter().map(PageIn::to_request).collect::<Result<Vec<_>, _>>()?;
    token::wait(&api, &parameters, &headers).await?;
    for page in &pages {
        api.store.authorize(Operation::Read, EventScope::Stream(&page.stream))?;
    }
    let mut out = br#"{"streams":["#.to_vec();
    for (index, page) in pages.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        match write_page(&api.store, page, &mut out).await {
            Err(
                error @ (ReadError::NoStream { .. } | ReadError::SoftDeleted { .. } | ReadError::Tombstoned { .. }),
            ) => {
                out.extend_from_slice(br#"{"stream":"#);
                write_json::value(&mut out, page.stream.as_str());
                out.extend_from_slice(format!(r#","problem":{}}}"#, Problem::from(error).body()).as_bytes());
            }
            written => written?,
        }
    }
    out.extend_from_slice(b"]}");
    Ok(request::json_bytes(StatusCode::OK, out))
}

impl PageIn {
    fn to_request(&self) -> Result<PageRequest, Problem> {
        let stream = StreamName::new(&self.stream).map_err(|fault| Problem::unprocessable(fault.to_string()))?;
        let named = |problem: Problem| problem.with("stream", self.stream.as_str());
        let limit = self.limit.unwrap_or(PAGE_EVENTS_DEFAULT);
        if !(1..=PAGE_EVENTS_MAX).contains(&limit) {
            let detail = format!("limit={limit}: a number from 1 to {PAGE_EVENTS_MAX} is expected");
            return Err(named(Problem::malformed(detail)));
        }
        let from = self.from.as_ref().map(from_of).transpose().map_err(named)?;
        Ok(PageRequest { stream, from, direction: direction_of(self.direction.as_deref()).map_err(named)?, limit })
    }
}

fn from_of(value: &Value) -> Result<StreamFrom, Problem> {
    match (value.as_str(), value.as_u64()) {
        (Some("start"), _) => Ok(StreamFrom::Start),
        (Some("end"), _) => Ok(StreamFrom::End),
        (_, Some(version)) => Ok(StreamFrom::Version(StreamVersion(version))),
        _ => Err(Problem::malformed(format!("from={:.100}: start, end or a version is expected", value.to_string()))),
    }
}
