//! `Views`, the entry point of this crate: all materialized views and tables with a key that run on this member.
//!
//! It owns their pool of threads, their memory budget and their directories. Callers get a handle to one relation by
//! its name or its definition. If that definition has just changed, the lookup first waits until the relation runs with
//! it, so a statement always finds what an earlier one has created.
//!
//! This file has the shared data and those lookups. Only `lifecycle.rs`, `replace.rs` and `temporary.rs` in `views/` add
//! methods, and only that folder can take its locks. The other files there change the set: `follow.rs` reacts to changed
//! definitions.
//!
//! For example, a session queries `totals` right after creating it. `view("totals")` waits until the view is started,
//! finds its `Running` in the `Set`, and returns a `ViewHandle`. That wraps the `StoredRelation`, in which the job of the
//! view publishes its rows. The view's stored data (its *state*) is in a directory whose name a rename does not change.

mod cached;
mod directories;
mod follow;
mod jobs;
mod lifecycle;
mod moves;
mod presence;
mod replace;
mod switches;
mod temporary;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use daybook_account::Account;
use daybook_command::DefinitionId;
use daybook_handle::{LocationReport, ShardClient, WatermarkId};
use daybook_sql_catalog::{Binding, CatalogItem, CatalogReader, SqlCatalog};
use daybook_table::Relation;
use daybook_table::column_cache::ColumnCache;
use daybook_types::{Lsn, NodeId, SendSync};
use daybook_world::{Job, Pool};
use parking_lot::Mutex;

use self::follow::Planned;
use crate::read::handle::ViewHandle;
use crate::read::state_transfer::{DumpPages, dump};
use crate::read::table_handle::TableHandle;
use crate::relation::StoredRelation;
use crate::relation::links::Role;
use crate::resources::log_chunks::LogChunks;
use crate::resources::memory_budget::MemoryBudget;
use crate::resources::storage_ledger::StorageLedger;
use crate::resources::wake_ups::WakeUps;
use crate::set::check::Checker;
use crate::set::erasure::ErasureWork;
use crate::set::placement::Placement;
use crate::set::placement::location::Locator;
use crate::set::sink_input::SinkPlanner;
use crate::set::watermarks::SlowestPartition;
use crate::state::table::has_same_columns;
use crate::store::state_dir::{TEMPORARY, state_name};
use crate::switch::Switches;
use crate::types::options::ViewOptions;
use crate::types::owner_check::{OwnerCheck, OwnerCheckSlot, OwnerVerdict};

/// How often a dump begins while migrations change its relations. Each attempt waits a few seconds for them.
const DUMP_ATTEMPTS_MAX: usize = 4;

/// The views of a shard. Clones are cheap.
#[derive(Clone, SendSync)]
pub struct Views {
    inner: Arc<Inner>,
    /// See [`Self::with_draft`].
    draft: Option<Arc<SqlCatalog>>,
}

struct Inner {
    shard: ShardClient,
    node: NodeId,
    definitions: CatalogReader,
    /// Finds the cached columnar copies (*chunks*) of topics.
    log_chunks: LogChunks,
    version_indexes: crate::resources::version_indexes::VersionIndexes,
    switches: Arc<Switches>,
    owner_check: Arc<OwnerCheckSlot>,
    erasure_work: ErasureWork,
    /// The LSN that was applied at the start.
    started: Lsn,
    dir: PathBuf,
    options: ViewOptions,
    pool: Pool,
    wake_ups: Arc<WakeUps>,
    memory: Arc<MemoryBudget>,
    storage: Arc<StorageLedger>,
    running: Mutex<Set>,
    /// Held while views are planned and started. It is locked before `running`.
    following: Mutex<()>,
    /// The relations of which this member has no state, and so needs no chunks.
    elsewhere: Arc<Mutex<BTreeSet<DefinitionId>>>,
    temporary: AtomicU64,
    /// For the watermarks that this member advances.
    slowest_partitions: Mutex<BTreeMap<WatermarkId, SlowestPartition>>,
    follower: Mutex<Option<tokio::task::JoinHandle<()>>>,
}

/// The running views and the definitions that they were started from.
#[derive(Default)]
struct Set {
    definitions: Option<Arc<SqlCatalog>>,
    /// Which members should keep each relation.
    placement: Arc<Placement>,
    views: BTreeMap<String, Running>,
    /// Views that were replaced a short time ago, and when.
    replaced: Vec<(Instant, Running)>,
    /// Views that are ending, and temporary ones.
    ending: Vec<Job>,
    /// The views that belong to one subscription, each with the LSN that was applied before it started.
    temporary: Vec<(Lsn, Weak<StoredRelation>)>,
    is_closed: bool,
}

struct Running {
    /// `None` if it is temporary or has no plan.
    planned: Option<Planned>,
    shared: Arc<StoredRelation>,
    /// The job that maintains the relation. For one that has moved away, the job that removes its state.
    job: Option<Job>,
    account: Option<Account>,
    dir: PathBuf,
}

/// One entry of [`Views::listing`].
pub(crate) struct Listed {
    pub shared: Arc<StoredRelation>,
    pub dir: PathBuf,
    /// The topics and tables that it reads. `None` if it has no plan.
    pub inputs: Option<Vec<Arc<Relation>>>,
}

/// Identifies the state that a view runs with.
struct StateStart {
    is_temporary: bool,
    /// The LSN at which the state was created.
    created: Lsn,
    /// Whether that happened while this process was running.
    is_new: bool,
    /// See `ViewOrigin::moved_to`.
    moved_to: BTreeSet<String>,
    /// Whether it already has the name of an earlier state, whose readers expect the same input.
    is_successor: bool,
    /// The job that has last used the directory: the previous run, or the removal of its state. Each job waits for its
    /// predecessor, even if it is stopped meanwhile, so a directory never has two writers.
    earlier_job: Option<Job>,
}

impl std::fmt::Debug for Views {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Views").field("dir", &self.inner.dir).finish_non_exhaustive()
    }
}

impl Views {
    /// The catalog after the last applied entry. Everything in the SQL process reads the definitions from here.
    pub fn definitions(&self) -> Arc<SqlCatalog> {
        self.draft.clone().unwrap_or_else(|| self.inner.definitions.current())
    }

    /// A handle that plans sinks over the `definitions` of an open transaction. Use it for nothing else.
    #[must_use]
    pub fn with_draft(&self, definitions: Arc<SqlCatalog>) -> Self {
        Self { inner: Arc::clone(&self.inner), draft: Some(definitions) }
    }

    pub(crate) fn shows_draft(&self) -> bool {
        self.draft.is_some()
    }

    /// The partition that holds a watermark back. Only the member that advances the watermark knows it.
    pub fn slowest_partition(&self, watermark: WatermarkId) -> Option<SlowestPartition> {
        self.inner.slowest_partitions.lock().get(&watermark).copied()
    }

    pub(crate) fn set_slowest_partitions(&self, slowest: BTreeMap<WatermarkId, SlowestPartition>) {
        *self.inner.slowest_partitions.lock() = slowest;
    }

    /// Registers the check of the owners' rights. Until this is called, changelogs and sinks wait if any definition has
    /// an owner.
    pub fn set_owner_check(&self, check: Weak<dyn OwnerCheck>) {
        self.inner.owner_check.set(check);
    }

    /// Whether the owner of a definition may still run it. See [`OwnerCheck::verdict`].
    pub fn owner_verdict(&self, definition: DefinitionId) -> OwnerVerdict {
        self.inner.owner_check.verdict(definition, &self.inner.shard)
    }

    /// The view that has the state of a definition which is not in the log yet. `None` if that state is new.
    pub fn view_of(&self, definition: &CatalogItem) -> Option<ViewHandle> {
        let state = &definition.binding().and_then(|_| Binding::of(definition).origin)?.state;
        let set = self.inner.running.lock();
        let running = set.views.values().find(|running| running.dir.ends_with(state))?;
        Some(ViewHandle::new(Arc::clone(&running.shared)))
    }

    /// The materialized view with this name, if there is one. Waits for planning only if the view or one of its inputs
    /// has changed.
    pub fn view(&self, name: &str) -> Option<ViewHandle> {
        if !self.inner.is_current(name) {
            self.inner.follow_definitions();
        }
        let running = self.inner.running.lock();
        let view = running.views.get(name).filter(|running| !running.shared.is_table)?;
        Some(ViewHandle::new(Arc::clone(&view.shared)))
    }

    /// The stored rows of a table with keys. `None` if they are not maintained, or if the table is not in the log yet.
    /// `table` can be a version that an open transaction has altered.
    pub fn table(&self, table: &CatalogItem) -> Option<TableHandle> {
        let definition = table.table().ok().filter(|_| table.is_stored_table())?;
        let name = self.definitions().by_id(table.id)?.name.clone();
        if !self.inner.is_current(&name) {
            self.inner.follow_definitions();
        }

        let set = self.inner.running.lock();
        let running = set.views.get(&name).filter(|running| running.shared.links().id == Some(table.id))?;
        let has_same_rows = has_same_columns(running.planned.as_ref()?.table()?, definition);
        let rows = ViewHandle::new(Arc::clone(&running.shared));
        drop(set);
        let history = has_same_rows.then(|| self.inner.version_indexes.of(table)).flatten();
        Some(TableHandle { rows, has_same_rows, history, topic: definition.topic.as_str().into() })
    }

    /// Waits until all tables and views run with the current definitions.
    pub(crate) fn follow_definitions(&self) {
        self.inner.follow_definitions();
    }

    /// The materialized views that this member keeps, ordered by name. Replacements that are being built are omitted.
    pub fn all(&self) -> Vec<ViewHandle> {
        self.with_tables().into_iter().filter(|view| !view.shared.is_table).collect()
    }

    /// Like [`Self::all`], and the tables with keys too.
    pub fn with_tables(&self) -> Vec<ViewHandle> {
        self.inner.follow_definitions();
        let running = self.inner.running.lock();
        let named = running.views.values().filter(|running| !matches!(running.shared.links().role, Role::Unnamed));
        let kept = named.filter(|running| !running.shared.is_elsewhere());
        kept.map(|running| ViewHandle::new(Arc::clone(&running.shared))).collect()
    }

    /// The stored state of all views, or of the one with the directory name `only`, for [`crate::import_dump`]. It is
    /// not ahead of the LSN that is applied on return.
    pub async fn dump(&self, only: Option<&str>) -> Result<DumpPages, String> {
        if only.is_none() {
            self.locator().refuse_incomplete_dump()?;
        }
        let is_wanted = |running: &&Running| {
            !running.shared.is_elsewhere() && only.is_none_or(|name| name == state_name(&running.dir))
        };
        let state_of = |running: &Running| (ViewHandle::new(Arc::clone(&running.shared)), running.dir.clone());

        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut states: Vec<_> = self.inner.running.lock().views.values().filter(is_wanted).map(state_of).collect();
            // In the order of the sections of their entries.
            states.sort_by(|(_, one), (_, other)| one.cmp(other));
            if self.inner.running.lock().is_closed {
                return Err("the server is stopping".to_owned());
            }
            let dumps = Vec::from_iter(states.iter().cloned().map(|(view, dir)| dump(view, dir)));
            let dumps = futures::future::try_join_all(dumps).await;

            // A migration closes the run of a table, and the next run can need time to write the rows again.
            let is_closed = states.iter().any(|(view, _)| view.is_stopping());
            let is_opening = states.iter().any(|(view, _)| view.is_table() && view.shared.states.read().is_none());
            let may_succeed_later = is_closed || dumps.is_err() && is_opening;
            if !may_succeed_later || attempts == DUMP_ATTEMPTS_MAX {
                return Ok(Box::new(dumps?.into_iter().flatten()));
            }
        }
    }

    /// It does not wait for planning, so the state can be that of an earlier definition with this name.
    pub(crate) fn running_state(&self, name: &str) -> Option<Arc<StoredRelation>> {
        self.inner.running.lock().views.get(name).map(|running| Arc::clone(&running.shared))
    }

    pub(crate) fn runs_views(&self) -> bool {
        self.inner.options.runs_views
    }

    pub(crate) fn shard(&self) -> &ShardClient {
        &self.inner.shard
    }

    pub(crate) fn suspension(&self, id: u64) -> Option<String> {
        self.inner.suspension(id)
    }

    /// The handle from which the status of a stored table is read. Unlike [`Self::table`], it also returns one that is
    /// not run.
    pub fn table_rows(&self, table: &CatalogItem) -> Option<ViewHandle> {
        self.table(table).map(|table| table.rows).or_else(|| {
            let shared = self.running_state(&table.name).filter(|shared| shared.links().id == Some(table.id))?;
            Some(ViewHandle::new(shared))
        })
    }

    /// All tables and views, by the names of their directories. It includes the new versions of views that are still
    /// being built, and the old versions that were replaced.
    pub fn by_directory(&self) -> BTreeMap<String, ViewHandle> {
        let set = self.inner.running.lock();
        let all = set.replaced.iter().map(|(_, running)| running).chain(set.views.values());
        all.map(|running| (state_name(&running.dir), ViewHandle::new(Arc::clone(&running.shared)))).collect()
    }

    /// The cache that has the chunks of all relations.
    pub fn column_cache(&self) -> &ColumnCache {
        &self.inner.options.column_cache
    }

    /// Finds the cached chunks of events, and of tables that only grow.
    pub fn log_chunks(&self) -> &LogChunks {
        &self.inner.log_chunks
    }

    /// Whether this member has yet to keep a replaced state for its readers. Waits for planning.
    pub fn is_switching(&self) -> bool {
        self.inner.follow_definitions();
        self.inner.switches.is_keeping(None)
    }

    /// The placement of the current definitions. Waits until they are planned.
    pub fn placement(&self) -> Arc<Placement> {
        self.inner.follow_definitions();
        Arc::clone(&self.inner.running.lock().placement)
    }

    /// An open transaction can have given `item` another name.
    pub(crate) fn own_state(&self, item: &CatalogItem) -> Option<Arc<StoredRelation>> {
        let definitions = self.definitions();
        let name = &definitions.by_id(item.id).filter(|_| item.is_stored_relation())?.name;
        if !self.inner.is_current(name) {
            self.follow_definitions();
        }
        self.running_state(name)
    }

    /// The relations as of one version of the definitions. It does not wait for planning. `None` if the views are closed.
    pub(crate) fn listing(&self) -> Option<(Arc<SqlCatalog>, BTreeMap<String, Listed>)> {
        let set = self.inner.running.lock();
        let definitions = set.definitions.clone().filter(|_| !set.is_closed)?;
        let listed = |running: &Running| Listed {
            shared: Arc::clone(&running.shared),
            dir: running.dir.clone(),
            inputs: running.planned.as_ref().map(|planned| [&planned.inputs[..], &planned.stored_tables].concat()),
        };
        Some((definitions, set.views.iter().map(|(name, running)| (name.clone(), listed(running))).collect()))
    }

    /// All relations with a definition. It does not wait for planning.
    pub(crate) fn running_states(&self) -> Vec<Arc<StoredRelation>> {
        self.inner.running.lock().views.values().map(|running| Arc::clone(&running.shared)).collect()
    }

    /// The views that belong to one subscription, each with the LSN that was applied before it started.
    pub(crate) fn temporary_views(&self) -> Vec<(Lsn, Weak<StoredRelation>)> {
        self.inner.running.lock().temporary.clone()
    }

    /// Removes the views that were replaced at least `readable_for` ago.
    pub(crate) fn remove_replaced(&self, readable_for: Duration) {
        self.inner.remove_replaced(&mut self.inner.running.lock(), readable_for);
    }

    /// Removes the switches that no reader needs. Returns the lines for the report of an erasure about the others.
    pub(crate) fn remove_passed_switches(&self) -> Vec<LocationReport> {
        self.inner.remove_passed_switches()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.inner.running.lock().is_closed
    }

    pub(crate) fn options(&self) -> &ViewOptions {
        &self.inner.options
    }

    /// The directory of all states.
    pub(crate) fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// A new number, and a directory with that name, which the next start removes.
    pub(crate) fn next_temporary(&self) -> (u64, PathBuf) {
        let number = self.inner.temporary.fetch_add(1, Ordering::Relaxed);
        (number, self.inner.dir.join(TEMPORARY).join(number.to_string()))
    }

    pub(crate) fn erasure_work(&self) -> &ErasureWork {
        &self.inner.erasure_work
    }

    /// Checks the statements that create views.
    pub fn checker(&self) -> Checker<'_> {
        Checker { views: self }
    }

    /// Plans what sinks read.
    pub fn sink_planner(&self) -> SinkPlanner<'_> {
        SinkPlanner { views: self }
    }

    /// Finds the members that have a relation, or may run a sink.
    pub fn locator(&self) -> Locator<'_> {
        Locator { views: self }
    }
}

impl Inner {
    fn suspension(&self, id: u64) -> Option<String> {
        if !self.options.runs_views {
            return Some(
                "it is suspended, because node.run_views is false; restart without --without-views".to_owned(),
            );
        }
        let cause = self.options.suspended.get(&id)?;
        Some(format!(
            "it is suspended, because it ended the SQL process twice ({cause}); the server's log has the details. Drop \
             the view, or restart the server to try again, for example with a higher sql.process_memory_bytes_max"
        ))
    }
}
