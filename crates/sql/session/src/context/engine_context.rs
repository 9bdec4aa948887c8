//! The state that all sessions of a node share: the handle of the log, the running views, the access rules, the
//! options, the memory for queries, and several caches. Each session has a reference to one [`EngineContext`], usually
//! called `shared`.
//!
//! `ShardClient` is that handle. A *member* is a node of the cluster, and is *isolated* while it has no leader.
//! `Backends` lists the open sessions. A *source* copies (*captures*) tables from another database, and a *sink* sends
//! rows to another system. An *outbox* is a table of that database whose rows become events instead of a table.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use datafusion::execution::disk_manager::DiskManagerBuilder;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use daybook_auth::{Access, Identity, Limit};
use daybook_connector_statements::sink::{SinkControl, SinkDefinition, SinkInput};
use daybook_connector_statements::source::{DatabaseSource, Lineage, SourceControl, SourceDefinition};
use daybook_distance::Distances;
use daybook_handle::ShardClient;
use daybook_query::{QueryMemory, SpillFiles, SqlError};
use daybook_sql_catalog::SqlCatalog;
use daybook_table::TableDefinition;
use daybook_text::{is_temporary, sqlstate};
use daybook_types::{RulesVersion, SendSync};
use daybook_view::Views;
use tokio::sync::{Semaphore, watch};

use crate::context::backend::Backends;
use crate::context::options::SqlOptions;
use crate::context::owner_cache::OwnerRights;
use crate::context::statement_statistics::StatementStatistics;

/// The subscriptions that are planned again at the same time. One changed policy can affect thousands.
pub(crate) const CONCURRENT_RESTARTS_MAX: usize = 4;

const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The most tables that one message names.
const NAMED_TABLES_MAX: usize = 5;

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

/// State shared by all sessions.
#[derive(SendSync)]
pub(crate) struct EngineContext {
    pub shard: ShardClient,
    /// Whether this node only follows the backups of another one in object storage, and so cannot write.
    pub follows_bucket: bool,
    pub role: crate::context::recent_role::RecentRole,
    pub access: Access,
    pub views: Views,
    pub owner_rights: Arc<OwnerRights>,
    pub sources: Option<Arc<dyn SourceControl>>,
    pub sinks: Option<Arc<dyn SinkControl>>,
    pub options: SqlOptions,
    /// Computes how far each reader of a topic is from its two ends. Like `erasures`, the node sets it after the start.
    pub distances: OnceLock<Arc<dyn Distances>>,
    pub erasures: OnceLock<Arc<dyn crate::context::erase_control::EraseControl>>,
    /// Its own memory pool is not used: see [`Self::runtime_of`].
    runtime: RuntimeEnv,
    memory: Arc<QueryMemory>,
    pub source_statuses: crate::context::captured_inputs::RecentStatuses,
    pub awaited_sources: crate::context::seen_changes::AwaitedSources,
    pub backends: Backends,
    pub statement_statistics: Arc<StatementStatistics>,
    pub members: crate::context::members::Members,
    /// See [`Self::isolations`].
    pub isolations: OnceLock<watch::Receiver<()>>,
    pub subscription_restarts: Semaphore,

    pub checks: crate::context::check_constraints::CheckCache,
    pub temporary_tables: Arc<crate::context::temporary::TemporaryTables>,
    /// Lets the commits that affect the same dependent views run one after another.
    pub commit_turns: Arc<crate::context::commit_turns::CommitTurns>,
    next_process: AtomicI32,
}

impl std::fmt::Debug for EngineContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("options", &self.options).finish_non_exhaustive()
    }
}

impl EngineContext {
    pub fn new(parts: SqlParts) -> Arc<Self> {
        let SqlParts { shard, access, views, sources, sinks, options } = parts;
        let spill_files = Arc::new(SpillFiles::new(options.temporary_directory.clone()));
        let runtime = RuntimeEnvBuilder::new()
            .with_disk_manager_builder(DiskManagerBuilder::default().with_temp_file_factory(spill_files))
            .build()
            .expect("a runtime without caches can be made");
        let memory = QueryMemory::new(options.memory_bytes_max, options.user_share_percent);
        let shared = Arc::new_cyclic(|shared| Self {
            follows_bucket: shard.follows_bucket(),
            role: Default::default(),
            statement_statistics: Arc::new(StatementStatistics::new(options.log_min_duration)),
            shard,
            access,
            views,
            owner_rights: Arc::new(OwnerRights { shared: shared.clone(), known: Default::default() }),
            sources,
            sinks,
            options,
            runtime,
            memory,
            distances: OnceLock::new(),
            erasures: OnceLock::new(),

            source_statuses: Default::default(),
            awaited_sources: Default::default(),
            backends: Backends::default(),
            members: Default::default(),
            isolations: OnceLock::new(),
            subscription_restarts: Semaphore::new(CONCURRENT_RESTARTS_MAX),

            checks: Default::default(),
            temporary_tables: Default::default(),
            commit_turns: Default::default(),
            next_process: AtomicI32::new(1),
        });

        let tables = Arc::clone(&shared.temporary_tables);
        daybook_view::erasure::erase_in_sessions(&shared.views, move |erasures| tables.discard_erased(erasures));
        shared
    }

    /// Returns the process id for a new session.
    pub fn next_process(&self) -> i32 {
        self.next_process.fetch_add(1, Ordering::Relaxed)
    }

    /// The runtime whose queries reserve the memory of this user.
    pub fn runtime_of(&self, identity: &Identity) -> Arc<RuntimeEnv> {
        let user = (!identity.is_administrator()).then(|| identity.name());
        // Operators must spill well before the user's limit, because spilling makes copies.
        let bytes_max = identity.limits().get(Limit::Memory).map_or(usize::MAX, |bytes| bytes / 2);
        Arc::new(RuntimeEnv { memory_pool: self.memory.limited_pool(user, bytes_max), ..self.runtime.clone() })
    }

    /// The definitions in the log, without the changes of any open transaction.
    pub fn definitions(&self) -> Arc<SqlCatalog> {
        self.views.definitions()
    }

    /// A receiver that is notified repeatedly while this member has no leader. One task checks that for all
    /// subscriptions.
    pub fn isolations(&self) -> watch::Receiver<()> {
        let isolations = self.isolations.get_or_init(|| {
            let (sender, receiver) = watch::channel(());
            let shard = self.shard.clone();
            tokio::spawn(async move {
                while tokio::time::timeout(ISOLATION_CHECK_INTERVAL, sender.closed()).await.is_err() {
                    if shard.is_replicated() && shard.is_isolated() {
                        sender.send_replace(());
                    }
                }
            });
            receiver
        });

        let mut isolations = isolations.clone();
        isolations.mark_unchanged();
        isolations
    }

    /// Fails if this member has lost its leader, so that a subscription would get no more changes.
    pub fn refuse_isolated(&self) -> Result<(), SqlError> {
        if !self.shard.is_isolated() {
            return Ok(());
        }
        Err(SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "this member has no leader and receives no changes")
            .with_hint("subscribe again on another member"))
    }

    /// The options of a source that reads a database, with what it has learned about renames there.
    pub(crate) fn database_source(&self, source: &SourceDefinition) -> Result<DatabaseSource, SqlError> {
        let database = DatabaseSource::of(source)?;
        Ok(database.with_lineage(Lineage::of_progress(&self.shard.source_progress(source.name.clone()))))
    }

    /// For a sink that sends all tables of a source. If that source copies tables of its database that have no SQL
    /// table here, returns a warning with their names and the remedy.
    pub(crate) fn omitted_tables(&self, sink: &SinkDefinition) -> Option<String> {
        let SinkInput::Source(name) = &sink.input else { return None };
        let status = self.sources.as_ref()?.status(name)?;
        let definitions = self.definitions();
        let source = DatabaseSource::of(definitions.get(name)?.source(&self.options.source_kinds).ok()?).ok()?;

        let mut tables = definitions.tables_of_sink(sink);
        tables.extend(definitions.excluded_tables(sink).cloned());
        let followed = BTreeSet::from_iter(tables.iter().filter_map(|table| Some(&table.captured()?.upstream)));

        let mut omitted = Vec::from_iter(status.tables.iter().map(|table| &table.name));
        omitted.retain(|name| {
            !followed.contains(name) && !source.is_outbox(name) && !sink.excludes(&name.schema, &name.table)
        });
        if omitted.is_empty() {
            return None;
        }

        let named = Vec::from_iter(omitted.iter().take(NAMED_TABLES_MAX).map(ToString::to_string)).join(", ");
        let more = if omitted.len() > NAMED_TABLES_MAX { " and others" } else { "" };
        Some(format!(
            "these captured tables have no table in Daybook, and are not sent: {named}{more}; if daybook.source_tables \
             shows one as stopped, correct the cause; otherwise use CREATE TABLE … FROM SOURCE, or exclude_tables"
        ))
    }
}

/// Fails if a new or changed table has an invalid constraint, or a column that some members could not read.
pub(crate) fn check_declaration(shared: &EngineContext, table: &TableDefinition) -> Result<(), SqlError> {
    let compared = table.columns.iter().find(|column| column.comparison.is_some() && !column.is_padded());
    if let Some(column) = compared.filter(|_| table.own_topic.is_some() && !is_temporary(&table.name))
        && shared.shard.rules() < RulesVersion::SAFE_DEFAULTS
    {
        let message = format!("column \"{}\" needs COMPARED AS, which members of release 0.3 cannot read", column.name);
        return Err(SqlError::unsupported(message).with_hint("run daybook cluster upgrade, or cast the column to text"));
    }
    shared.checks.of(table).map(drop)
}
