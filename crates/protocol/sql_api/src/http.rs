//! The routes with which HTTP clients, such as the console, run SQL and subscribe to queries.
//!
//! The node forwards these requests to the SQL process, its child process for queries, where this code runs. Each
//! request gets its own session with the rights of its client, and that session ends if the client disconnects. This
//! file declares the routes, and has what their handlers in `http/` share.
//!
//! Each route declares its permission. With `ByHandler`, the handler checks the rights, and the text describes them for
//! the OpenAPI document.

mod catalog;
mod parameters;
mod query;
mod subscribe;
mod wait;

use std::sync::{Arc, Weak};

use axum::http::StatusCode;
use axum::{Extension, Router};
use daybook_auth::Identity;
use daybook_handle::ShardClient;
use daybook_listen::route::Permission::{ByHandler, SignedIn};
use daybook_listen::route::{Problem, Route, Routes};
use daybook_session::{Answer, Backend, Interruption, Session, Sql, SqlError, Statement, interrupted, to_sql_error};
use daybook_text::sqlstate;
use daybook_value::{JsonRows, JsonStyle, Zone};
use futures::TryStreamExt;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, watch};

use crate::meter::Meter;
use crate::options::Options;

/// The path of the routes whose responses do not end.
pub const SUBSCRIBE_PATH: &str = "/sql/subscribe";

#[derive(Clone)]
struct Api {
    sql: Sql,
    shard: ShardClient,
    options: Arc<Options>,
    subscribers: Arc<Semaphore>,
    meter: Meter,
    stopping: watch::Receiver<bool>,
}

/// Ends the session when the request or the response is dropped, which happens when the client disconnects.
struct TerminateOnDrop(Weak<Backend>);

/// The node declares these routes too, and forwards their requests to the [`router`] of the SQL process.
pub fn routes() -> Routes {
    let of_statement = ByHandler("the rights of each statement");
    let of_sink = ByHandler("DESCRIBE on the sink");
    let statements = Route::post("/sql", "Run statements, and return the result of the last", of_statement);
    let changes = Route::get(SUBSCRIBE_PATH, "Follow the changes of a query's result", of_statement);
    let shared = Route::post(SUBSCRIBE_PATH, "Follow the results of several queries in one response", of_statement);
    let of_source = ByHandler("DESCRIBE on the cluster");
    let source_wait = Route::get("/sources/{name}/wait", "Wait until a source has caught up", of_source);

    Routes::group("SQL", ())
        .add(statements.for_end_users(), query::run_all)
        .add(changes.for_end_users().returns_event_stream(), subscribe::one)
        .add(shared.for_end_users().returns_event_stream(), subscribe::several)
        .add(Route::get("/sql/history", "Get the range of the log for AS OF", SignedIn), catalog::history)
        .add(Route::get("/sql/relations", "List the visible tables and views", SignedIn), catalog::relations)
        .add(Route::get("/sources", "List the visible sources", SignedIn), catalog::sources)
        .add(source_wait, wait::for_source)
        .add(Route::get("/sinks", "List sinks", of_sink), catalog::sinks)
        .add(Route::get("/sinks/{name}/wait", "Wait until a sink has delivered a write", of_sink), wait::for_sink)
        .finish()
}

pub fn router(sql: Sql, shard: ShardClient, options: Options, stopping: watch::Receiver<bool>) -> Router {
    let subscribers = Arc::new(Semaphore::new(options.subscribers_max));
    let api = Api { sql, shard, options: Arc::new(options), subscribers, meter: Meter::new(), stopping };
    routes().into_router().layer(Extension(api))
}

impl Api {
    fn session(&self, client: &Identity) -> Session {
        self.sql.session(client.clone(), client.name(), "daybook", "http")
    }

    /// `work` has its own task, so that the caller notices a disconnect even while a statement computes.
    async fn in_session<T: Send + 'static, F: Future<Output = Result<T, SqlError>> + Send + 'static>(
        &self,
        client: &Identity,
        work: impl FnOnce(Session) -> F,
    ) -> Result<T, Problem> {
        let session = self.session(client);
        let _client = TerminateOnDrop::new(&session);
        let mut signals = session.backend().signals();

        let work = Box::pin(work(session));
        let task = tokio::spawn(async move {
            tokio::select! {
                result = work => result,
                error = signalled(&mut signals) => Err(error),
            }
        });
        task.await?.map_err(|error| problem(&error))
    }

    /// The rows of a statement that the server has written.
    async fn rows<T: DeserializeOwned + Send + 'static>(
        &self,
        client: &Identity,
        statement: String,
    ) -> Result<Vec<T>, Problem> {
        self.in_session(client, |mut session| async move {
            collect_rows(&mut session, &statement).await.map_err(|error| SqlError { position: None, ..error })
        })
        .await
    }
}

async fn collect_rows<T: DeserializeOwned>(session: &mut Session, statement: &str) -> Result<Vec<T>, SqlError> {
    let Answer::Rows { mut rows, .. } = run(session, statement).await? else { return Ok(Vec::new()) };

    let mut all = Vec::new();
    while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
        let columns = Vec::from_iter(0..batch.num_columns());
        let style = JsonStyle::Postgres(Zone::named("UTC"));
        let json = JsonRows::new(&batch, &columns, style).map_err(SqlError::from)?;
        for row in 0..batch.num_rows() {
            let object = json.object(row).map_err(SqlError::from)?;
            all.push(serde_json::from_str(&object).map_err(|error| SqlError::internal(error.to_string()))?);
        }
    }
    Ok(all)
}

/// Applies the options of a request to its session. `token` is not a credential, but the log position that an earlier
/// write has returned. The statements of the session wait until that write is visible.
async fn configure(session: &mut Session, token: &Option<String>, time_zone: &Option<String>) -> Result<(), SqlError> {
    for (setting, value) in [("daybook.token", token), ("TimeZone", time_zone)] {
        if let Some(value) = value {
            run(session, &format!("SET {setting} = {}", literal(value))).await?;
        }
    }
    Ok(())
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

async fn run(session: &mut Session, text: &str) -> Result<Answer, SqlError> {
    let statement = parse_one(session, text)?.uncounted();
    session.execute(&statement, Vec::new()).await
}

fn parse_one(session: &Session, text: &str) -> Result<Statement, SqlError> {
    let mut statements = session.parse(text)?;
    match (statements.pop(), statements.is_empty()) {
        (Some(statement), true) => Ok(statement),
        _ => Err(SqlError::syntax("exactly one statement is expected")),
    }
}

/// Waits until the session is cancelled or terminated. Both end its only statement.
async fn signalled(signals: &mut watch::Receiver<bool>) -> SqlError {
    if signals.changed().await.is_err() {
        // The session has ended by itself, so its result follows.
        std::future::pending::<()>().await;
    }
    interrupted(if *signals.borrow() { Interruption::Terminated } else { Interruption::Cancelled })
}

fn problem(error: &SqlError) -> Problem {
    let status = match error.sqlstate {
        sqlstate::TOO_MANY_CONNECTIONS | sqlstate::ADMIN_SHUTDOWN | sqlstate::CANNOT_CONNECT_NOW => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        sqlstate::CONFIGURATION_LIMIT_EXCEEDED => StatusCode::TOO_MANY_REQUESTS,
        sqlstate::QUERY_CANCELED => StatusCode::REQUEST_TIMEOUT,
        sqlstate::INVALID_AUTHORIZATION_SPECIFICATION => StatusCode::UNAUTHORIZED,
        sqlstate::INSUFFICIENT_PRIVILEGE => StatusCode::FORBIDDEN,
        sqlstate::UNDEFINED_TABLE | sqlstate::UNDEFINED_OBJECT => StatusCode::NOT_FOUND,
        state if state.starts_with("XX") => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    };
    problem_with_status(status, error)
}

fn problem_with_status(status: StatusCode, error: &SqlError) -> Problem {
    Problem::new(status, "sql", "the query can't be answered", &error.message)
        .with("sqlstate", error.sqlstate)
        .with("sql_detail", error.detail.clone())
        .with("hint", error.hint.clone())
        .with("position", error.position)
}

impl TerminateOnDrop {
    fn new(session: &Session) -> Self {
        Self(Arc::downgrade(&session.backend()))
    }
}

impl Drop for TerminateOnDrop {
    fn drop(&mut self) {
        if let Some(backend) = self.0.upgrade() {
            backend.terminate();
        }
    }
}
