//! Lets an HTTP client choose how far its append must have come before it is answered.
//!
//! By default, the answer waits until the events are durable and visible. With a header, a client can ask for an
//! earlier *stage*, such as `accepted`. That is faster, but the answer has no version, and the append can still fail.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use daybook_command::Stage;
use daybook_event_store::EventStore;
use daybook_listen::route::{Parameter, Problem};
use serde::Serialize;
use utoipa::ToSchema;

use super::request;

pub const HEADER: Parameter = Parameter::header::<String>(
    Stage::HEADER,
    "The stage to wait for: accepted, written, durable, replicated, committed or applied (the default).",
);

/// The append has reached the requested stage, but is not committed yet.
#[derive(Serialize, ToSchema)]
pub struct ReachedStage {
    stage: &'static str,
}

pub fn requested(headers: &HeaderMap) -> Result<Stage, Problem> {
    let Some(text) = request::text(headers, Stage::HEADER)? else { return Ok(Stage::Applied) };
    text.parse().map_err(|error| Problem::malformed(format!("{}: {error}", Stage::HEADER)))
}

/// The response before the commit. It has no version yet, and no *token*, with which a later read could wait for this
/// write.
pub fn early_answer(stage: Stage) -> Response {
    request::json(StatusCode::ACCEPTED, &ReachedStage { stage: stage.name() })
}

/// Returns `store` for a write whose answer needs the outcome, such as a deletion. An early stage in the header then
/// does not shorten the wait, but `durable` still forces an fsync.
pub fn store_for(store: &EventStore, headers: &HeaderMap) -> Result<EventStore, Problem> {
    Ok(store.through(store.shard().acknowledging(requested(headers)?)))
}
