//! The acknowledgement stage that an append waits for.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use daybook_command::Stage;
use serde_json::json;

use super::problem::Problem;
use super::request;

pub fn requested(headers: &HeaderMap) -> Result<Stage, Problem> {
    let Some(text) = request::text(headers, Stage::HEADER)? else { return Ok(Stage::Applied) };
    text.parse().map_err(|error| Problem::malformed(format!("{}: {error}", Stage::HEADER)))
}

/// The response before the commit. There is no version and no token yet.
pub fn early_answer(stage: Stage) -> Response {
    request::json(StatusCode::ACCEPTED, &json!({"stage": stage.name()}))
}
