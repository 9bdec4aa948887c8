//! One connection's session.

use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::pin::pin;
use std::sync::{Arc, Weak};

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_auth::{Identity, Operation, Privilege};
use daybook_query::{Extras, QueryContext};
use daybook_shards::Cut;
use daybook_source::CaughtUp;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::sqlstate;
use daybook_types::{Lsn, Timelines};
use tokio::sync::watch;

use crate::backend::{Backend, Listing};
use crate::cursor::Cursor;
use crate::engine::EngineContext;
use crate::execute::AccessChange;
use crate::execute::pending::Pending;
use crate::execute::setting::SettingsAtEnd;
use crate::names::SessionNames;
use crate::plan::Plans;
use crate::position::RequestedPosition;
use crate::privileges::{Privileges, Readable};
use crate::read_at::ReadAt;
use crate::settings::Settings;
use crate::statement::{Kind, Modes};
use crate::{Answer, Described, Notices, SqlError, Statement, TransactionState};

/// The settings, prepared statements and cursors of one connection.
pub struct Session {
    pub(crate) shared: Arc<EngineContext>,
    pub(crate) privileges: Privileges,
    /// The identity for each value that the setting `role` has had.
    pub(crate) roles: BTreeMap<String, Identity>,
    pub(crate) user: String,
    pub(crate) database: String,
    pub(crate) backend: Arc<Backend>,
    pub(crate) listing: Arc<Listing>,
    pub(crate) socket: Option<RawFd>,
    pub(crate) settings: Settings,
    /// Set if the open transaction has changed a setting.
    pub(crate) settings_at_end: Option<Box<SettingsAtEnd>>,
    pub(crate) at: Arc<ReadAt>,
    /// With the value of `transaction_read_only` that its functions report.
    context: Option<(QueryContext, bool)>,
    pub(crate) plans: Plans,
    pub(crate) prepared: BTreeMap<String, Statement>,
    pub(crate) cursors: BTreeMap<String, Cursor>,
    /// Changes with each FETCH, which asks subscriptions for their progress.
    pub(crate) fetches: watch::Sender<()>,
    pub(crate) transaction: Transaction,
    /// The definitions when the running statement began.
    pub(crate) resolved_with: Weak<SqlCatalog>,
    /// The LSN of the last result.
    pub(crate) last_lsn: Option<Lsn>,
    /// Set if another member has forwarded the statement, and has chosen this position for it.
    pub(crate) forwarded_position: Option<RequestedPosition>,
    /// See [`Self::set_pipelined`].
    pub(crate) is_pipelined: bool,
    /// Remains set if a statement is interrupted while it commits rows.
    pub(crate) is_committing: bool,
    /// Whether the running request has had effects that its failure does not undo.
    pub(crate) is_partly_committed: bool,
}

/// An open transaction.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub state: TransactionState,
    /// The cut that all statements read, fixed by the first read.
    pub snapshot: Option<Cut>,
    /// Whether AS OF chose the snapshot.
    pub reads_history: bool,
    /// The sources for which it has waited before the snapshot, by name.
    pub sources: BTreeMap<String, CaughtUp>,
    pub savepoints: Vec<Savepoint>,
    pub modes: Modes,
    /// Whether a write or a request with several statements began it, instead of BEGIN.
    pub is_implicit: bool,
    /// If so, it can no longer leave the mode READ ONLY.
    pub has_run_query: bool,
    /// Whether an implicit transaction has had a statement with the effect `Adds`, or `Changes`.
    pub has_added: bool,
    pub has_changed: bool,
    /// The changes of rules, users and roles in an implicit transaction, which run after its commit.
    pub grants: Vec<AccessChange>,
    /// The value of `now()` from the first write on.
    pub now_ms: Option<i64>,
    /// The rights on topics that its writes need, which COMMIT checks again.
    pub rights: Vec<(Operation, String)>,
    /// The same for the privileges on tables.
    pub table_rights: Vec<(Privilege, String)>,
    /// The tables of the log that it has written, as they were when their constraints were checked.
    pub written_tables: Vec<crate::execute::write::WrittenTable>,
    pub pending: Vec<Pending>,
    /// What its tables and views read. No administrator can see or drop them yet, so each statement checks this again.
    pub inputs: Vec<Readable>,
    pub reads: crate::execute::write::StatementReads,
}

/// How much of each part of a transaction a rollback keeps.
#[derive(Debug)]
pub(crate) struct Savepoint {
    pub name: String,
    pub pending: usize,
    pub inputs: usize,
    pub writes: daybook_write::Savepoint,
    pub temporary: daybook_write::TemporarySavepoint,
    /// `None` if the transaction had not changed any setting.
    pub settings: Option<(Settings, Box<SettingsAtEnd>)>,
}

impl Transaction {
    pub fn idle() -> Self {
        Self {
            state: TransactionState::Idle,
            snapshot: None,
            reads_history: false,
            sources: BTreeMap::new(),
            savepoints: vec![],
            modes: Modes::default(),
            is_implicit: false,
            has_run_query: false,
            has_added: false,
            has_changed: false,
            grants: vec![],
            now_ms: None,
            rights: vec![],
            table_rights: vec![],
            written_tables: vec![],
            pending: vec![],
            inputs: vec![],
            reads: Default::default(),
        }
    }
}

impl Session {
    pub(crate) fn new(
        shared: Arc<EngineContext>,
        identity: Identity,
        user: &str,
        database: &str,
        application: &str,
        process: i32,
    ) -> Self {
        let settings = Settings::new(user, application, shared.options.wait_max).with_claims(identity.claims());
        let backend = shared.backends.open(process, identity.clone(), user, database, &shared.options);
        backend.set_application(application);

        Self {
            privileges: Privileges::new(identity, Arc::clone(&shared)),
            roles: BTreeMap::new(),
            listing: Arc::new(Listing { shared: Arc::clone(&shared), pid: process }),
            shared,
            user: user.to_owned(),
            database: database.to_owned(),
            backend,
            socket: None,
            settings,
            settings_at_end: None,
            at: Arc::default(),
            context: None,
            plans: Plans::default(),
            prepared: BTreeMap::new(),
            cursors: BTreeMap::new(),
            fetches: watch::Sender::new(()),
            transaction: Transaction::idle(),
            resolved_with: Default::default(),
            last_lsn: None,
            forwarded_position: None,
            is_pipelined: false,
            is_committing: false,
            is_partly_committed: false,
        }
    }

    /// Splits a text into its statements.
    pub fn parse(&self, text: &str) -> Result<Vec<Statement>, SqlError> {
        let max = self.shared.options.statement_bytes_max;
        if text.len() > max {
            let error = SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("the query text has {} bytes, but the limit is {max}", text.len()),
            );
            return Err(error.with_hint("pass large values as parameters; load data with COPY"));
        }

        // The text is not shown yet, because it can contain a password.
        let running = self.start_work(Arc::default());
        let statements = running.account.poll(|| Statement::split(text, &self.shared.options.source_kinds));
        running.check().and(statements)
    }

    /// Returns a statement's parameter types, from `given` or inferred, and its result schema.
    pub async fn describe(&mut self, statement: &Statement, given: &[Option<DataType>]) -> Result<Described, SqlError> {
        self.catch_up(statement).await?;
        self.admit()?;
        self.at.files.clear();

        let running = self.start_statement(statement)?;
        let described = running.run(pin!(self.describe_kind(&statement.kind, given))).await;
        running.check().and(described).map_err(|error| error.moved_by(statement.offset))
    }

    /// Runs a statement. An error inside a transaction marks the transaction as failed.
    pub async fn execute(&mut self, statement: &Statement, parameters: Vec<ScalarValue>) -> Result<Answer, SqlError> {
        let ends = matches!(&*statement.kind, Kind::Transaction(end) if end.ends()) || statement.is_empty();
        if self.transaction.state == TransactionState::Failed && !ends {
            return Err(SqlError::new(
                sqlstate::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            )
            .with_hint("end the transaction with ROLLBACK"));
        }

        // A statement that has failed can have left them.
        *self.at.setting_changes.lock() = None;
        self.at.files.clear();
        self.at.notices.set_level(self.settings.client_min_messages());
        let running = self.start_statement(statement).inspect_err(|_| self.fail())?;
        if !statement.is_empty() {
            self.privileges.identity.audit_statement(&running.text);
        }
        self.catch_up(statement).await.inspect_err(|_| self.fail())?;

        let answer = running.run(pin!(self.execute_in_request(statement, &parameters))).await;
        let answer = answer.map(|answer| running.continue_in(answer, Some(self.backend())));
        answer.map_err(|error| {
            let error = self.fail_with(error);
            self.privileges.redact(error, &[]).moved_by(statement.offset)
        })
    }

    /// Fails with SQLSTATE 28000 if the user is no longer signed in.
    pub fn admit(&self) -> Result<(), SqlError> {
        self.privileges.admit()
    }

    /// The queue of notices, which the caller sends to the client while it waits for statements and rows.
    pub fn notices(&self) -> Notices {
        self.at.notices.clone()
    }

    /// Notifies the session that a row stream failed after it was returned.
    pub fn fail(&mut self) {
        self.is_partly_committed = false;
        match self.transaction.state {
            // A commit that fails has already ended its transaction.
            TransactionState::Idle => self.end_settings(false),
            _ if self.transaction.is_implicit => self.roll_back(),
            _ => self.transaction.state = TransactionState::Failed,
        }
    }

    /// Returns the names and values of changed settings to report to the client, each change once. The first call
    /// returns all reported settings.
    pub fn parameter_status(&mut self) -> Vec<(String, String)> {
        self.note_role();
        self.settings.take_changes()
    }

    /// Makes the current settings those that RESET and DISCARD ALL restore. Call it after the settings of a connection.
    pub fn keep_settings(&mut self) {
        self.settings.keep_as_initial();
    }

    pub fn transaction_state(&self) -> TransactionState {
        self.transaction.state
    }

    /// The session time zone, used to format `timestamptz` values as text.
    pub fn time_zone(&self) -> &str {
        self.settings.time_zone()
    }

    /// The history of the cluster, for positions that a client keeps.
    pub fn timelines(&self) -> Arc<Timelines> {
        self.shared.shard.timelines()
    }

    /// The process id reported to clients.
    pub fn process(&self) -> i32 {
        self.backend.pid
    }

    pub fn backend(&self) -> Arc<Backend> {
        Arc::clone(&self.backend)
    }

    /// Ends a statement that computes without waiting if the client closes `socket`. It must stay open during the session.
    pub fn watch_socket(&mut self, socket: Option<RawFd>) {
        self.socket = socket;
    }

    /// Notifies the session that it waits for the client's next statement.
    pub fn set_idle(&self) {
        self.backend.set_idle(self.transaction.state);
    }

    /// The planning context for the current settings.
    pub(crate) fn context(&mut self) -> QueryContext {
        let is_read_only = self.is_read_only();
        if let Some((context, _)) = self.context.as_ref().filter(|(_, was_read_only)| *was_read_only == is_read_only) {
            return context.clone();
        }
        let mut settings = self.settings.query(self.settings.current_user(), &self.database);
        settings.partitions = self.shared.options.query_threads;
        let names = Arc::new(self.names());
        let extras = Extras { functions: crate::functions::of_session(self.process(), &names), types: None };
        let runtime = self.shared.runtime_of(&self.privileges.identity);
        let context = QueryContext::with_settings(names, settings, runtime, extras);
        self.context.insert((context, is_read_only)).0.clone()
    }

    /// The definitions, including those of the open transaction.
    pub(crate) fn definitions(&self) -> Arc<SqlCatalog> {
        self.at.definitions(&self.shared)
    }

    /// Creates the name resolver for one plan.
    pub(crate) fn names(&self) -> SessionNames {
        let definitions = self.definitions();
        *self.at.cursors.lock() = self.cursors.values().map(Cursor::declaration).collect();
        let settings = Arc::new(self.shown_settings());
        let mut names = SessionNames::new(self.privileges.clone(), definitions, Arc::clone(&self.at), settings);
        names.is_implicit = self.transaction.is_implicit;
        names
    }

    /// To be called when a setting has changed.
    pub(crate) fn settings_changed(&mut self) {
        self.follow_role();
        self.context = None;
        self.plans.clear();
        self.backend.set_application(self.settings.get("application_name").unwrap_or_default());
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("process", &self.process()).field("user", &self.user).finish_non_exhaustive()
    }
}
