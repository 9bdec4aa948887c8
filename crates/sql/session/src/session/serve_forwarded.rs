//! Answers the queries that another member forwards, because this member stores their tables or views and that one does
//! not. `execute/forward.rs` is the other side.
//!
//! Each runs in an ordinary session with the client's identity and settings, so this member checks all rights again.
//! Such a session only reads, and never forwards a statement itself.
//!
//! One connection carries many statements, and each is a *call*. For flow control, a call may send a *window* of bytes,
//! and then waits until the caller returns *credit*. The error code `DECLINED` tells the caller to try another member.
//!
//! This file extends `Sql`, the handle of the SQL engine, which creates the sessions. A `Backend` is the entry of a
//! session in `pg_stat_activity`, through which it can be terminated. A subscription sends *progress*, the LSN as of
//! which its result is complete, and a *reset* tells its client to discard its rows.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datafusion::arrow::array::{Array, RecordBatch};
use datafusion::scalar::ScalarValue;
use daybook_query::{SqlError, to_sql_error};
use daybook_statement::{Kind, Statement};
use daybook_types::Lsn;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::context::backend::Backend;
use crate::context::members::message::{
    self, CallId, Client, DECLINED, Forwarded, Message, Purpose, Reply, Request, VERSION, unexpected,
};
use crate::context::notices::Notices;
use crate::context::statement_reads::ViewReads;
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::{Answer, RowsTag};
use crate::execute::open_transaction::Transaction;
use crate::execute::query::planned_rows;
use crate::execute::subscription::event::{LiveEvent, Reporting};
use crate::execute::write::reads::reads_of_views;
use crate::read::choose_read_lsn::{token_lsn, without_offsets};
use crate::read::slow_input::explain_wait;
use crate::session::Session;
use crate::session::engine::Sql;

/// If this member lacks the caller's entries for longer, the caller tries another member.
const LAG_MAX: Duration = Duration::from_millis(500);
/// A session keeps its plans, so it is used again for the next statement of the same client.
const IDLE_SESSIONS_MAX: usize = 64;
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const PARSED_STATEMENTS_MAX: usize = 64;

/// The answering side of one connection.
struct Server {
    sql: Sql,
    outgoing: mpsc::UnboundedSender<(CallId, Message)>,
    /// The oldest comes first.
    idle: Mutex<VecDeque<ClientSession>>,
}

struct ClientSession {
    /// Its [`Client`] as JSON.
    client: String,
    session: Session,
    statements: HashMap<String, Statement>,
    last_used: Instant,
}

/// Dropping it cancels its statement.
struct OpenCall {
    call: Arc<Call>,
    task: AbortHandle,
}

/// What the task of a statement shares with the task that reads the requests.
struct Call {
    server: Arc<Server>,
    id: CallId,
    window_bytes: usize,
    credit: Semaphore,
    wanted_progress: watch::Sender<Lsn>,
    /// Set while the statement has a session.
    backend: Mutex<Option<Arc<Backend>>>,
}

impl Sql {
    /// Answers the statements on `socket` until it is closed. They name their users, so the caller must have authenticated
    /// the other end as a member.
    pub fn answer_forwarded(self, socket: UnixStream) -> BoxFuture<'static, ()> {
        Box::pin(self.answer_all(socket))
    }

    async fn answer_all(self, mut socket: UnixStream) {
        if socket.write_u8(VERSION).await.is_err() {
            return;
        }

        let (reader, writer) = socket.into_split();
        let (outgoing, queue) = mpsc::unbounded_channel();
        let server = Arc::new(Server { sql: self, outgoing, idle: Mutex::default() });
        tokio::select! {
            _ = message::write_all(writer, queue) => {}
            () = server.read_requests(reader) => {}
            () = server.close_idle_sessions() => {}
        }
    }
}

impl Server {
    async fn read_requests(self: &Arc<Self>, reader: OwnedReadHalf) {
        let mut reader = BufReader::new(reader);
        let mut calls = HashMap::<CallId, OpenCall>::new();
        while let Ok((id, message)) = message::read(&mut reader).await {
            let call = calls.get(&id).map(|open| Arc::clone(&open.call));
            match (message.head::<Request>(), call) {
                (Ok(Request::Start(forwarded)), None) => drop(calls.insert(id, self.start(id, *forwarded, message))),
                (Ok(Request::Credit(bytes)), Some(call)) => call.credit.add_permits(bytes.min(call.window_bytes)),
                (Ok(Request::Progress(lsn)), Some(call)) => call.wanted_progress.send_modify(|wanted| *wanted = lsn),
                (Ok(Request::Close), _) => drop(calls.remove(&id)),
                _ => drop(self.outgoing.send((id, Message::new(&Reply::Error(unexpected()))))),
            }
        }
    }

    fn start(self: &Arc<Self>, id: CallId, forwarded: Forwarded, message: Message) -> OpenCall {
        let window_bytes = forwarded.purpose.window_bytes();
        let call = Arc::new(Call {
            server: Arc::clone(self),
            id,
            window_bytes,
            credit: Semaphore::new(window_bytes),
            wanted_progress: watch::Sender::new(Lsn(0)),
            backend: Mutex::default(),
        });

        let running = Arc::clone(&call);
        let task = tokio::spawn(async move {
            let result = AssertUnwindSafe(running.answer(forwarded, message)).catch_unwind().await;
            let result = result.unwrap_or_else(|_| Err(SqlError::internal("the forwarded statement has panicked")));
            running.send(Message::new(&result.map_or_else(Reply::Error, |()| Reply::End))).await;
        });
        OpenCall { call, task: task.abort_handle() }
    }

    /// Waits until this member has the definitions, users and rules with which the caller has planned the statement.
    /// `token` has the LSN of the caller and its timeline, which changes when a backup is restored.
    async fn reach(&self, token: &str) -> Result<(), SqlError> {
        let shard = &self.sql.shared.shard;
        let lsn = token_lsn(shard, token).map_err(|_| SqlError::new(DECLINED, "it is on another timeline"))?;
        let behind = |_| SqlError::new(DECLINED, format!("it is at LSN {}, before LSN {lsn}", shard.applied()));
        timeout(LAG_MAX, shard.wait_applied(lsn)).await.map_err(behind)
    }

    fn take_session(&self, client: Client) -> Result<ClientSession, SqlError> {
        let key = serde_json::to_string(&client).map_err(|_| unexpected())?;
        let mut idle = self.idle.lock();
        // A session that was told to terminate while it was idle is not used again.
        let fits = |idle: &ClientSession| idle.client == key && !*idle.session.state.client.backend.signals().borrow();
        if let Some(found) = idle.iter().rposition(fits).and_then(|index| idle.remove(index)) {
            return Ok(found);
        }
        drop(idle);

        let mut session =
            self.sql.session(self.sql.access().import(client.identity), &client.user, &client.database, "");
        session.state.settings.restore(&client.settings);
        session.state.settings_changed();
        session.state.at.only_reads.store(true, Ordering::Relaxed);
        Ok(ClientSession { client: key, session, statements: HashMap::new(), last_used: Instant::now() })
    }

    fn keep_session(&self, mut used: ClientSession) {
        used.session.state.transaction = Transaction::idle();
        used.session.set_idle();
        used.last_used = Instant::now();

        let mut idle = self.idle.lock();
        if idle.len() == IDLE_SESSIONS_MAX {
            idle.pop_front();
        }
        idle.push_back(used);
    }

    async fn close_idle_sessions(&self) {
        loop {
            sleep(IDLE_TIMEOUT).await;
            self.idle.lock().retain(|idle| idle.last_used.elapsed() < IDLE_TIMEOUT);
        }
    }
}

impl ClientSession {
    /// Returns the same value for the same text, because the session finds its plans by that value.
    fn parse(&mut self, text: String) -> Result<Statement, SqlError> {
        if let Some(known) = self.statements.get(&text) {
            return Ok(known.clone());
        }
        if self.statements.len() == PARSED_STATEMENTS_MAX {
            self.statements.clear();
            self.session.state.plans.clear();
        }

        let statement = self.session.parse(&text)?.pop().ok_or_else(unexpected)?;
        // A shaped query would use a plan that all sessions share. The other member has chosen the position, so it is
        // parsed, and gets the session's own plan.
        let statement = match &*statement.kind {
            Kind::Shaped(shaped) => Statement { kind: Arc::clone(shaped.written()?.0), ..statement.clone() },
            _ => statement,
        };
        self.statements.insert(text, statement.clone());
        Ok(statement)
    }
}

impl Call {
    /// Sends all replies except the last one.
    async fn answer(&self, forwarded: Forwarded, message: Message) -> Result<(), SqlError> {
        let Forwarded { client, text, purpose, token, wanted, earlier, snapshot, reads_history, now_ms } = forwarded;
        self.server.reach(&token).await?;

        let mut client = Box::new(self.server.take_session(client)?);
        *self.backend.lock() = Some(client.session.backend());
        let statement = client.parse(text)?;
        let parameters = message.parameters()?;

        let session = &mut client.session;
        session.admit().map_err(|error| SqlError::new(DECLINED, error.message))?;
        // The session takes over the state of the client's own session. `wanted` is the LSN or time at which the query
        // must read. `earlier` is set if it may omit recent changes of sources, and has the lowest allowed LSN and the
        // changes that the client has seen. `snapshot` is the LSN of the client's open transaction, and `reads_history`
        // says that `AS OF` has chosen it.
        session.state.request.forwarded_position = Some(wanted);
        let (earliest, seen) = earlier.unzip();
        session.state.request.forwarded_earliest = earliest;
        session.state.reads.seen = seen.unwrap_or_default();
        session.state.last_lsn = None;
        session.state.transaction = Transaction {
            state: if snapshot.is_some() { TransactionState::Open } else { TransactionState::Idle },
            snapshot: snapshot
                .map(|lsn| session.state.shared.shard.cut_at(lsn).unwrap_or_else(|| without_offsets(lsn))),
            reads_history,
            now_ms,
            ..Transaction::idle()
        };

        let notices = session.notices();
        if let Purpose::Subscribe { position, has_periodic_progress, is_resumable } = purpose {
            let (progress, progress_requests) = watch::channel(());
            let reporting =
                Reporting { notices: notices.clone(), progress_requests, has_periodic_progress, is_resumable };
            let events = self.send_events(client.session, &statement, parameters, position, reporting);
            return tokio::select! {
                ended = self.with_notices(&notices, Box::pin(events)) => ended,
                () = self.request_progress(progress) => Ok(()),
            };
        }

        let rows = self.send_rows(session, &statement, &parameters, matches!(purpose, Purpose::Write));
        self.with_notices(&notices, Box::pin(rows)).await?;
        // If the backend is gone, the call was closed meanwhile and has terminated the session, which must not be
        // reused.
        if self.backend.lock().take().is_some() {
            self.server.keep_session(*client);
        }
        Ok(())
    }

    async fn send_rows(
        &self,
        session: &mut Session,
        statement: &Statement,
        parameters: &[ScalarValue],
        is_for_write: bool,
    ) -> Result<(), SqlError> {
        let running = session.start_statement(statement)?;
        let executed = running.run(pin!(execute(session, statement, parameters, is_for_write))).await;
        let (answer, reads) =
            executed.map_err(|error| explain_wait(error, &session.state.at, || session.state.names()))?;
        let Answer::Rows { schema, mut rows, .. } = answer.continuing(running, Some(session.backend())) else {
            return Err(unexpected());
        };

        // Until the caller has this reply, it can still use another member. So it is sent only with the first rows.
        let mut started = Some(Reply::Started { lsn: session.state.last_lsn, reads });
        while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
            for part in self.parts_of(&batch) {
                let reply = Message::new(&started.take().unwrap_or(Reply::Rows));
                self.send(reply.with_rows(&batch.slice(part.start, part.len()))?).await;
            }
        }
        if let Some(started) = started {
            self.send(Message::new(&started).with_rows(&RecordBatch::new_empty(schema))?).await;
        }
        Ok(())
    }

    async fn send_events(
        &self,
        session: Session,
        statement: &Statement,
        parameters: Vec<ScalarValue>,
        position: Option<String>,
        reporting: Reporting,
    ) -> Result<(), SqlError> {
        let running = session.start_statement(statement)?;
        let opened = session.into_live_query(running, statement, parameters, position.as_deref(), reporting);
        let (schema, mut events) = Box::pin(opened).await?;
        let started = Reply::Started { lsn: None, reads: ViewReads::default() };
        self.send(Message::new(&started).with_rows(&RecordBatch::new_empty(schema))?).await;

        while let Some(event) = events.try_next().await? {
            match event {
                LiveEvent::Changes { lsn, rows, diffs } => {
                    for part in self.parts_of(&rows) {
                        let reply = Message::new(&Reply::Changes { lsn, diffs: diffs[part.clone()].to_vec() });
                        self.send(reply.with_rows(&rows.slice(part.start, part.len()))?).await;
                    }
                }
                LiveEvent::Progress { lsn, position } => {
                    self.send(Message::new(&Reply::Progress { lsn, position })).await
                }
                LiveEvent::Reset => self.send(Message::new(&Reply::Reset)).await,
                LiveEvent::Notice(notice) => self.send(Message::new(&Reply::Notice(notice))).await,
            }
        }
        Ok(())
    }

    /// Passes each request for progress to the subscription, once this member has applied as much as the caller had.
    async fn request_progress(&self, progress: watch::Sender<()>) {
        let mut wanted = self.wanted_progress.subscribe();
        while wanted.changed().await.is_ok() {
            let lsn = *wanted.borrow_and_update();
            self.server.sql.shared.shard.wait_applied(lsn).await;
            progress.send_replace(());
        }
    }

    /// Runs `work`, and sends the notices that it causes.
    async fn with_notices<T>(&self, notices: &Notices, mut work: impl Future<Output = T> + Unpin) -> T {
        let result = loop {
            tokio::select! {
                biased;
                notice = notices.wait() => self.send(Message::new(&Reply::Notice(notice))).await,
                result = &mut work => break result,
            }
        };
        while let Some(notice) = notices.pop() {
            self.send(Message::new(&Reply::Notice(notice))).await;
        }
        result
    }

    /// Divides the rows into ranges of about a quarter of the window.
    fn parts_of(&self, rows: &RecordBatch) -> Vec<Range<usize>> {
        let bytes: usize =
            rows.columns().iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or(0)).sum();
        let count = rows.num_rows();
        let step = (count * (self.window_bytes / 4) / bytes.max(1)).max(1);
        (0..count).step_by(step).map(|start| start..count.min(start + step)).collect()
    }

    /// Waits until the window has room for the reply, and queues it.
    async fn send(&self, reply: Message) {
        if let Ok(room) = self.credit.acquire_many(reply.cost(self.window_bytes) as u32).await {
            room.forget();
            let _ = self.server.outgoing.send((self.id, reply));
        }
        // The runtime has queued the task of the connection on this thread, where the next batch would delay it.
        tokio::task::yield_now().await;
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.task.abort();
        // A statement that computes without waiting does not notice the abort.
        if let Some(backend) = self.call.backend.lock().take() {
            backend.terminate();
        }
    }
}

async fn execute(
    session: &mut Session,
    statement: &Statement,
    parameters: &[ScalarValue],
    is_for_write: bool,
) -> Result<(Answer, ViewReads), SqlError> {
    match &*statement.kind {
        Kind::Query(query) => {
            let (planned, (schema, rows)) =
                planned_rows(&mut session.state, &statement.kind, query, parameters).await?;
            // For a write, the caller must record from which topics the views have their rows, so that a later erasure
            // finds the copies.
            let reads =
                if is_for_write { reads_of_views(&session.state.shared, &planned.uses) } else { ViewReads::default() };
            Ok((Answer::Rows { schema, rows, tag: RowsTag::Select }, reads))
        }
        Kind::Explain { .. } | Kind::ExplainView(_) => {
            Ok((session.execute_resolved(statement, parameters).await?, ViewReads::default()))
        }
        _ => Err(unexpected()),
    }
}
