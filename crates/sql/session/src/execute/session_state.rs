//! What the statements of one session share: its rights, settings, transaction, plans and cursors.
//!
//! This type runs no statement. A handler in `execute/` borrows the parts that it needs, or all of them if it plans a query or
//! changes a definition.
//!
//! A *source* copies the tables of another database. While a table or a view processes a large change of a source, a
//! query may omit that change and read at an earlier LSN (`read/earlier_lsn.rs`). A *token* is a text with the LSN of a
//! write, which a client passes to a later read in order to see that write. *Shared plans* are cached for all sessions.

use std::sync::{Arc, Weak};
use std::time::Duration;

use datafusion::arrow::datatypes::SchemaRef;
use daybook_auth::{Identity, Limit, RoleLimits};
use daybook_handle::{Cut, ShardClient};
use daybook_query::{Extras, QueryContext};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_types::Lsn;

use crate::authorize::privileges::Privileges;
use crate::context::advisory_locks::AdvisoryLocks;
use crate::context::client_connection::ClientConnection;
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::named_definition;
use crate::context::read_at::ReadAt;
use crate::context::requested_position::RequestedPosition;
use crate::context::settings::Settings;
use crate::execute::cursor::Cursors;
use crate::execute::open_transaction::{SettingsAtEnd, Transaction};
use crate::plan::Plans;
use crate::plan::names::SessionNames;
use crate::plan::shared_plans::SharedPlans;
use crate::read::earlier_lsn::SessionReads;
use crate::resolve::Resolver;
use crate::resolve::search_path::SearchPath;

/// The parts of a session that statements read and change.
pub(crate) struct SessionState {
    pub shared: Arc<EngineContext>,
    pub client: ClientConnection,
    pub privileges: Privileges,
    pub settings: Settings,
    /// The settings that apply after the open transaction. `None` unless it has changed one.
    pub settings_at_end: Option<Box<SettingsAtEnd>>,
    pub transaction: Transaction,
    pub request: RequestState,
    /// What the scans and functions inside plans share with the session: the position at which they read, the
    /// uncommitted writes, and the queue of notices.
    pub at: Arc<ReadAt>,
    pub plans: Plans,
    /// The cache of shared plans. The session of a client uses that of the engine.
    pub shared_plans: Arc<SharedPlans>,
    pub cursors: Cursors,
    pub locks: AdvisoryLocks,
    /// The LSN of the last result.
    pub last_lsn: Option<Lsn>,
    /// The lowest LSN for `daybook.last_token`. A query that omits recent changes of sources can read before an earlier
    /// write or result of the session, and the token must still include those.
    pub token_lsn_min: Lsn,
    /// What the session has seen of sources, so that no later query goes back before that.
    pub reads: SessionReads,
}

/// How the running request was sent, and how far it has got.
#[derive(Default)]
pub(crate) struct RequestState {
    /// The definitions when the running statement began.
    pub resolved_with: Weak<SqlCatalog>,
    /// Set if another member has forwarded the statement, and has chosen this position for it.
    pub forwarded_position: Option<RequestedPosition>,
    /// Set if that member lets the statement omit recent changes of sources. It must still include this LSN.
    pub forwarded_earliest: Option<Lsn>,
    /// Whether more statements of the request can follow the running one.
    pub is_pipelined: bool,
    /// The columns that the client expects from the running statement, if it has prepared it.
    pub described: Option<SchemaRef>,
    /// For each of these columns, whether the client wants it in binary format.
    pub binary_columns: Vec<bool>,
    /// Whether the running statement is one of `APPLY PROJECT`.
    pub is_project: bool,
    /// Remains set if a statement is interrupted while it commits rows.
    pub is_committing: bool,
    /// Whether the request has had effects that its failure does not undo.
    pub is_partly_committed: bool,
}

impl SessionState {
    pub fn new(shared: Arc<EngineContext>, identity: Identity, user: &str, database: &str, application: &str) -> Self {
        let settings = Settings::new(daybook_auth::name_in_sql(user), application, shared.options.wait_max)
            .with_log_min_duration(shared.options.log_min_duration)
            .with_claims(identity.claims());
        let client = ClientConnection::open(&shared, identity.clone(), user, database);
        client.backend.set_application(application);

        Self {
            privileges: Privileges::new(identity, Arc::clone(&shared)),
            locks: AdvisoryLocks::new(shared.shard.clone(), Arc::clone(&client.backend)),
            shared,
            client,
            settings,
            settings_at_end: None,
            transaction: Transaction::idle(),
            request: RequestState::default(),
            at: Arc::default(),
            plans: Plans::default(),
            shared_plans: Arc::default(),
            cursors: Cursors::default(),
            last_lsn: None,
            token_lsn_min: Lsn(0),
            reads: SessionReads::default(),
        }
    }

    /// The handle through which this session proposes its changes to the log. It refuses them if the session has lost
    /// its advisory locks.
    pub fn writing_shard(&self) -> ShardClient {
        self.shared.shard.holding(self.locks.holder())
    }

    /// Makes the write at `lsn` visible to later statements.
    pub async fn saw(&mut self, lsn: Lsn) {
        let _ = tokio::time::timeout(self.settings.wait(), self.shared.shard.wait_applied(lsn)).await;
        self.last_lsn = Some(lsn);
    }

    /// How long a statement may run. The setting of the session can only shorten the limit of its user.
    pub fn statement_timeout(&self) -> Option<Duration> {
        self.statement_timeout_within(&self.client.limits())
    }

    /// Like [`Self::statement_timeout`], for a caller that has read the limits of the user.
    pub fn statement_timeout_within(&self, limits: &RoleLimits) -> Option<Duration> {
        self.settings.statement_timeout().into_iter().chain(limits.time(Limit::StatementTime)).min()
    }

    /// The planning context with the timeout of a statement, and the time of its transaction.
    pub fn statement_context(&mut self) -> QueryContext {
        let context = self.context().with_timeout(self.statement_timeout());
        self.now_ms().map(|now_ms| context.with_now(now_ms)).unwrap_or(context)
    }

    /// Gives the session the rights of its setting `role`, which a rollback can also change.
    fn follow_role(&mut self) {
        let acting = self.settings.role().and_then(|role| self.client.roles.get(role));
        self.privileges.identity = acting.unwrap_or(&self.client.backend.identity).clone();
    }

    /// The settings as SHOW and queries see them.
    pub fn shown_settings(&self) -> Settings {
        self.settings.showing_read_only(self.shows_read_only()).showing_timeout(self.statement_timeout())
    }

    /// The value of the setting `transaction_read_only`.
    pub fn shows_read_only(&self) -> bool {
        self.is_read_only() || self.settings.is_standby()
    }

    /// The value of `now()`, unless that is the time of the statement.
    pub fn now_ms(&self) -> Option<i64> {
        self.transaction.now_ms.or_else(daybook_world::time_of_test_ms)
    }

    /// Whether the next statement would run in a read-only transaction.
    pub fn is_read_only(&self) -> bool {
        self.transaction.reads_history || self.transaction.modes.is_read_only.unwrap_or(self.settings.is_read_only())
    }

    /// The definition that a statement means by this stored name.
    pub fn named_definition(&self, name: &str) -> Option<Arc<CatalogItem>> {
        named_definition(&self.definitions(), name)
    }

    pub fn search_path(&self) -> SearchPath {
        self.resolver().search_path()
    }

    pub fn resolver(&self) -> Resolver<'_> {
        Resolver { shared: &self.shared, settings: &self.settings, at: &self.at }
    }

    /// The planning context for the current settings.
    pub fn context(&mut self) -> QueryContext {
        let is_read_only = self.is_read_only();
        if let Some((context, _)) =
            self.plans.context.as_ref().filter(|(_, was_read_only)| *was_read_only == is_read_only)
        {
            return context.clone();
        }
        let mut settings = self.settings.query(self.settings.current_user(), &self.client.database);
        settings.partitions = self.shared.options.query_threads;
        let names = Arc::new(self.names());
        let extras =
            Extras { functions: crate::plan::functions::of_session(self.client.backend.pid, &names), types: None };
        let runtime = self.shared.runtime_of(&self.privileges.identity);
        let context = QueryContext::with_settings(names, settings, runtime, extras);
        self.plans.context.insert((context, is_read_only)).0.clone()
    }

    /// The definitions, including those of the open transaction.
    pub fn definitions(&self) -> Arc<SqlCatalog> {
        self.at.definitions(&self.shared)
    }

    /// Creates the name resolver for one plan.
    pub fn names(&self) -> SessionNames {
        let definitions = self.definitions();
        *self.at.cursors.lock() = self.cursors.declarations();
        let settings = Arc::new(self.shown_settings());
        *self.at.settings.lock() = Some(Arc::clone(&settings));
        let mut names = SessionNames::new(self.privileges.clone(), definitions, Arc::clone(&self.at), settings);
        names.catalog_cache = Arc::downgrade(&self.plans.catalogs);
        names.is_implicit = self.transaction.is_implicit;
        names
    }

    /// Applies changed settings to the rights, the plans and `pg_stat_activity`.
    pub fn settings_changed(&mut self) {
        self.follow_role();
        self.plans.clear();
        self.client.backend.set_application(self.settings.get("application_name").unwrap_or_default());
    }

    /// Records the position of a result. The first read of a transaction fixes its snapshot.
    pub fn has_read(&mut self, cut: &Cut, is_as_of: bool) {
        self.last_lsn = Some(cut.lsn);
        // In a request without BEGIN, AS OF concerns only its own statement.
        if self.transaction.keeps_snapshot()
            && self.transaction.snapshot.is_none()
            && (self.transaction.is_in_block() || !is_as_of)
        {
            // A *cut* is an LSN with the end offsets of the partitions. That of a statement which reads no topic has no
            // offsets, but later statements can need them.
            self.transaction.snapshot = self.shared.shard.cut_at(cut.lsn).or_else(|| Some(cut.clone()));
            self.transaction.reads_history = is_as_of;
        }
    }
}
