//! `GET /sinks/NAME/wait?token=…&timeout_ms=…`: `WAIT FOR SINK` over HTTP. The answer is its row as a JSON object.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::{Extension, Path, Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use daybook_auth::Identity;
use daybook_session::{Answer, Session, Sql, SqlError, to_sql_error};
use daybook_text::quote_identifier;
use daybook_value::{JsonRows, JsonStyle, Zone};
use futures::StreamExt;

use crate::subscribe::{APPLICATION, DATABASE, refusal, run};
use crate::termination::sql_error;

/// The router has no fallback, so it can be merged with others. Requests must have an [`Identity`] as an extension.
pub fn routes(sql: Sql) -> Router {
    Router::new().route("/sinks/{name}/wait", get(respond)).with_state(sql)
}

async fn respond(
    State(sql): State<Sql>,
    Extension(identity): Extension<Identity>,
    Path(name): Path<String>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Response {
    let session = sql.session(identity.clone(), identity.name(), DATABASE, APPLICATION);
    match wait(session, &name, parameters).await {
        Ok(row) => {
            ([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")], row).into_response()
        }
        Err(error) => refusal(&SqlError { position: None, ..error }),
    }
}

async fn wait(mut session: Session, name: &str, mut parameters: BTreeMap<String, String>) -> Result<String, SqlError> {
    let mut statement = format!("WAIT FOR SINK {}", quote_identifier(name));
    for (parameter, keyword) in [("token", "TOKEN"), ("timeout_ms", "TIMEOUT")] {
        statement
            .extend(parameters.remove(parameter).map(|value| format!(" {keyword} '{}'", value.replace('\'', "''"))));
    }
    if let Some(unknown) = parameters.keys().next() {
        return Err(SqlError::invalid_parameter(format!("unknown parameter {unknown}"))
            .with_hint("Valid parameters are token, timeout_ms."));
    }

    let without_row = || SqlError::internal("WAIT FOR SINK has returned no row");
    let Answer::Rows { mut rows, .. } = run(&mut session, &statement).await? else { return Err(without_row()) };
    let batch = rows.next().await.ok_or_else(without_row)?.map_err(to_sql_error)?;

    let json = JsonRows::new(&batch, &Vec::from_iter(0..batch.num_columns()), JsonStyle::Postgres(Zone::named("UTC")));
    json.and_then(|json| json.object(0)).map_err(|error| sql_error(&error))
}
