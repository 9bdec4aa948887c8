//! Lets an HTTP client follow a stream, a category or all events. The response is a sequence of server-sent events:
//! first the existing events, then new ones, until the client disconnects.
//!
//! Each message has the version or the position of its event as its id. A client that reconnects sends the last id in
//! `Last-Event-ID`, and continues without a gap.
//!
//! A *version* numbers an event within its stream, and a *position* among all events. A *category* is all streams whose
//! names have the same text before the first hyphen. In this file, *event stream* means the HTTP response. Its
//! `checkpoint` messages say how far a filtered read has scanned, so that a client that reconnects need not scan the
//! same events again.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use daybook_auth::Operation;
use daybook_event_store::{FollowFrom, Followed, ReadError, Subscription, Target};
use daybook_listen::route::Problem;
use futures::{FutureExt, stream};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Duration, sleep};

use super::limits::{CHECKPOINT_INTERVAL, FOLLOW_CHUNK_BYTES};
use super::meter::Following;
use super::parameters::Parameters;
use super::{Api, request, sse, write_json};

/// Whether a parameter or the Accept header requests an event stream.
pub fn is_wanted(parameters: &Parameters, headers: &HeaderMap) -> Result<bool, Problem> {
    parameters.flag("follow", request::wants_events(headers))
}

/// Refuses paging parameters, which do not apply to event streams.
pub fn refuse_paging(parameters: &Parameters) -> Result<(), Problem> {
    match ["limit", "direction"].into_iter().find(|name| parameters.has(name)) {
        Some(name) => Err(Problem::malformed(format!("{name} does not apply to an event stream; remove it"))),
        None => Ok(()),
    }
}

/// The last version or position that a reconnecting client has received.
pub fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    match request::text(headers, "last-event-id")? {
        None | Some("") => Ok(None),
        Some(text) => match text.parse() {
            Ok(id) => Ok(Some(id)),
            Err(_) => Err(Problem::malformed(format!("last-event-id: {text} is not a number"))),
        },
    }
}

pub fn respond(api: &Api, target: Target, from: FollowFrom) -> Result<Response, Problem> {
    api.store.authorize(Operation::Read, target.scope())?;
    let Ok(permit) = api.shared.followers.clone().try_acquire_owned() else {
        let followers_max = api.shared.options.followers_max;
        let detail = format!("the limit of {followers_max} open event streams is reached; try again later");
        return Err(Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "too-many-followers",
            "too many event streams",
            detail,
        ));
    };
    let numbering = match target {
        Target::Stream(_) => Numbering::Version,
        Target::All(_) => Numbering::Position,
    };
    let follower = Follower {
        subscription: api.store.subscribe(target, from, CHECKPOINT_INTERVAL),
        numbering,
        stopping: api.shared.options.stopping.clone(),
        keep_alive: api.shared.options.keep_alive,
        is_over: false,
        _permit: permit,
        _following: Following::begin(),
    };
    let chunks = stream::unfold(follower, |mut follower| async move {
        let chunk = follower.next_chunk().await?;
        Some((Ok::<_, Infallible>(chunk), follower))
    });
    let head = [
        (header::CONTENT_TYPE.as_str(), "text/event-stream"),
        (header::CACHE_CONTROL.as_str(), "no-store"),
        // A buffering proxy would delay live changes.
        ("x-accel-buffering", "no"),
    ];
    Ok((head, Body::from_stream(chunks)).into_response())
}

/// Whether message ids are versions or positions.
#[derive(Clone, Copy, Debug)]
enum Numbering {
    Version,
    Position,
}

struct Follower {
    subscription: Subscription,
    numbering: Numbering,
    stopping: watch::Receiver<bool>,
    keep_alive: Duration,
    is_over: bool,
    _permit: OwnedSemaphorePermit,
    _following: Following,
}

impl Follower {
    /// The available messages, up to the chunk size. Waits if there are none. `None` at the end.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        if self.is_over {
            return None;
        }
        let mut out = Vec::new();
        let first = tokio::select! {
            // An error means that the node is gone.
            _ = self.stopping.wait_for(|stopping| *stopping) => return None,
            first = self.subscription.next() => first,
            () = sleep(self.keep_alive) => {
                sse::push_comment(&mut out, "nothing new");
                return Some(out.into());
            }
        };
        self.push(&mut out, first);
        while !self.is_over && out.len() < FOLLOW_CHUNK_BYTES {
            match self.subscription.next().now_or_never() {
                Some(message) => self.push(&mut out, message),
                None => break,
            }
        }
        (!out.is_empty()).then(|| out.into())
    }

    fn push(&mut self, out: &mut Vec<u8>, message: Option<Result<Followed, ReadError>>) {
        match message {
            None => self.is_over = true,
            Some(Err(error)) => {
                self.is_over = true;
                sse::push(out, Some("problem"), None, Problem::from(error).body().as_bytes());
            }
            Some(Ok(Followed::Event(event))) => {
                let id = match self.numbering {
                    Numbering::Version => event.version.map(|version| version.0),
                    Numbering::Position => Some(event.position.0),
                };
                let mut data = Vec::new();
                write_json::event(&mut data, &event);
                sse::push(out, None, id, &data);
            }
            Some(Ok(Followed::Checkpoint(position))) => {
                let id = match self.numbering {
                    Numbering::Version => None,
                    Numbering::Position => Some(position.0),
                };
                sse::push(out, Some("checkpoint"), id, json!({ "position": position.0 }).to_string().as_bytes());
            }
            Some(Ok(Followed::CaughtUp { end })) => {
                let last_position = end.0.checked_sub(1);
                sse::push(
                    out,
                    Some("caught-up"),
                    None,
                    json!({ "last_position": last_position }).to_string().as_bytes(),
                );
            }
            Some(Ok(Followed::FellBehind { end })) => {
                let last_position = end.0.checked_sub(1);
                sse::push(
                    out,
                    Some("fell-behind"),
                    None,
                    json!({ "last_position": last_position }).to_string().as_bytes(),
                );
            }
        }
    }
}
