//! [`Session`]: the interface through which a protocol runs the statements of one connection.
//!
//! The caller parses a text into statements, optionally describes them, and executes each one. This file does what all
//! statements have in common: it checks the sign-in and the limits of the user, runs the statement in its own account
//! of memory, and marks the transaction as failed after an error. The handlers are in `execute/`.
//!
//! `SessionState` (`execute/session_state.rs`) has what statements read and change. Its `client` is the connection,
//! with the limits of its user, and `at` is the state that the scans and functions of plans share with the session. A
//! `RunningStatement` has the account of one statement's memory and time, through which it can be interrupted. The
//! `Backend` is the session's entry in `pg_stat_activity`. An error is *redacted* by removing what the user may not
//! see.

mod apply_project;
mod dispatch;
pub(crate) mod engine;
mod live_query;
mod measure;
mod producer_constraints;
mod refresh_schedule;
pub(crate) mod replica;
mod request;
mod request_check;
mod serve_forwarded;

use std::os::fd::RawFd;
use std::pin::pin;
use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_account::WorkKind;
use daybook_auth::{Limit, RoleLimits};
use daybook_query::SqlError;
use daybook_statement::{CursorStatement, Kind, Statement};
use daybook_text::sqlstate;
use daybook_types::Timelines;

use crate::authorize::read_only_request::allow_only_reads;
use crate::context::backend::Backend;
use crate::context::notices::Notices;
use crate::context::running_statement::RunningStatement;
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::{Answer, DefinitionsMark, Described};
use crate::execute::copy_in::CopyIn;
use crate::execute::cursor::Cursor;
use crate::execute::prepared_statements::PreparedStatements;
use crate::execute::session_state::SessionState;
use crate::execute::setting::end_settings;
use crate::execute::shared_query;
use crate::execute::transaction::roll_back;
use crate::execute::write::copy_in::{add_copied_rows, complete_copy};
use crate::read::slow_input::explain_wait;
use crate::session::measure::measure_answer;
use crate::session::replica::{catch_up, note_role};

/// Runs the statements of one connection, by passing each one to the handler of its kind.
pub struct Session {
    pub(crate) state: SessionState,
    prepared: PreparedStatements,
}

impl Session {
    pub(crate) fn new(state: SessionState) -> Self {
        Self { state, prepared: PreparedStatements::default() }
    }

    /// Splits a text into its statements.
    pub fn parse(&self, text: &str) -> Result<Vec<Statement>, SqlError> {
        let max = self.state.shared.options.statement_bytes_max;
        if text.len() > max {
            let error = SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("the query text has {} bytes, but the limit is {max}", text.len()),
            );
            return Err(error.with_hint("pass large values as parameters; load data with COPY"));
        }
        self.state.client.check_input("text", text.len(), Limit::QueryBytes)?;

        // The text is not shown yet, because it can contain a password.
        let running = self.start_work(Arc::default(), &self.limits());
        let split = || shared_query::parse(&self.state, text);
        let statements = running.account.poll(|| self.state.client.account.keep(split));
        running.check().and(statements)
    }

    /// Decodes the parameters of a statement, unless their size of `bytes` exceeds the limit of the user.
    pub fn accept_parameters(
        &self,
        bytes: usize,
        decoded: impl Iterator<Item = Result<ScalarValue, SqlError>>,
    ) -> Result<Vec<ScalarValue>, SqlError> {
        self.state.client.check_input("parameters", bytes, Limit::ParameterBytes)?;
        self.state.client.account.keep(|| decoded.collect())
    }

    /// The limits of the user who has signed in.
    pub fn limits(&self) -> RoleLimits {
        self.state.client.limits()
    }

    /// Returns a statement's parameter types, from `given` or inferred, and its result schema.
    pub async fn describe(&mut self, statement: &Statement, given: &[Option<DataType>]) -> Result<Described, SqlError> {
        catch_up(&mut self.state, &self.prepared, statement).await?;
        self.admit()?;
        self.state.at.files.clear();

        let running = self.start_statement(statement)?;
        let described = running.run(pin!(self.describe_kind(&statement.kind, given))).await;
        running.check().and(described).map_err(|error| error.moved_by(statement.offset))
    }

    /// Sets `mark` to the current definitions, and returns whether it had others.
    pub fn renew(&self, mark: &mut DefinitionsMark) -> bool {
        let current = Arc::downgrade(&self.state.definitions());
        !std::mem::replace(&mut mark.0, current).ptr_eq(&mark.0)
    }

    /// Fails if an error has aborted the open transaction.
    pub fn check_not_aborted(&self) -> Result<(), SqlError> {
        if self.state.transaction.state != TransactionState::Failed {
            return Ok(());
        }
        let message = "current transaction is aborted, commands ignored until end of transaction block";
        Err(SqlError::new(sqlstate::IN_FAILED_SQL_TRANSACTION, message).with_hint("end the transaction with ROLLBACK"))
    }

    /// Runs a statement. An error inside a transaction marks the transaction as failed.
    pub async fn execute(&mut self, statement: &Statement, parameters: Vec<ScalarValue>) -> Result<Answer, SqlError> {
        let ends = matches!(&*statement.kind, Kind::Transaction(end) if end.ends()) || statement.is_empty();
        if !ends {
            self.check_not_aborted()?;
        }

        // These fields belong to one statement, but one that has failed can have left them set.
        *self.state.at.setting_changes.lock() = None;
        *self.state.at.lock_calls.lock() = None;
        *self.state.at.awaited.lock() = None;
        self.state.at.files.clear();
        self.state.at.notices.set_level(self.state.settings.client_min_messages());
        let running = self.start_execution(statement).inspect_err(|_| self.fail())?;
        if !statement.is_empty() {
            self.state.privileges.identity.audit_statement(&running.text);
        }
        self.measure(&running, statement);
        let caught_up = catch_up(&mut self.state, &self.prepared, statement).await;
        caught_up.inspect_err(|error| running.measure_error(error)).inspect_err(|_| self.fail())?;

        let answer = running.run(pin!(self.execute_in_request(statement, &parameters))).await;
        self.state.locks.confirm_release().await;
        let answer = answer.inspect(|answer| measure_answer(&running, answer));
        // The rows are computed while the client reads them, so the statement keeps its account until they have ended.
        let answer = answer.map(|answer| answer.continuing(running, Some(self.backend())));
        answer.map_err(|error| {
            let error = explain_wait(error, &self.state.at, || self.state.names());
            let error = self.fail_with(error);
            self.state.privileges.redact(error, &[]).moved_by(statement.offset)
        })
    }

    /// Fails with SQLSTATE 28000 if the user is no longer signed in, and with 57P03 if the member is outdated.
    pub fn admit(&self) -> Result<(), SqlError> {
        self.state.privileges.admit()
    }

    /// The queue of notices, which the caller sends to the client while it waits for statements and rows.
    pub fn notices(&self) -> Notices {
        self.state.at.notices.clone()
    }

    /// Notifies the session that a row stream failed after it was returned.
    pub fn fail(&mut self) {
        self.state.request.is_partly_committed = false;
        match self.state.transaction.state {
            // A commit that fails has already ended its transaction.
            TransactionState::Idle => {
                end_settings(&mut self.state, false);
                self.state.locks.end_transaction();
            }
            _ if self.state.transaction.is_implicit => roll_back(&mut self.state),
            _ => self.state.transaction.state = TransactionState::Failed,
        }
    }

    /// Returns the names and values of changed settings to report to the client, each change once. The first call
    /// returns all reported settings.
    pub fn parameter_status(&mut self) -> Vec<(String, String)> {
        note_role(&mut self.state);
        self.state.settings.take_changes()
    }

    /// Makes the current settings those that RESET and DISCARD ALL restore. Call it after the settings of a connection.
    pub fn keep_settings(&mut self) {
        self.state.settings.keep_as_initial();
    }

    pub fn transaction_state(&self) -> TransactionState {
        self.state.transaction.state
    }

    /// The session time zone, used to format `timestamptz` values as text.
    pub fn time_zone(&self) -> &str {
        self.state.settings.time_zone()
    }

    /// The *timelines* of the cluster. A new one begins when a backup is restored, so they tell whether a position that
    /// a client has kept belongs to lost history.
    pub fn timelines(&self) -> Arc<Timelines> {
        self.state.shared.shard.timelines()
    }

    /// The process id reported to clients.
    pub fn process(&self) -> i32 {
        self.state.client.backend.pid
    }

    pub fn backend(&self) -> Arc<Backend> {
        Arc::clone(&self.state.client.backend)
    }

    /// Ends a statement that computes without waiting if the client closes `socket`. It must stay open during the session.
    pub fn watch_socket(&mut self, socket: Option<RawFd>) {
        self.state.client.socket = socket;
    }

    /// Notifies the session that it waits for the client's next statement.
    pub fn set_idle(&self) {
        self.state.client.backend.set_idle(self.state.transaction.state);
    }

    /// The schema of an open cursor.
    pub fn cursor_schema(&self, name: &str) -> Option<SchemaRef> {
        self.state.cursors.find(name).map(Cursor::schema)
    }

    /// Like [`Self::fail`], and returns the error for the client. A commit continues after an interruption.
    pub fn fail_with(&mut self, mut error: SqlError) -> SqlError {
        if self.state.request.is_partly_committed {
            let remaining =
                "this request could not be one transaction, so some of its earlier statements have taken effect";
            error.detail = Some(error.detail.map_or(remaining.to_owned(), |detail| format!("{detail}; {remaining}")));
        }

        self.fail();
        if !std::mem::take(&mut self.state.request.is_committing) {
            return error;
        }

        SqlError::new(sqlstate::TRANSACTION_RESOLUTION_UNKNOWN, "the commit was interrupted, and can still succeed")
            .with_detail(error.message)
            .with_hint("read the rows before you run the transaction again")
    }

    /// Adds rows. `values` has an array of texts or of typed values for each field. An error can concern earlier rows.
    pub async fn copy_rows(&mut self, copy: &mut CopyIn, values: &[ArrayRef]) -> Result<(), SqlError> {
        add_copied_rows(&mut self.state, copy, values).await
    }

    /// Inserts the remaining rows of a COPY, and commits them unless the transaction continues.
    pub async fn finish_copy(&mut self, copy: &mut CopyIn) -> Result<Answer, SqlError> {
        complete_copy(&mut self.state, copy).await.inspect(|answer| measure_answer(&copy.statement, answer))
    }

    /// Checks that `statements` is one statement that only reads, and disables the functions that have effects outside this
    /// session. No statement can enable them again. Fails with SQLSTATE 25006.
    pub fn restrict_to_reading(&mut self, statements: &[Statement]) -> Result<(), SqlError> {
        allow_only_reads(&self.state.at, statements)
    }

    pub(crate) fn start_statement(&self, statement: &Statement) -> Result<Arc<RunningStatement>, SqlError> {
        self.start_within(statement, &self.limits())
    }

    /// Starts a statement that counts against the rate of its user. Describing or forwarding it does not count again.
    pub(crate) fn start_execution(&self, statement: &Statement) -> Result<Arc<RunningStatement>, SqlError> {
        let limits = self.limits();
        let running = self.start_within(statement, &limits)?;
        if counts_against_limits(statement) {
            self.state.client.count_start(&limits)?;
        }
        Ok(running)
    }

    fn start_within(&self, statement: &Statement, limits: &RoleLimits) -> Result<Arc<RunningStatement>, SqlError> {
        let shown_text = match &*statement.kind {
            Kind::Sink(sink) if sink.has_options() => "<a statement about a sink, which can contain a password>".into(),
            Kind::Connection(_) => "<a statement about a connection, which can contain a password>".into(),
            Kind::Role(role) if role.has_password() => "<a statement about a user, which contains a password>".into(),
            Kind::Source(_) => "<a statement about a source, which can contain a password>".into(),
            Kind::Project(_) => "<an APPLY PROJECT statement, which can contain a password>".into(),
            Kind::Erase(_) => "<an ERASE statement, which identifies a person>".into(),
            _ => Arc::clone(&statement.text),
        };
        let running = self.start_work(shown_text, limits);

        if counts_against_limits(statement) {
            self.state.client.count_as(WorkKind::Statement, limits)?;
            self.state.client.check_resources(limits)?;
        }
        Ok(running)
    }

    pub(crate) fn start_work(&self, text: Arc<str>, limits: &RoleLimits) -> Arc<RunningStatement> {
        let account = self.state.client.open_account(limits);
        account.set_timeout(self.state.statement_timeout_within(limits));

        let running = Arc::new(RunningStatement::new(account, text));
        self.state.client.backend.set_active(&running);
        running
    }
}

/// A user at a limit must be able to connect, and to finish what counts against it.
fn counts_against_limits(statement: &Statement) -> bool {
    !matches!(
        &*statement.kind,
        Kind::Cursor(CursorStatement::Fetch { .. } | CursorStatement::Close(_))
            | Kind::Transaction(_)
            | Kind::Setting(_)
    )
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("process", &self.process())
            .field("user", &self.state.client.user)
            .finish_non_exhaustive()
    }
}
