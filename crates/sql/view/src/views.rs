//! The views of a shard: starts defined views and stops dropped ones.

mod cached;
mod directories;
mod erasure;
mod follow;
mod leases;
mod location;
mod moves;
mod replace;
mod replay_table;
mod respelled_keys;
mod temporary;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Instant;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_account::{Account, Interruption, Owner};
use daybook_command::DefinitionId;
use daybook_dataflow::OperatorStatus;
use daybook_query::{CreateView, SqlError};
use daybook_shards::{Definitions, ShardClient};
use daybook_sql_catalog::{Binding, CatalogItem, CatalogReader, SqlCatalog, UNCOMMITTED};
use daybook_text::sqlstate;
use daybook_types::{Lsn, NodeId, RulesVersion};
use futures::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::directories::{remove_dir, remove_state};
pub use self::erasure::{ErasurePlan, ErasureRequest, FollowUps, StoredMatches, required_columns};
use self::follow::Planned;
pub(crate) use self::follow::REPLACED_KEPT;
pub use self::location::Location;
use crate::changelog::check_topic;
use crate::compiled::{Compiled, Shape};
use crate::definition::ViewDefinition;
use crate::dump::{DumpPages, dump, state_name};
use crate::error::ViewsError;
use crate::handle::ViewHandle;
use crate::links::Role;
use crate::log_chunks::LogChunks;
use crate::memory_budget::MemoryBudget;
use crate::options::ViewOptions;
use crate::owner_check::{OwnerCheck, OwnerCheckSlot, OwnerVerdict};
use crate::placement::Placement;
use crate::pool::{Job, Pool};
use crate::rejected::RejectedRecords;
use crate::removed_input::ViewOrigin;
use crate::runner::Runner;
use crate::shared::{SharedView, StatusDetails, Stop};
use crate::status::ViewState;
use crate::table::TableHandle;
use crate::wake_ups::WakeUps;

/// The directory of temporary views and of incomplete copies, emptied at startup.
pub(crate) const TEMPORARY: &str = "temporary";

/// The views of a shard. Clones are cheap.
#[derive(Clone)]
pub struct Views {
    inner: Arc<Inner>,
}

struct Inner {
    shard: ShardClient,
    node: NodeId,
    definitions: CatalogReader,
    log_chunks: LogChunks,
    owner_check: Arc<OwnerCheckSlot>,
    erase_in_sessions: Mutex<Option<erasure::EraseInSessions>>,
    /// The LSN that was applied at the start.
    started: Lsn,
    dir: PathBuf,
    options: ViewOptions,
    pool: Pool,
    wake_ups: Arc<WakeUps>,
    memory: Arc<MemoryBudget>,
    running: Mutex<Set>,
    /// Held while views are planned and started. It is locked before `running`.
    following: Mutex<()>,
    /// The relations of which this member has no state, and so needs no chunks.
    elsewhere: Arc<Mutex<BTreeSet<DefinitionId>>>,
    temporary: AtomicU64,
    /// By the name of the sink or of the view with a changelog, each with the last change of its definition.
    sink_follow_ups: Mutex<BTreeMap<String, (Lsn, FollowUps)>>,
    follower: Mutex<Option<tokio::task::JoinHandle<()>>>,
}

/// The running views and the definitions that they were started from.
#[derive(Default)]
struct Set {
    definitions: Option<Arc<SqlCatalog>>,
    placement: Arc<Placement>,
    views: BTreeMap<String, Running>,
    /// Views that were replaced a short time ago, and when.
    replaced: Vec<(Instant, Running)>,
    /// Views that are ending, and temporary ones.
    ending: Vec<Job>,
    /// Each with the LSN that was applied before it started.
    temporary: Vec<(Lsn, Weak<SharedView>)>,
    is_closed: bool,
}

struct Running {
    /// `None` if it is temporary or has no plan.
    planned: Option<Planned>,
    shared: Arc<SharedView>,
    /// For a relation that has moved away, the job that removes its state.
    job: Option<Job>,
    account: Option<Account>,
    dir: PathBuf,
}

/// Identifies the state that a view runs with.
struct StateStart {
    /// See [`Runner::version`].
    version: Lsn,
    /// The LSN at which the state was created.
    created: Lsn,
    /// Whether that happened while this process was running.
    is_new: bool,
    /// See [`ViewOrigin::moved_to`].
    moved_to: BTreeSet<String>,
    /// Whether it already has the name of an earlier state, whose readers expect the same input.
    is_successor: bool,
    /// The job that removes an earlier copy of the same state.
    removal: Option<Job>,
}

/// The result of [`Views::check`]: describes a view that can be maintained.
#[derive(Clone, Debug)]
pub struct Checked {
    pub schema: SchemaRef,
    /// The columns that identify a row, if known.
    pub key: Option<Vec<usize>>,
    /// The definitions that the query uses, directly or through plain views.
    pub uses: Vec<String>,
    /// The operators, starting with the output. Each is listed before its inputs.
    pub operators: Vec<OperatorStatus>,
    pub(crate) binding: Binding,
}

impl Checked {
    /// The text to store for the statement that was checked. `statement` includes the attributes of the view.
    pub fn text(&self, statement: &str) -> String {
        self.binding.text(statement)
    }
}

impl std::fmt::Debug for Views {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Views").field("dir", &self.inner.dir).finish_non_exhaustive()
    }
}

impl Views {
    /// Starts all defined views and watches for definition changes. State is stored in `dir`. On return, every defined
    /// view has a handle.
    pub async fn start(shard: ShardClient, dir: PathBuf, options: ViewOptions) -> Result<Self, ViewsError> {
        let memory = MemoryBudget::new(options.memory_bytes_max);
        let definitions = CatalogReader::new(shard.clone());
        let inner = Arc::new(Inner {
            pool: Pool::start().map_err(ViewsError::Thread)?,
            wake_ups: WakeUps::start(shard.clone(), Arc::clone(&memory)).map_err(ViewsError::Thread)?,
            memory,
            node: shard.node(),
            started: shard.applied(),
            log_chunks: LogChunks::new(options.column_cache.clone(), definitions.clone(), shard.clone()),
            definitions,
            owner_check: Arc::default(),
            erase_in_sessions: Mutex::default(),
            shard,
            dir,
            options,
            running: Mutex::default(),
            following: Mutex::default(),
            elsewhere: Arc::default(),
            temporary: AtomicU64::new(0),
            sink_follow_ups: Mutex::default(),
            follower: Mutex::new(None),
        });
        let starting = Arc::clone(&inner);
        let started = tokio::task::spawn_blocking(move || {
            starting.prepare_dir()?;
            starting.follow_definitions();
            starting.start_column_cache();
            starting.remove_orphaned_state()
        });
        started.await.expect("starting views does not panic, and is not cancelled")?;
        let definitions = Box::pin(follow(Arc::downgrade(&inner), inner.shard.watch_definitions()));
        let weak = Arc::downgrade(&inner);
        let views = move || weak.upgrade().map(|inner| Self { inner });
        let watermarks = Box::pin(crate::watermarks::advance_under_leases(views, inner.options.clone()));
        let erasures = Box::pin(erasure::follow_erasures(Arc::downgrade(&inner), inner.shard.clone()));
        let tombstones = Box::pin(respelled_keys::keep_tombstones(Arc::downgrade(&inner)));
        let chunks = Box::pin(inner.log_chunks.clone().maintain(inner.options.clone()));
        let moves = Box::pin(moves::follow_placement(Arc::downgrade(&inner)));
        let periodic = select(watermarks, select(tombstones, select(chunks, moves)));
        let follower = tokio::spawn(async { drop(select(definitions, select(periodic, erasures)).await) });
        *inner.follower.lock() = Some(follower);
        Ok(Self { inner })
    }

    /// The catalog after the last applied entry. Everything in the SQL process reads the definitions from here.
    pub fn definitions(&self) -> Arc<SqlCatalog> {
        self.inner.definitions.current()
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

    /// Whether a stored definition can have attributes, such as a scope. Members of release 0.1 would ignore them, so
    /// until those are upgraded, a statement is stored as it is shown, and nothing can be renamed.
    pub fn stores_attributes(&self) -> bool {
        self.inner.shard.rules() >= RulesVersion::CLUSTER_OPERATIONS
    }

    /// Plans a view without running it. The error names any part that cannot be maintained and gives its position in
    /// the SELECT.
    pub fn check(&self, create: &CreateView) -> Result<Checked, SqlError> {
        self.check_with(create, self.definitions())
    }

    /// Like [`Self::check`], over definitions that need not be in the log yet.
    pub fn check_with(&self, create: &CreateView, definitions: Arc<SqlCatalog>) -> Result<Checked, SqlError> {
        let (compiled, binding) = self.planner(Arc::clone(&definitions)).bind(&create.select, create.time_zone())?;
        let binding = Binding { recursion_limit: create.options.get("recursion_limit").cloned(), ..binding };
        let compiled = compiled.with_recursion_limit(&binding)?;
        let shape = compiled.shape()?;
        self.check_options(create, &shape, &definitions)?;

        let Shape { schema, key, operators, .. } = shape;
        Ok(Checked { schema, key, uses: compiled.uses, operators, binding })
    }

    pub(crate) fn check_options(
        &self,
        create: &CreateView,
        shape: &Shape,
        definitions: &SqlCatalog,
    ) -> Result<(), SqlError> {
        let view = ViewDefinition::of(create, self.inner.options.retain)?;
        if create.options.contains_key(daybook_sql_catalog::MEMBERS_OPTION) && !self.stores_attributes() {
            let message = daybook_command::DefinitionRefusal::NeedsUpgrade.to_string();
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        if let Some(name) = view.key.iter().flatten().find(|name| shape.schema.index_of(name).is_err()) {
            return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, format!("key: the view has no column \"{name}\"")));
        }

        let catalog = self.inner.shard.catalog();
        let mut topics = Vec::new();
        for input in &shape.all_inputs {
            // The entry that creates the table also creates its topic.
            if let daybook_relation::Relation::Table { definition, .. } = &**input
                && definition.own_topic.is_some()
                && definition.created == UNCOMMITTED
                && view.topic.as_ref().is_none_or(|(topic, _)| *topic != definition.topic)
            {
                continue;
            }

            topics.extend(
                input
                    .topics(&catalog)
                    .map_err(|error| SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string()))?,
            );
        }
        if let Some((topic, _)) = &view.topic {
            check_topic(topic, &create.name, &topics, (&catalog, definitions))?;
        }
        Ok(())
    }

    /// The view that has the state of a definition which is not in the log yet. `None` if that state is new.
    pub fn view_of(&self, definition: &CatalogItem) -> Option<ViewHandle> {
        let state = &definition.binding().and_then(|_| Binding::of(definition).origin)?.state;
        let set = self.inner.running.lock();
        let running = set.views.values().find(|running| running.dir.ends_with(state))?;
        Some(ViewHandle { shared: Arc::clone(&running.shared) })
    }

    /// The materialized view with this name, if there is one. Waits for planning only if the view or one of its inputs
    /// has changed.
    pub fn view(&self, name: &str) -> Option<ViewHandle> {
        if !self.inner.is_current(name) {
            self.inner.follow_definitions();
        }
        let running = self.inner.running.lock();
        let view = running.views.get(name).filter(|running| !running.shared.is_table)?;
        Some(ViewHandle { shared: Arc::clone(&view.shared) })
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
        let has_same_rows = running.planned.as_ref()?.table()?.decodes_like(definition);
        let rows = ViewHandle { shared: Arc::clone(&running.shared) };
        Some(TableHandle { rows, has_same_rows, topic: definition.topic.as_str().into() })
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
        kept.map(|running| ViewHandle { shared: Arc::clone(&running.shared) }).collect()
    }

    /// The stored state of all views, or of the one with the directory name `only`, for [`crate::import_dump`]. It is
    /// not ahead of the LSN that is applied on return.
    pub async fn dump(&self, only: Option<&str>) -> Result<DumpPages, String> {
        if only.is_none() {
            self.refuse_incomplete_dump()?;
        }
        let is_wanted = |running: &&Running| {
            !running.shared.is_elsewhere() && only.is_none_or(|name| name == state_name(&running.dir))
        };
        let begin = |running: &Running| dump(ViewHandle { shared: Arc::clone(&running.shared) }, running.dir.clone());
        let dumps: Vec<_> = self.inner.running.lock().views.values().filter(is_wanted).map(begin).collect();
        if self.inner.running.lock().is_closed {
            return Err("the server is stopping".to_owned());
        }
        Ok(Box::new(futures::future::try_join_all(dumps).await?.into_iter().flatten()))
    }

    /// It does not wait for planning, so the state can be that of an earlier definition with this name.
    pub(crate) fn running_state(&self, name: &str) -> Option<Arc<SharedView>> {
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

    /// Checkpoints and stops all views.
    pub async fn close(self) {
        self.end(Stop::Close).await;
    }

    /// Stops all views as in a power failure, losing progress since the last checkpoint. For tests.
    pub async fn abandon(self) {
        self.end(Stop::Abandon).await;
    }

    async fn end(self, stop: Stop) {
        if let Some(follower) = self.inner.follower.lock().take() {
            follower.abort();
        }
        let inner = Arc::clone(&self.inner);
        let ended = tokio::task::spawn_blocking(move || {
            inner.options.column_cache.stop_work();
            let mut set = inner.running.lock();
            set.is_closed = true;
            let replaced = std::mem::take(&mut set.replaced);
            set.ending.extend(replaced.into_iter().map(|(_, old)| inner.end(old)));

            let views = std::mem::take(&mut set.views);
            let ending = std::mem::take(&mut set.ending);
            let temporary = std::mem::take(&mut set.temporary);
            drop(set);
            for shared in temporary.iter().filter_map(|(_, shared)| shared.upgrade()) {
                shared.stop.send_replace(Stop::Drop);
            }
            for running in views.values() {
                running.shared.stop.send_replace(stop);
            }
            views.into_values().filter_map(|running| running.job).chain(ending).for_each(Job::join);
        });
        let _ = ended.await;
    }
}

/// Starts and stops views when the definitions change.
async fn follow(inner: Weak<Inner>, mut definitions: watch::Receiver<Arc<Definitions>>) {
    while let Some(inner) = inner.upgrade() {
        let following = Arc::clone(&inner);
        let mut meanwhile = definitions.clone();
        let mut followed = tokio::task::spawn_blocking(move || {
            following.follow_definitions();
            following.options.column_cache.remove_dropped();
        });
        let followed = loop {
            match select(&mut followed, std::pin::pin!(meanwhile.changed())).await {
                Either::Left((followed, _)) => break followed,
                Either::Right((Ok(()), _)) => inner.continue_unchanged(),
                Either::Right((Err(_), _)) => return,
            }
        };
        drop(inner);

        if followed.is_err() || matches!(tokio::time::timeout(REPLACED_KEPT, definitions.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

impl Drop for Inner {
    /// Does not wait for the views. State that is not stored in time is recomputed.
    fn drop(&mut self) {
        let set = self.running.get_mut();
        for running in set.views.values().chain(set.replaced.iter().map(|(_, old)| old)) {
            running.shared.stop.send_replace(Stop::Close);
        }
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

    /// A view that is not run. Its state stays on disk.
    fn stalled(&self, definition: &CatalogItem, dir: PathBuf, reason: String) -> Running {
        let name = &definition.name;
        tracing::error!(view = %name, %reason, "view stalled");
        let view = ViewDefinition {
            name: name.to_owned(),
            is_table: definition.is_stored_table(),
            retain: self.options.retain,
            ..Default::default()
        };
        let shared = self.shared(&view, Arc::new(Schema::empty()), None);
        shared.set_state(ViewState::Stalled { reason });
        Running { planned: None, shared, job: None, account: None, dir }
    }

    fn shared(&self, view: &ViewDefinition, schema: SchemaRef, key: Option<Vec<usize>>) -> Arc<SharedView> {
        let interest = self.wake_ups.register();
        Arc::new(SharedView {
            name: Mutex::new(view.name.clone()),
            schema,
            key,
            is_table: view.is_table,
            topic: view.topic.as_ref().map(|(topic, _)| topic.clone()),
            kept: parking_lot::RwLock::new(None),
            rejected: Mutex::new(RejectedRecords::new(self.options.rejected_max)),
            about: Mutex::new(StatusDetails::default()),
            state: Mutex::new(ViewState::Opening),
            presence: Mutex::default(),
            is_scanned: false.into(),
            lsn: interest.reached.clone(),
            stop: watch::Sender::new(Stop::Not),
            interest,
            stops: Mutex::default(),
            hold: Arc::default(),
            holders: Mutex::default(),
            router: Default::default(),
            wants_checkpoint: false.into(),
            wants_rebuild: false.into(),
            copies: 0.into(),
            links: Mutex::default(),
            earlier: Mutex::default(),
            changelog: Mutex::default(),
            has_erased_rows: false.into(),
            free_of_erased_up_to: Mutex::default(),
            failures: Mutex::default(),
            checkpoints: watch::Sender::new(0),
            definitions: self.definitions.clone(),
            owner_check: Arc::clone(&self.owner_check),
            shard: self.shard.clone(),
            clock: Arc::clone(&self.options.clock),
        })
    }

    fn run(
        &self,
        StateStart { version, created, is_new, moved_to, is_successor, removal }: StateStart,
        definition: ViewDefinition,
        compiled: Compiled,
        shared: Arc<SharedView>,
        dir: PathBuf,
        owner: Owner,
    ) -> Running {
        // A temporary view exists only on this member.
        let other_members = self.options.other_members.clone().filter(|_| version != Lsn(0));
        let runner = Runner {
            shared: Arc::clone(&shared),
            origin: ViewOrigin { topics: compiled.topics(), lsn: created, moved_to },
            compiled,
            definition,
            version,
            is_new: is_new && !is_successor,
            // The statement that created the state has checked its input.
            complete_at: Mutex::new(is_new.then_some(created)),
            shard: self.shard.clone(),
            log_chunks: self.log_chunks.clone(),
            dir: dir.clone(),
            options: ViewOptions { other_members, ..self.options.clone() },
            memory: self.memory.share(),
            wake_ups: Arc::clone(&self.wake_ups),
            readable_from: Mutex::new(Lsn(0)),
        };

        let account = Account::open(owner);
        let temporary_dir = (version == Lsn(0)).then(|| dir.clone());
        let job = self.pool.spawn(account.clone(), async move {
            removal.into_iter().for_each(Job::join);
            runner.run().await;
            temporary_dir.inspect(|dir| remove_dir(dir));
        });
        Running { planned: None, shared, job: Some(job), account: Some(account), dir }
    }

    /// Stops a view that was dropped or has moved away. The returned job removes its state.
    fn end(&self, Running { shared, job, account, dir, .. }: Running) -> Job {
        shared.stop.send_replace(Stop::Drop);
        shared.set_state(ViewState::Dropped);
        shared.hold.release();
        account.inspect(|account| account.interrupt(Interruption::Ended));

        self.pool.spawn(Account::open(Owner::TemporaryView { subscription: None }), async move {
            job.into_iter().for_each(Job::join);
            *shared.kept.write() = None;
            remove_state(&dir);
        })
    }
}
