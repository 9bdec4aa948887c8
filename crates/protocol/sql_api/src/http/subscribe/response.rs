//! Runs the SQL subscriptions of one HTTP response, which stays open and carries their changes as server-sent events.
//!
//! A task starts the subscriptions, a few at a time, and puts their messages into a short queue. The body of the
//! response reads that queue, so a slow client slows its subscriptions down. They end when the client disconnects, its
//! sign-in ends, or the server stops.
//!
//! A session is needed only to start a subscription. `Session::follow` then returns a `LiveQuery`, which yields the
//! changed rows and *progress* events. Those have a *position*, from which a client can continue after a disconnect. If
//! that is not possible, a *reset* comes first, and the result is sent again.
//!
//! A *token* is not a credential here. It is a position in the log that a write has returned, and a request that passes
//! it waits until that write is visible (read-your-writes). `listed_statements` enforces a claim of a JWT that limits
//! its holder to certain SQL texts.

use std::convert::Infallible;
use std::sync::{Arc, Weak};

use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use daybook_auth::Identity;
use daybook_session::{Interruption, LiveEvent, LiveQuery, Session, SqlError, interrupted};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_value::Zone;
use futures::{StreamExt, stream};
use metrics::Gauge;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::QUEUED_CHUNKS_MAX;
use super::messages::Messages;
use crate::http::parameters::{JsonParameter, bind};
use crate::http::{Api, TerminateOnDrop, configure, parse_one, problem, problem_with_status, signalled};
use crate::listed_statements;

/// While a subscription starts, it has a whole session and counts as a running statement of its user.
const STARTING_MAX: usize = 4;

/// What a client asks for in one subscription.
pub(super) struct Start {
    /// A complete SUBSCRIBE statement, or only its SELECT.
    pub query: String,
    pub parameters: Vec<JsonParameter>,
    pub after_lsn: Option<Lsn>,
    pub position: Option<String>,
    pub token: Option<String>,
}

/// The side of a response that its task has.
pub(super) struct EventStream {
    api: Api,
    client: Identity,
    time_zone: Option<String>,
    chunks: mpsc::Sender<String>,
    sessions: Weak<Mutex<Vec<TerminateOnDrop>>>,
    progress: watch::Receiver<()>,
    starting: Semaphore,
}

/// The side that the client reads. Dropping it interrupts the subscriptions, even while their task computes.
struct EventBody {
    chunks: mpsc::Receiver<String>,
    keep_alive: Interval,
    progress: watch::Sender<()>,
    _sessions: Arc<Mutex<Vec<TerminateOnDrop>>>,
}

/// A subscription that has started.
pub(super) struct Subscriber {
    events: LiveQuery,
    zone: Zone,
    signals: watch::Receiver<bool>,
    count: Gauge,
    _permit: OwnedSemaphorePermit,
}

impl EventStream {
    pub fn new(api: Api, client: Identity, time_zone: Option<String>) -> (Self, Response) {
        let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let progress = watch::Sender::new(());
        let sessions = Arc::default();
        let mut keep_alive = interval_at(Instant::now() + api.options.keep_alive, api.options.keep_alive);
        keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let stream = Self {
            api,
            client,
            time_zone,
            chunks: sender,
            sessions: Arc::downgrade(&sessions),
            progress: progress.subscribe(),
            starting: Semaphore::new(STARTING_MAX),
        };
        (stream, EventBody { chunks, keep_alive, progress, _sessions: sessions }.into_response())
    }

    /// Runs `subscriptions` until they end, the client leaves, its sign-in ends, or the server stops.
    pub async fn run(&self, subscriptions: impl Future<Output = ()>) {
        let mut stopping = self.api.stopping.clone();
        tokio::select! {
            biased;
            // An error means that the node is gone.
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = self.chunks.closed() => return,
            () = self.client.lost(|_| true) => {}
            () = subscriptions => return,
        }

        if let Err(cause) = self.client.check() {
            let error = SqlError::new(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, cause.to_string());
            self.send(Messages::without_id().problem(problem(&error))).await;
        }
    }

    /// Starts a subscription. Fails if its statement fails, or if the member or the user has too many.
    pub async fn open(&self, start: Start) -> Result<Box<Subscriber>, SqlError> {
        let _turn = self.starting.acquire().await;
        // Boxed, so that a running subscription does not keep the space for a session.
        Box::pin(self.open_in_session(start)).await
    }

    /// Sends the events of a subscription, and then the error that has ended it or has kept it from starting.
    pub async fn send_all(&self, opened: Result<Box<Subscriber>, SqlError>, messages: Messages) {
        let has_started = opened.is_ok();
        // The subscriber is dropped before its last message is sent, because the client may never read that.
        let ended = match opened {
            Ok(mut subscriber) => {
                let Subscriber { events, zone, signals, .. } = &mut *subscriber;
                tokio::select! {
                    biased;
                    error = signalled(signals) => Err(error),
                    ended = self.send_events(events, *zone, &messages) => ended,
                }
            }
            Err(error) => Err(error),
        };
        if let Err(error) = ended {
            let problem = match can_end_by_correction(&error, has_started) {
                true => problem_with_status(StatusCode::SERVICE_UNAVAILABLE, &error),
                false => problem(&error),
            };
            self.send(messages.problem(problem)).await;
        }
    }

    async fn open_in_session(&self, start: Start) -> Result<Box<Subscriber>, SqlError> {
        listed_statements::authorize(&self.client, &start.query)?;
        let permit = Arc::clone(&self.api.subscribers).try_acquire_owned().map_err(|_| {
            let message =
                format!("the limit of {} open subscriptions has been reached", self.api.options.subscribers_max);
            SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message)
                .with_hint("use another member, or raise sql.subscribers_max")
        })?;

        let session = self.api.session(&self.client);
        let mut signals = session.backend().signals();
        match self.sessions.upgrade() {
            Some(sessions) => sessions.lock().push(TerminateOnDrop::new(&session)),
            None => return Err(interrupted(Interruption::Terminated)),
        }
        let (events, zone) = tokio::select! {
            started = self.start(session, start) => started?,
            error = signalled(&mut signals) => return Err(error),
        };

        let count = self.api.meter.subscribers.clone();
        count.increment(1.0);
        Ok(Box::new(Subscriber { events, zone, signals, count, _permit: permit }))
    }

    async fn start(&self, mut session: Session, start: Start) -> Result<(LiveQuery, Zone), SqlError> {
        configure(&mut session, &start.token, &self.time_zone).await?;
        let statement = parse_one(&session, &start.statement())?;
        let parameters = bind(&mut session, &statement, &start.parameters).await?;
        let zone = Zone::named(session.time_zone());

        let progress = self.progress.clone();
        Ok((session.follow(&statement, parameters, start.position.as_deref(), progress).await?, zone))
    }

    async fn send_events(&self, events: &mut LiveQuery, zone: Zone, messages: &Messages) -> Result<(), SqlError> {
        while let Some(event) = events.next().await {
            match event? {
                LiveEvent::Reset => self.send(messages.reset()).await,
                LiveEvent::Progress { lsn, position } => self.send(messages.progress(lsn, &position)).await,
                LiveEvent::Notice(notice) => self.send(messages.notice(&notice)).await,
                LiveEvent::Changes { lsn, rows, diffs } => {
                    let mut sent = 0;
                    while sent < diffs.len() {
                        let Ok(room) = self.chunks.reserve().await else { return Ok(()) };
                        room.send(messages.changes(lsn, &rows, &diffs, zone, &mut sent)?);
                    }
                }
            }
        }
        Ok(())
    }

    async fn send(&self, message: String) {
        // If the client has left, `run` ends.
        let _ = self.chunks.send(message).await;
    }
}

/// Whether the stored data has caused `error`, and not the request. The client should then subscribe again later.
fn can_end_by_correction(error: &SqlError, has_started: bool) -> bool {
    match error.sqlstate {
        // A view has failing rows, or is stalled.
        sqlstate::SYSTEM_ERROR => true,
        // The requested position is no longer retained.
        sqlstate::INVALID_PARAMETER_VALUE => false,
        // The query itself fails for a row. Before the start, the same codes are those of invalid parameters.
        state => has_started && matches!(state.get(..2), Some("21" | "22")),
    }
}

impl Start {
    fn statement(&self) -> String {
        const KEYWORD: &str = "SUBSCRIBE";
        let query = self.query.trim().trim_end_matches(';');

        // Each newline ends any trailing comment in the query.
        let as_of = self.after_lsn.map(|lsn| format!("\nAS OF LSN {lsn}")).unwrap_or_default();
        match query.get(..KEYWORD.len()).is_some_and(|start| start.eq_ignore_ascii_case(KEYWORD)) {
            true => format!("{query}{as_of}"),
            false => format!("SUBSCRIBE ({query}\n) WITH (SNAPSHOT, PROGRESS){as_of}"),
        }
    }
}

impl EventBody {
    /// Joins the queued chunks, so that a change and its progress message usually need one write.
    async fn next(&mut self) -> Option<Bytes> {
        let mut chunks = Vec::new();
        tokio::select! {
            count = self.chunks.recv_many(&mut chunks, QUEUED_CHUNKS_MAX) => (count > 0).then(|| chunks.concat().into()),
            _ = self.keep_alive.tick() => {
                // Otherwise the position of an unchanged result would become too old to continue from.
                self.progress.send_replace(());
                Some(Bytes::from_static(b": keep-alive\n\n"))
            }
        }
    }
}

impl IntoResponse for EventBody {
    fn into_response(self) -> Response {
        let chunks =
            stream::unfold(self, |mut body| async move { Some((Ok::<_, Infallible>(body.next().await?), body)) });
        // A buffering proxy would delay live changes.
        let head = [("content-type", "text/event-stream"), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
        (head, Body::from_stream(chunks)).into_response()
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.count.decrement(1.0);
    }
}
