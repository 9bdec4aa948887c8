//! Makes an HTTP read of events see an earlier write, even on another member of the cluster.
//!
//! Each write returns a *token*, such as `0:1042`, which names its entry in the log. A read that is given the token
//! waits until this member has applied that entry. A read without one waits for all acknowledged writes, which needs a
//! confirmation by the leader, unless this member is allowed to serve stale reads. A token consists of the number of
//! the *shard* (one replicated log) and the *LSN* (the number of the entry in it).

use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use daybook_event_store::{ProposeError, Token};
use daybook_listen::route::{Parameter, Problem};
use daybook_types::Lsn;
use tokio::time::timeout;

use super::Api;
use super::parameters::Parameters;
use super::request;

/// Name of the header, in requests and answers.
pub const HEADER: &str = "daybook-token";
/// The name of the parameter, which takes precedence over the header.
const PARAMETER: &str = "token";
pub const PARAMETERS: &[Parameter] = &[
    Parameter::query::<String>(PARAMETER, "Wait until the write that returned this token is applied."),
    Parameter::header::<String>(HEADER, "The same as the parameter `token`."),
];

pub fn of(api: &Api, lsn: Lsn) -> Token {
    api.store.shard().token(lsn)
}

pub fn into_header(mut response: Response, token: Token) -> Response {
    let value = HeaderValue::from_str(&token.to_string()).expect("digits, letters and colons");
    response.headers_mut().insert(HEADER, value);
    response
}

/// Waits until the LSN of the request's token is applied. Without a token, waits for all acknowledged writes.
pub async fn wait(api: &Api, parameters: &Parameters, headers: &HeaderMap) -> Result<(), Problem> {
    let text = match parameters.one(PARAMETER)? {
        Some(text) => text,
        None => match request::text(headers, HEADER)? {
            Some(text) => text,
            None => return api.store.shard().catch_up_for_read().await.map_err(unconfirmed),
        },
    };
    let token: Token =
        text.parse().map_err(|()| Problem::malformed(format!("{text} is not a token; the format is shard:lsn")))?;
    if token.shard != api.store.shard().id() {
        let detail = format!(
            "the token belongs to shard {}, but these events are in shard {}",
            token.shard,
            api.store.shard().id()
        );
        return Err(Problem::unprocessable(detail));
    }
    // After a restore to an earlier point, the same number can belong to another entry. So a token also names its
    // *timeline*, the branch of the history in which it was written, and is refused if the restore has discarded its
    // write.
    let lsn = api.store.shard().timelines().check(token.entry).map_err(|cause| {
        let detail = format!("the write of token {token} does not exist here: {cause}");
        Problem::new(StatusCode::GONE, "lost-write", "the token belongs to another history", detail)
    })?;

    let limit = api.shared.options.token_wait_max;
    timeout(limit, api.store.wait_applied(lsn)).await.map_err(|_| {
        let detail = format!("{token} was not applied after {} ms; try again", limit.as_millis());
        let title = "the write that the token refers to is not applied yet";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "not-yet-applied", title, detail)
    })
}

fn unconfirmed(error: ProposeError) -> Problem {
    let detail = format!("{error}; try another member, or pass token=0:0 to read what this member has");
    Problem::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "unreadable",
        "this member cannot confirm that it is up to date",
        detail,
    )
}
