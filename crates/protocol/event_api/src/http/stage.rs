//! The acknowledgement stage that an append waits for.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use daybook_command::Stage;
use serde_json::json;

use super::problem::Problem;
use super::request;

const HEADER: &str = "daybook-ack";
const STAGES: [Stage; 6] =
    [Stage::Accepted, Stage::Written, Stage::Durable, Stage::Replicated, Stage::Committed, Stage::Applied];

pub fn requested(headers: &HeaderMap) -> Result<Stage, Problem> {
    let Some(text) = request::text(headers, HEADER)? else { return Ok(Stage::Applied) };
    STAGES.into_iter().find(|stage| name(*stage) == text).ok_or_else(|| {
        Problem::malformed(format!("{HEADER}: {text} is not a stage; use one of {}", STAGES.map(name).join(", ")))
    })
}

/// The response before the commit. There is no version and no token yet.
pub fn early_answer(stage: Stage) -> Response {
    request::json(StatusCode::ACCEPTED, &json!({"stage": name(stage)}))
}

pub fn name(stage: Stage) -> &'static str {
    match stage {
        Stage::Accepted => "accepted",
        Stage::Written => "written",
        Stage::Durable => "durable",
        Stage::Replicated => "replicated",
        Stage::Committed => "committed",
        Stage::Applied => "applied",
    }
}
