//! The HTTP routes for `WAIT FOR SINK` and `WAIT FOR SOURCE`. With them, an application waits until a write has reached
//! the target of a sink, or until a source has copied all that its database has committed.
//!
//! Each route builds that statement and runs it. The answer is the statement's row as a JSON object.
//!
//! A *sink* sends the changes of a table or a view to another system, and a *source* copies another database into this
//! one. The *token* of a write is its position in the log, which the response to that write contains.

use axum::Extension;
use daybook_listen::route::{Client, Json, Path, Problem, Query};
use daybook_text::quote_identifier;
use serde::Deserialize;
use serde_json::Value;
use utoipa::IntoParams;

use super::{Api, literal};

#[derive(Deserialize, IntoParams)]
pub(super) struct SinkParameters {
    /// The token of the write, or `sources` for all that their databases have committed. By default, all acknowledged writes.
    token: Option<String>,
    /// The request fails after it has waited for this many milliseconds.
    timeout_ms: Option<String>,
}

#[derive(Deserialize, IntoParams)]
pub(super) struct SourceParameters {
    /// The request fails after it has waited for this many milliseconds.
    timeout_ms: Option<String>,
}

pub(super) async fn for_sink(
    Extension(api): Extension<Api>,
    client: Client,
    Path(name): Path<String>,
    Query(parameters): Query<SinkParameters>,
) -> Result<Json<Value>, Problem> {
    let clauses = [("TOKEN", parameters.token), ("TIMEOUT", parameters.timeout_ms)];
    only_row(api.rows(&client, statement("SINK", &name, &clauses)).await?)
}

pub(super) async fn for_source(
    Extension(api): Extension<Api>,
    client: Client,
    Path(name): Path<String>,
    Query(parameters): Query<SourceParameters>,
) -> Result<Json<Value>, Problem> {
    only_row(api.rows(&client, statement("SOURCE", &name, &[("TIMEOUT", parameters.timeout_ms)])).await?)
}

fn statement(kind: &str, name: &str, clauses: &[(&str, Option<String>)]) -> String {
    let mut statement = format!("WAIT FOR {kind} {}", quote_identifier(name));
    for (keyword, value) in clauses {
        statement.extend(value.as_deref().map(|value| format!(" {keyword} {}", literal(value))));
    }
    statement
}

fn only_row(mut rows: Vec<Value>) -> Result<Json<Value>, Problem> {
    rows.pop().map(Json).ok_or_else(|| Problem::internal("WAIT FOR has returned no row"))
}
