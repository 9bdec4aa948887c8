//! `GET /sql/subscribe?query=…`: the changes of a query's answer as server-sent events.
//!
//! Each change is a message `{"lsn": 7, "diff": 1, "row": {…}}`. A `progress` message follows once all changes up to an
//! LSN have been sent. Only progress messages have an id, so a client that reconnects with `last-event-id` resumes
//! without gaps or duplicates. The id includes the timeline, so the client is refused if a restore has lost that LSN.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, BytesMut};
use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::datatypes::Int64Type;
use datafusion::execution::SendableRecordBatchStream;
use daybook_route::{Client, Query};
use daybook_session::{Answer, Notices, Session, SqlError, to_sql_error};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimelineLsn, Timelines};
use daybook_value::{JsonRows, JsonStyle, Zone};
use futures::{StreamExt, stream};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use utoipa::IntoParams;

use super::{Api, TerminateOnDrop, configure, problem, run, signalled};
use crate::meter::Meter;
use crate::termination::sql_error;

/// The columns before the result's own: `daybook_lsn`, `daybook_diff`, `daybook_progress`.
const OWN_COLUMNS: usize = 3;

#[derive(Deserialize, IntoParams)]
pub(super) struct Parameters {
    /// A SUBSCRIBE statement, or only its SELECT.
    #[param(required = true)]
    query: Option<String>,
    /// Return only the changes after this LSN. The header `last-event-id` takes precedence.
    from: Option<String>,
    /// Wait until the write that returned this token is applied. `sources` waits for the captured databases.
    token: Option<String>,
    time_zone: Option<String>,
}

pub(super) async fn subscribe(
    Extension(api): Extension<Api>,
    client: Client,
    Query(parameters): Query<Parameters>,
    headers: HeaderMap,
) -> Response {
    let session = api.session(&client);
    let (client, mut signals) = (TerminateOnDrop(session.backend()), session.backend().signals());
    let ((opening, opened), (chunks, body)) = (oneshot::channel(), mpsc::channel(1));

    // The session has its own task, so that this one notices a disconnect even while the statement computes.
    tokio::spawn(async move {
        let subscriber = tokio::select! {
            subscriber = open(&api, session, &parameters, &headers) => subscriber,
            error = signalled(&mut signals) => Err(error),
        };
        match subscriber {
            Ok(subscriber) => {
                let _ = opening.send(Ok(()));
                subscriber.send_all(chunks, signals).await;
            }
            Err(error) => drop(opening.send(Err(error))),
        }
    });

    match opened.await {
        Ok(Ok(())) => respond(body, client),
        Ok(Err(error)) => problem(&error).into_response(),
        Err(_) => {
            problem(&SqlError::internal("the subscription failed; see the server log for details")).into_response()
        }
    }
}

async fn open(
    api: &Api,
    mut session: Session,
    parameters: &Parameters,
    headers: &HeaderMap,
) -> Result<Subscriber, SqlError> {
    let Ok(permit) = Arc::clone(&api.subscribers).try_acquire_owned() else {
        let max = api.options.subscribers_max;
        return Err(SqlError::new(
            sqlstate::TOO_MANY_CONNECTIONS,
            format!("the limit of {max} open subscriptions has been reached"),
        ));
    };
    let timelines = session.timelines();
    let statement = statement(parameters, headers, &timelines)?;
    configure(&mut session, &parameters.token, &parameters.time_zone).await?;
    let rows = match run(&mut session, &statement).await? {
        Answer::Changes { rows, .. } => rows,
        _ => return Err(SqlError::syntax("the query must be a SUBSCRIBE or a SELECT")),
    };
    api.meter.subscribers.increment(1.0);
    Ok(Subscriber {
        zone: Zone::named(session.time_zone()),
        rows,
        timelines,
        stopping: api.stopping.clone(),
        keep_alive: api.options.keep_alive,
        is_over: false,
        meter: api.meter.clone(),
        notices: session.notices(),
        _session: session,
        _permit: permit,
    })
}

/// Accepts a complete SUBSCRIBE statement or only its SELECT.
fn statement(parameters: &Parameters, headers: &HeaderMap, timelines: &Timelines) -> Result<String, SqlError> {
    let query = parameters.query.as_ref().map(|query| query.trim().trim_end_matches(';')).unwrap_or_default();
    if query.is_empty() {
        return Err(SqlError::invalid_parameter("the parameter query is missing")
            .with_hint("For example /sql/subscribe?query=SELECT%20*%20FROM%20spend"));
    }
    let from = start(parameters, headers, timelines)?.map(|lsn| format!(" AS OF LSN {lsn}")).unwrap_or_default();
    let begins_with = |word: &str| query.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
    Ok(match begins_with("subscribe") {
        true => format!("{query}{from}"),
        // The newline terminates any trailing comment in the query.
        false => format!("SUBSCRIBE ({query}\n) WITH (SNAPSHOT, PROGRESS){from}"),
    })
}

/// The LSN after which the client continues, if it has named one.
fn start(parameters: &Parameters, headers: &HeaderMap, timelines: &Timelines) -> Result<Option<Lsn>, SqlError> {
    let last_id = headers.get("last-event-id").and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty());
    let Some(text) = last_id.or(parameters.from.as_deref()) else { return Ok(None) };
    let start: TimelineLsn =
        text.parse().map_err(|()| SqlError::invalid_parameter(format!("{text} is not a valid LSN")))?;

    // A plain number in `from` is an LSN of this history, as in AS OF LSN.
    if last_id.is_none() && start.branch.is_none() {
        return Ok(Some(start.lsn));
    }
    timelines.check(start).map(Some).map_err(|cause| {
        SqlError::invalid_parameter(format!("the subscription cannot continue: {cause}"))
            .with_hint("discard the rows that you have received, and subscribe again without last-event-id and from")
    })
}

fn respond(body: mpsc::Receiver<Bytes>, client: TerminateOnDrop) -> Response {
    let chunks = stream::unfold((body, client), |(mut body, client)| async move {
        let chunk = body.recv().await?;
        Some((Ok::<_, Infallible>(chunk), (body, client)))
    });
    let head = [
        (header::CONTENT_TYPE.as_str(), "text/event-stream"),
        (header::CACHE_CONTROL.as_str(), "no-store"),
        // A buffering proxy would delay live changes.
        ("x-accel-buffering", "no"),
    ];
    (head, Body::from_stream(chunks)).into_response()
}

fn problem_event(error: &SqlError) -> String {
    format!("event: problem\ndata: {}\n\n", problem(error).body())
}

struct Subscriber {
    rows: SendableRecordBatchStream,
    timelines: Arc<Timelines>,
    zone: Zone,
    stopping: watch::Receiver<bool>,
    keep_alive: std::time::Duration,
    is_over: bool,
    meter: Meter,
    notices: Notices,
    _session: Session,
    _permit: OwnedSemaphorePermit,
}

impl Subscriber {
    async fn send_all(mut self, chunks: mpsc::Sender<Bytes>, mut signals: watch::Receiver<bool>) {
        let send = async {
            while let Ok(room) = chunks.reserve().await
                && let Some(chunk) = self.next_chunk().await
            {
                room.send(chunk);
            }
        };
        let error = tokio::select! {
            biased;
            error = signalled(&mut signals) => error,
            () = send => return,
        };

        // The session ends now, even if the client does not read.
        let has_reported_error = self.is_over;
        drop(self);
        if !has_reported_error {
            let _ = chunks.send(problem_event(&error).into()).await;
        }
    }

    /// Waits for the next chunk. Returns `None` at the end.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        if self.is_over {
            return None;
        }
        let mut out = BytesMut::new();
        let batch = tokio::select! {
            biased;
            // An error means that the node is gone.
            _ = self.stopping.wait_for(|stopping| *stopping) => return None,
            notice = self.notices.wait() => {
                let notice = json!({ "message": notice.message, "sqlstate": notice.sqlstate, "hint": notice.hint });
                return Some(format!("event: notice\ndata: {notice}\n\n").into());
            }
            batch = self.rows.next() => batch?,
            () = tokio::time::sleep(self.keep_alive) => {
                out.put_slice(b": nothing new\n\n");
                return Some(out.freeze());
            }
        };
        let pushed = batch.map_err(to_sql_error).and_then(|batch| {
            let columns: Vec<_> = (OWN_COLUMNS..batch.num_columns()).collect();
            let rows =
                JsonRows::new(&batch, &columns, JsonStyle::Postgres(self.zone)).map_err(|error| sql_error(&error))?;
            let numbers = |column: usize| batch.column(column).as_primitive_opt::<Int64Type>();
            let (Some(lsns), Some(diffs), Some(progress)) = (numbers(0), numbers(1), batch.column(2).as_boolean_opt())
            else {
                return Err(SqlError::internal("the metadata columns of a subscription have unexpected types"));
            };
            for row in 0..batch.num_rows() {
                let diff = (!diffs.is_null(row)).then(|| diffs.value(row));
                let is_progress = progress.is_valid(row) && progress.value(row);
                self.push(&mut out, lsns.value(row), diff.filter(|_| !is_progress), &rows, row)?;
            }
            Ok(())
        });
        if let Err(error) = pushed {
            self.is_over = true;
            out.put_slice(problem_event(&error).as_bytes());
        }
        Some(out.freeze())
    }

    /// A row without a diff is a progress message.
    fn push(
        &self,
        out: &mut BytesMut,
        lsn: i64,
        diff: Option<i64>,
        rows: &JsonRows,
        row: usize,
    ) -> Result<(), SqlError> {
        let Some(diff) = diff else {
            let id = self.timelines.locate(Lsn(lsn.unsigned_abs()));
            out.put_slice(format!("event: progress\nid: {id}\ndata: {{\"lsn\":{lsn}}}\n\n").as_bytes());
            return Ok(());
        };
        out.put_slice(format!("data: {{\"lsn\":{lsn},\"diff\":{diff},\"row\":").as_bytes());
        // Stored JSON may have newlines between tokens, which would end the field.
        let object = rows.object(row).map_err(|error| sql_error(&error))?;
        out.extend(object.bytes().map(|byte| if matches!(byte, b'\n' | b'\r') { b' ' } else { byte }));
        out.put_slice(b"}\n\n");
        Ok(())
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.meter.subscribers.decrement(1.0);
    }
}
