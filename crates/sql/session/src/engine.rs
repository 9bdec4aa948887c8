//! A node's SQL engine: the state shared by its sessions.

use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use datafusion::common::runtime::set_join_set_tracer;
use datafusion::execution::disk_manager::DiskManagerBuilder;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use daybook_auth::{Access, Identity};
use daybook_distance::Distances;

use daybook_shards::ShardClient;
use daybook_sink::{ConnectionKind, SinkControl};
use daybook_source::{SourceControl, SourceKind};
use daybook_sql_catalog::SqlCatalog;

use daybook_view::Views;
use tokio::sync::{Semaphore, watch};

use crate::Session;
use crate::backend::Backends;
use crate::owner_rights::OwnerRights;
use crate::query_memory::QueryMemory;
use crate::running_statement::InheritAccount;
use crate::spill_files::SpillFiles;

/// The engine's dependencies.
#[derive(Clone)]
pub struct SqlParts {
    pub shard: ShardClient,
    pub access: Access,
    pub views: Views,
    /// The service that runs sources, if any.
    pub sources: Option<Arc<dyn SourceControl>>,
    pub sinks: Option<Arc<dyn SinkControl>>,
    pub options: SqlOptions,
}

/// The configuration of the engine.
#[derive(Clone, Debug)]
pub struct SqlOptions {
    /// Memory that all queries together may use for sorting, grouping and joining.
    pub memory_bytes_max: usize,
    /// A user who is not an administrator may use this share of the memory that other users leave.
    pub user_share_percent: usize,
    /// The maximum size of the query text in one message.
    pub statement_bytes_max: usize,
    /// How long a statement waits for its token before it fails, unless the session says otherwise.
    pub wait_max: Duration,
    /// Threads that one query may use.
    pub query_threads: usize,
    /// The running statements and open cursors of one user who is not an administrator.
    pub statements_per_user_max: usize,
    /// The subscriptions of such a user. They do not count as statements.
    pub subscriptions_per_user_max: usize,
    /// The records in the temporary tables of such a user.
    pub temporary_bytes_per_user_max: usize,
    /// Where large transactions keep their records until they commit, and large queries their rows.
    pub temporary_directory: std::path::PathBuf,
    /// What `CREATE SOURCE … FROM` can name.
    pub source_kinds: Vec<SourceKind>,
    /// What `CREATE CONNECTION … TO` can name. A system can have one entry for sinks and one for sources.
    pub connection_kinds: Vec<ConnectionKind>,
    /// Whether only administrators may give the address of a sink.
    pub sinks_require_connection: bool,
    pub files: crate::FileOptions,
}

impl Default for SqlOptions {
    fn default() -> Self {
        Self {
            memory_bytes_max: 1 << 30,
            user_share_percent: 75,
            statement_bytes_max: 1 << 20,
            wait_max: Duration::from_secs(10),
            query_threads: std::thread::available_parallelism().map_or(1, usize::from).min(8),
            statements_per_user_max: 100,
            subscriptions_per_user_max: 500,
            temporary_bytes_per_user_max: 1 << 30,
            temporary_directory: std::env::temp_dir(),
            source_kinds: Vec::new(),
            connection_kinds: Vec::new(),
            sinks_require_connection: true,
            files: crate::FileOptions::default(),
        }
    }
}

/// The SQL engine. Cheap to clone.
#[derive(Clone)]
pub struct Sql {
    pub(crate) shared: Arc<EngineContext>,
}

/// State shared by all sessions.
pub(crate) struct EngineContext {
    pub shard: ShardClient,
    pub follows_bucket: bool,
    pub access: Access,
    pub views: Views,
    pub owner_rights: Arc<OwnerRights>,
    pub sources: Option<Arc<dyn SourceControl>>,
    pub sinks: Option<Arc<dyn SinkControl>>,
    pub options: SqlOptions,
    pub distances: OnceLock<Arc<dyn Distances>>,
    /// Its own memory pool is not used: see [`Self::runtime_of`].
    runtime: RuntimeEnv,
    memory: Arc<QueryMemory>,
    pub source_statuses: crate::captured_inputs::RecentStatuses,
    pub backends: Backends,
    pub members: crate::forward::Members,
    /// See [`Self::isolations`].
    pub isolations: OnceLock<watch::Receiver<()>>,
    pub subscription_restarts: Semaphore,

    pub checks: crate::checks::CheckCache,
    pub temporary_tables: Arc<crate::temporary::TemporaryTables>,
    pub commit_turns: Arc<crate::execute::pending::CommitTurns>,
    next_process: AtomicI32,
}

impl Sql {
    pub fn new(parts: SqlParts) -> Self {
        // It fails only if another engine of this process has set it.
        let _ = set_join_set_tracer(&InheritAccount);

        let SqlParts { shard, access, views, sources, sinks, options } = parts;
        let spill_files = Arc::new(SpillFiles::new(options.temporary_directory.clone()));
        let runtime = RuntimeEnvBuilder::new()
            .with_disk_manager_builder(DiskManagerBuilder::default().with_temp_file_factory(spill_files))
            .build()
            .expect("a runtime without caches can be made");
        let memory = QueryMemory::new(options.memory_bytes_max, options.user_share_percent);
        let shared = Arc::new_cyclic(|shared| EngineContext {
            follows_bucket: shard.follows_bucket(),
            shard,
            access,
            views,
            owner_rights: Arc::new(OwnerRights::new(shared.clone())),
            sources,
            sinks,
            options,
            runtime,
            memory,
            distances: OnceLock::new(),

            source_statuses: Default::default(),
            backends: Backends::default(),
            members: Default::default(),
            isolations: OnceLock::new(),
            subscription_restarts: Semaphore::new(crate::subscription::CONCURRENT_RESTARTS_MAX),

            checks: Default::default(),
            temporary_tables: Default::default(),
            commit_turns: Default::default(),
            next_process: AtomicI32::new(1),
        });

        let owner_rights = Arc::downgrade(&shared.owner_rights);
        shared.views.set_owner_check(owner_rights);
        let tables = Arc::clone(&shared.temporary_tables);
        shared.views.erase_in_sessions(move |erasures| tables.discard_erased(erasures));
        Self { shared }
    }

    /// Sets where the catalog gets the distances of readers. Until then, the tables of distances are empty.
    pub fn set_distances(&self, distances: Arc<dyn Distances>) {
        self.shared.distances.get_or_init(|| distances);
    }

    /// Sets how queries are forwarded to other members. Until then, a query fails if it needs a relation that only
    /// other members have.
    pub fn set_members(&self, connector: Arc<dyn crate::ConnectMember>) {
        self.shared.members.connector.get_or_init(|| connector);
    }

    pub fn access(&self) -> &Access {
        &self.shared.access
    }

    /// A session with the permissions of `identity`. `user` is only the value of `current_user`.
    pub fn session(&self, identity: Identity, user: &str, database: &str, application: &str) -> Session {
        let process = self.shared.next_process.fetch_add(1, Ordering::Relaxed);
        Session::new(Arc::clone(&self.shared), identity, user, database, application, process)
    }
}

impl std::fmt::Debug for Sql {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sql").field("options", &self.shared.options).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for EngineContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("options", &self.options).finish_non_exhaustive()
    }
}

impl EngineContext {
    /// The runtime whose queries reserve the memory of this user.
    pub fn runtime_of(&self, identity: &Identity) -> Arc<RuntimeEnv> {
        let user = (!identity.is_administrator()).then(|| identity.name());
        Arc::new(RuntimeEnv { memory_pool: self.memory.pool(user), ..self.runtime.clone() })
    }

    /// The definitions in the log, without the changes of any open transaction.
    pub fn definitions(&self) -> Arc<SqlCatalog> {
        self.views.definitions()
    }
}
