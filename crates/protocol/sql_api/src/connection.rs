//! Serves one connection of a PostgreSQL client, from its startup to its end.
//!
//! After the sign-in, it opens a SQL session and loops: it reads a message, passes it to the handler of the simple or
//! the extended query protocol, and sends the output before it waits again. An error in a statement is reported to the
//! client, and the loop continues. An error in the protocol ends the connection.
//!
//! The connection waits for the engine and for the client through its [`Guard`]. That ends the wait if the client
//! cancels or disconnects, or if the node stops.

use std::convert::Infallible;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::Duration;

use daybook_auth::Identity;
use daybook_listen::Remote;
use daybook_session::{Session, Sql, SqlError, TransactionState};
use daybook_text::sqlstate;
use pgwire::messages::response::{ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::{Authentication, BackendKeyData, ParameterStatus, SecretKey};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use crate::cancel::{CancelKey, Cancels, Full};
use crate::error_response;
use crate::frame::Input;
use crate::interrupt::Guard;
use crate::meter::Meter;
use crate::options::Options;
use crate::output::Output;
use crate::prepared::{Named, Portal, Prepared};
use crate::sign_in::sign_in;
use crate::startup::{self, Arrival, Client};
use crate::termination::{End, Failure};

/// Timeout for sending the final error message to a client.
const FINAL_ERROR_TIMEOUT: Duration = Duration::from_secs(1);

/// The command line receives the addresses of the node's other listeners as this parameter.
const NODE_PARAMETER: &str = "daybook.node";
const COMMAND_LINE_APPLICATION: &str = "daybook sql";

/// State shared by all connections.
#[derive(Clone)]
pub struct SqlListenerContext {
    pub sql: Sql,
    pub options: Arc<Options>,
    pub cancels: Cancels,
    pub meter: Meter,
    pub stopping: watch::Receiver<bool>,
}

/// A connection that has completed startup.
pub struct Connection<R, W> {
    pub(crate) guard: Guard<R>,
    pub(crate) output: Output<W>,
    pub(crate) session: Session,
    pub(crate) statements: Named<Arc<Prepared>>,
    pub(crate) portals: Named<Portal>,
    pub(crate) meter: Meter,
    key: CancelKey,
    /// After an error in the extended protocol, messages are skipped until the next Sync.
    is_skipping: bool,
}

/// Serves a socket until it ends.
pub async fn serve<R, W>(
    shared: SqlListenerContext,
    remote: Remote,
    socket: Option<RawFd>,
    reading: R,
    writing: W,
) -> End
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut input = Input::new(reading, shared.options.message_bytes_max);
    let mut output = Output::new(writing);
    let mut stopping = shared.stopping.clone();
    let start = async {
        match startup::arrive(&mut input, &mut output).await? {
            Arrival::Cancel { process, secret } => {
                shared.cancels.cancel(process, secret);
                Err(Failure::End(End::Terminated))
            }
            Arrival::Client(client) => {
                Ok((sign_in(shared.sql.access(), &remote, &client.user, &mut input, &mut output).await?, client))
            }
        }
    };
    let arrival = tokio::select! {
        _ = stopping.wait_for(|stopping| *stopping) => Err(End::Stopping.into()),
        arrival = tokio::time::timeout(shared.options.startup_timeout, start) => {
            arrival.unwrap_or(Err(End::Idle.into()))
        }
    };

    let admitted = arrival.and_then(|(identity, client)| Ok((admit(&shared, identity, &client)?, client)));
    match admitted {
        Ok(((mut session, key), client)) => {
            remote.signed_in();
            session.watch_socket(socket);
            input.limit_messages(session.limits().request_bytes_max().unwrap_or(usize::MAX));
            let is_command_line = client.application == COMMAND_LINE_APPLICATION;
            let node = is_command_line.then(|| shared.sql.access().node_description()).flatten();
            Connection::new(&shared, session, key, input, output).run(client, node).await
        }
        Err(failure) => send_final_error(&mut output, ended(failure)).await,
    }
}

/// Refuses a connection without reading from it.
pub async fn refuse<W: AsyncWrite + Unpin>(writing: W) {
    send_final_error(&mut Output::new(writing), End::Refused { error: too_many_connections() }).await;
}

/// Opens a session if a connection is free for this user.
fn admit(shared: &SqlListenerContext, identity: Identity, client: &Client) -> Result<(Session, CancelKey), SqlError> {
    let options = &shared.options;
    let (reserved, share_percent) =
        if identity.is_administrator() { (0, 100) } else { (options.reserved_connections, options.user_share_percent) };
    let connections_max = options.connections_max.saturating_sub(reserved).max(1);

    let user = identity.name().to_owned();
    // The session shows the user who has signed in. With a token, that can differ from the name in the startup message,
    // which is used only for an anonymous client.
    let shown = if identity.is_anonymous() { &client.user } else { &user };
    let session = shared.sql.session(identity, shown, &client.database, &client.application);
    session.admit()?;
    let key = shared.cancels.register(&session, &user, connections_max, share_percent).map_err(|full| {
        shared.meter.connections_refused.increment(1);
        match full {
            Full::Listener if reserved == 0 => too_many_connections(),
            Full::Listener => {
                too_many_connections().with_detail("the last connections are reserved for administrators")
            }
            Full::LimitOfRole(max) => {
                let message = format!("too many connections for user \"{user}\", whose limit is {max}");
                SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message)
                    .with_hint("close unused connections, or raise the CONNECTION LIMIT of the role")
            }
            Full::ShareOfUser(open) => {
                let message = format!("too many connections for user \"{user}\", who has {open}");
                SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message)
                    .with_hint("close unused connections, or raise sql.connections_max or sql.user_share_percent")
            }
        }
    })?;
    Ok((session, key))
}

fn too_many_connections() -> SqlError {
    SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, "sorry, too many clients already")
}

fn ended(failure: Failure) -> End {
    match failure {
        Failure::End(end) => end,
        Failure::Statement(error) => End::Refused { error },
    }
}

async fn send_final_error<W: AsyncWrite + Unpin>(output: &mut Output<W>, end: End) -> End {
    if let Some(words) = end.final_error() {
        // Best effort: the client may have disconnected or stopped reading.
        if output.push(&error_response::fatal(&words)).is_ok() {
            let _ = tokio::time::timeout(FINAL_ERROR_TIMEOUT, output.flush()).await;
        }
    }
    end
}

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    fn new(shared: &SqlListenerContext, session: Session, key: CancelKey, input: Input<R>, output: Output<W>) -> Self {
        let options = &shared.options;
        Self {
            guard: Guard::new(
                input,
                session.backend().signals(),
                shared.stopping.clone(),
                options.idle_timeout,
                session.notices(),
            ),
            output,
            session,
            statements: Named::statements(options.statements_max),
            portals: Named::portals(options.portals_max),
            meter: shared.meter.clone(),
            key,
            is_skipping: false,
        }
    }

    async fn run(mut self, client: Client, node: Option<String>) -> End {
        let end = match self.welcome(client, node).await {
            Ok(()) => match self.converse().await {
                Ok(never) => match never {},
                Err(end) => end,
            },
            Err(failure) => ended(failure),
        };
        send_final_error(&mut self.output, end).await
    }

    async fn welcome(&mut self, client: Client, node: Option<String>) -> Result<(), Failure> {
        for (name, value) in client.settings {
            self.set(&name, &value).await?;
        }
        // The startup settings become those to which `RESET` and `DISCARD ALL` return.
        self.session.keep_settings();
        self.output.push(&PgWireBackendMessage::Authentication(Authentication::Ok))?;
        self.report_settings()?;
        if let Some(node) = node {
            self.output
                .push(&PgWireBackendMessage::ParameterStatus(ParameterStatus::new(NODE_PARAMETER.into(), node)))?;
        }
        let key = BackendKeyData::new(self.key.process, SecretKey::I32(self.key.secret));
        self.output.push(&PgWireBackendMessage::BackendKeyData(key))?;
        self.ready()
    }

    /// Applies a startup setting. An unknown name is ignored; an invalid value refuses the connection.
    async fn set(&mut self, name: &str, value: &str) -> Result<(), Failure> {
        const UNKNOWN_SETTING: &str = sqlstate::UNDEFINED_OBJECT;
        let name =
            name.split('.').map(|part| format!("\"{}\"", part.replace('"', "\"\""))).collect::<Vec<_>>().join(".");
        let text = format!("SET {name} = '{}'", value.replace('\'', "''"));
        // The client has not written this statement, so `uncounted` keeps it out of `pg_stat_statements`.
        for statement in self.session.parse(&text)? {
            match self.guard.run(self.session.execute(&statement.uncounted(), Vec::new())).await? {
                Err(error) if error.sqlstate == UNKNOWN_SETTING => {
                    tracing::debug!(setting = name, "unknown setting in the client's startup packet");
                }
                answer => drop(answer?),
            }
        }
        Ok(())
    }

    async fn converse(&mut self) -> Result<Infallible, End> {
        loop {
            let message = self.next().await?;
            // Check before each message that the sign-in is still valid, and that this member has not been without a
            // leader for too long to know that.
            if !matches!(message, PgWireFrontendMessage::Terminate(_)) {
                self.session.admit().map_err(|error| End::Refused { error })?;
            }
            match self.handle(message).await {
                Ok(()) => {}
                Err(Failure::End(end)) => return Err(end),
                Err(Failure::Statement(error)) => self.failed(&error).map_err(ended)?,
            }
        }
    }

    /// Returns the next message. Flushes the output before waiting.
    async fn next(&mut self) -> Result<PgWireFrontendMessage, End> {
        loop {
            if self.output.is_full() {
                self.send().await?;
            }
            if let Some(message) = self.guard.input.take()? {
                return Ok(message);
            }
            self.send().await?;
            self.guard.receive().await?;
        }
    }

    /// Flushes the output. A cancel request during the flush applies neither to this statement nor to the next.
    async fn send(&mut self) -> Result<(), End> {
        while !self.output.is_empty() {
            match self.guard.send(self.output.flush()).await {
                Ok(()) | Err(Failure::Statement(_)) => {}
                Err(Failure::End(end)) => return Err(end),
            }
        }
        Ok(())
    }

    async fn handle(&mut self, message: PgWireFrontendMessage) -> Result<(), Failure> {
        use PgWireFrontendMessage as Message;
        match message {
            Message::Terminate(_) => return Err(End::Terminated.into()),
            Message::Sync(_) => {
                self.is_skipping = false;
                match self.end_pipeline().await {
                    Err(Failure::Statement(error)) => self.failed(&error)?,
                    ended => ended?,
                }

                if self.session.transaction_state() == TransactionState::Idle {
                    self.portals.clear();
                }
                return self.ready();
            }
            _ if self.is_skipping => return Ok(()),
            Message::Query(query) => match self.query(&query.query).await {
                Err(Failure::Statement(error)) => self.failed(&error)?,
                done => done?,
            },
            other => {
                let handled = self.handle_extended(other).await;
                self.is_skipping = matches!(handled, Err(Failure::Statement(_)));
                return handled;
            }
        }
        self.ready()
    }

    async fn handle_extended(&mut self, message: PgWireFrontendMessage) -> Result<(), Failure> {
        use PgWireFrontendMessage as Message;
        match message {
            Message::Parse(message) => self.parse(message).await,
            Message::Bind(message) => self.bind(message).await,
            Message::Describe(message) => self.describe(message),
            Message::Execute(message) => self.execute(message).await,
            Message::Close(message) => self.close(message),
            Message::Flush(_) => Ok(self.send().await?),
            // Remaining messages of a refused COPY.
            Message::CopyData(_) | Message::CopyDone(_) | Message::CopyFail(_) => Ok(()),
            _ => Err(End::protocol("unexpected message in this state of the connection").into()),
        }
    }

    /// Commits the implicit transaction of the statements since the last Sync. A transaction that began with `BEGIN`
    /// stays open.
    pub(crate) async fn end_pipeline(&mut self) -> Result<(), Failure> {
        if self.session.transaction_state() == TransactionState::Open {
            self.guard.begin();
            self.guard.run(self.session.end_pipeline()).await??;
        }
        Ok(())
    }

    fn failed(&mut self, error: &SqlError) -> Result<(), Failure> {
        self.guard.check_terminated()?;

        self.meter.errors.increment(1);
        // Any error also fails the open transaction.
        self.output.push(&error_response::error(&self.session.fail_with(error.clone())))
    }

    fn ready(&mut self) -> Result<(), Failure> {
        self.session.set_idle();
        self.guard.push_notices(&mut self.output)?;
        self.report_settings()?;
        let status = match self.session.transaction_state() {
            TransactionState::Idle => TransactionStatus::Idle,
            TransactionState::Open => TransactionStatus::Transaction,
            TransactionState::Failed => TransactionStatus::Error,
        };
        self.output.push(&PgWireBackendMessage::ReadyForQuery(ReadyForQuery::new(status)))
    }

    /// Reports the settings that clients need to interpret values.
    pub(crate) fn report_settings(&mut self) -> Result<(), Failure> {
        for (name, value) in self.session.parameter_status() {
            self.output.push(&PgWireBackendMessage::ParameterStatus(ParameterStatus::new(name, value)))?;
        }
        Ok(())
    }
}
