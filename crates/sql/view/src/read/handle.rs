//! `ViewHandle`, through which sessions, sinks and system tables read one materialized view or table with a key.
//!
//! A background job maintains each such relation, so it can be behind the log, still be in its first build, or have
//! been stopped by an error. A reader needs the rows of exactly one LSN, or else an error that says why it cannot have
//! them.
//!
//! For example, a client has written at LSN 120, and then queries the view `totals`, which is at LSN 110. The session
//! calls `wait` for LSN 120, which wakes the job. `scan` or `lookup` then returns the rows as of LSN 120, even if the
//! view has advanced further meanwhile. The read fails if the view could not compute rows that this reader needs
//! (`needed`), for example because of a division by zero.
//!
//! The other methods report the state, size and lag of the relation for monitoring and for planning. All read the
//! `StoredRelation`, in which the job publishes its `State` and its `status`. Methods for further subjects are in their
//! own files, such as `subscription.rs` and `read/index_range.rs`.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_sql_catalog::{IndexPart, SqlCatalog};
use daybook_table::column_cache::SearchIndex;
use daybook_types::{Lsn, Offset, TopicId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::read::inputs::read_offsets;
use crate::read::needed_rows::NeededRows;
use crate::read::snapshot::{Snapshot, SnapshotRows};
use crate::relation::changelog::ChangelogProgress;
use crate::relation::links::Role;
use crate::relation::{Stop, StoredRelation};
use crate::state::State;
use crate::state::failing_rows::{FailingRow, LISTED_MAX};
use crate::state::index::{IndexKey, LOOKUP_BYTES_MAX, PlannedIndex};
use crate::state::sink_outbox::Outbox;
use crate::types::error::SnapshotError;
use crate::types::invalid_and_late_records::{RejectedRecord, RejectedSummary};
use crate::types::owner_check::OwnerVerdict;
use crate::types::status::{ViewState, ViewStatus};

/// Reads one view. Clones are cheap.
#[derive(Clone)]
pub struct ViewHandle {
    pub(crate) shared: Arc<StoredRelation>,
    pub(crate) needed: NeededRows,
}

/// A view without a definition. It is built from the log, maintained while this value lives, and removed on drop.
pub struct TemporaryView {
    pub(crate) handle: ViewHandle,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct IndexStatus {
    /// The share of the rows that it serves.
    pub coverage: f64,
    /// The size of a search index.
    pub cache_bytes: Option<u64>,
}

impl ViewHandle {
    pub(crate) fn new(shared: Arc<StoredRelation>) -> Self {
        Self { shared, needed: NeededRows::default() }
    }

    /// The current name. It changes when the view is renamed.
    pub fn name(&self) -> String {
        self.shared.name()
    }

    /// The same as [`crate::Views::definitions`].
    pub fn definitions(&self) -> Arc<SqlCatalog> {
        self.shared.definitions.current()
    }

    /// Whether these are the stored rows of a table with keys.
    pub fn is_table(&self) -> bool {
        self.shared.is_table
    }

    /// Whether both handles read the same running view. False for an earlier or later view with the same name.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// The columns of the view. A view that is stalled because its query can no longer be planned has none.
    pub fn schema(&self) -> SchemaRef {
        Arc::clone(&self.shared.schema)
    }

    /// The columns that identify a row, if known. Empty: there is one row at most.
    pub fn key(&self) -> Option<Vec<usize>> {
        self.shared.key.clone()
    }

    /// Watches the latest readable LSN. Receivers also wake when the view stalls. An idle view advances once for this
    /// call, and then once a second.
    pub fn lsn(&self) -> watch::Receiver<Lsn> {
        self.shared.request(self.shared.shard.applied());
        self.shared.lsn.subscribe()
    }

    /// The latest readable LSN.
    pub fn latest(&self) -> Lsn {
        *self.shared.lsn.borrow()
    }

    /// Announces a read at `lsn`, so that the relation advances to it, and does not skip it if it is behind.
    pub fn stop_at(&self, lsn: Lsn) {
        self.shared.stop_at(lsn);
        self.shared.request(lsn.min(self.shared.shard.applied()));
    }

    /// Whether it lacks changes up to `lsn`, and is on its way there. This is false if it is stopped, is being built
    /// without a readable result, or can wait for a sink.
    pub fn is_working_toward(&self, lsn: Lsn) -> bool {
        let shared = &self.shared;
        let latest = self.latest();
        let has_topic = |relation: &StoredRelation| {
            relation.table.as_ref().is_some_and(|table| shared.shard.catalog().topic(&table.topic).is_some())
        };
        let is_working = |relation: &Arc<StoredRelation>| match relation.status.state() {
            ViewState::Live | ViewState::CatchingUp { .. } => true,
            // A table opens again after each migration.
            ViewState::Opening if has_topic(relation) => true,
            _ => !relation.is_stopped() && relation.states.is_in_step(),
        };

        // An idle table need not be woken. A view can also be behind a migration, which changes no topic.
        let has_changed = |topic: &TopicId| shared.shard.may_have_changed(*topic, latest);
        let is_idle = shared.is_table && latest > Lsn(0) && !shared.interest.topics.lock().iter().any(has_changed);
        latest < lsn
            && !is_idle
            && shared.with_all_upstreams().iter().all(is_working)
            && shared.states.recent().is_none_or(|published| published.outbox.is_none())
    }

    /// Waits up to `wait_max` until the view is readable at `lsn`. Fails immediately if the view is stalled.
    pub async fn wait(&self, lsn: Lsn, wait_max: Duration) -> Result<(), SnapshotError> {
        let mut seen = self.lsn();
        let reached = async {
            loop {
                if let Role::Replaced { at, .. } = self.shared.links().role
                    && lsn >= at
                {
                    return Err(self.shared.replaced(at));
                }
                if self.shared.remains_stopped() {
                    return Err(self.shared.refusal(lsn));
                }
                if *seen.borrow_and_update() >= lsn {
                    return Ok(());
                }
                if seen.changed().await.is_err() {
                    return Err(self.shared.refusal(lsn));
                }
            }
        };
        timeout(wait_max, reached).await.unwrap_or_else(|_| Err(self.shared.refusal(lsn)))
    }

    /// The rows as of exactly `at`, in no order, all at once.
    pub fn snapshot(&self, at: Lsn) -> Result<Vec<RecordBatch>, SnapshotError> {
        self.scan(at)?.collect()
    }

    /// The rows as of exactly `at`, in batches, unaffected by later changes. Blocks while reading from disk.
    pub fn scan(&self, at: Lsn) -> Result<SnapshotRows, SnapshotError> {
        let view = self.shared.version_at(at)?;
        let snapshot = Snapshot::of_current_state(&view, at)?.rows()?;
        self.needed.check(&view, at, None).map(|()| snapshot)
    }

    /// Whether it has so few rows that [`Self::all_if_few`] is faster than a parallel scan.
    pub fn has_few_rows(&self) -> bool {
        self.shared.states.recent().is_none_or(|published| has_few_rows(&published, published.result.count()))
    }

    /// These `columns` of the rows as of exactly `at`. `None` unless they are few.
    pub fn all_if_few(&self, at: Lsn, columns: &[usize]) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        let view = self.shared.version_at(at)?;
        let snapshot = Snapshot::at(&view, at)?;
        if !has_few_rows(&snapshot.state, snapshot.state.result.count().max(snapshot.count()?)) {
            return Ok(None);
        }

        let rows = snapshot.rows()?;
        drop(snapshot);
        self.needed.check(&view, at, None)?;
        rows.project(columns.to_vec()).collect::<Result<_, _>>().map(Some)
    }

    /// The number of rows as of exactly `at`. Like a scan, it has the column cache take a large relation.
    pub fn count_at(&self, at: Lsn) -> Result<u64, SnapshotError> {
        let view = self.shared.version_at(at)?;
        let snapshot = Snapshot::at(&view, at)?;
        let count = snapshot.count()?;
        let chunks = (!has_few_rows(&snapshot.state, count)).then(|| Arc::clone(&snapshot.state.chunks));
        drop(snapshot);

        if let Some(chunks) = chunks
            && let Some(set) = chunks.cache_files(&view)
        {
            chunks.note_scan(&view, &set);
        }
        self.needed.check(&view, at, None).map(|()| count)
    }

    /// Looks up the rows with this key as of exactly `at`, without a scan. Returns `None` if the view has no key with
    /// that number of columns.
    pub fn lookup(&self, at: Lsn, key: &[ScalarValue]) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        let view = self.shared.version_at(at)?;
        let rows = if view.key == self.shared.key { Snapshot::at(&view, at)?.get(key)? } else { None };
        rows.map(|rows| self.needed.check(&view, at, None).map(|()| rows)).transpose()
    }

    /// What [`Self::range`] accepts: the key, and then the indexes.
    pub fn index_keys(&self) -> Vec<Arc<IndexKey>> {
        let key = self.shared.key.as_ref().and_then(|key| IndexKey::of_columns(&self.shared.schema, key));
        key.into_iter().chain(self.shared.links().indexes.iter().cloned()).collect()
    }

    /// The search indexes that a query with this schema can use.
    pub fn search_indexes(&self, schema: &Schema) -> Vec<Arc<SearchIndex>> {
        self.shared.links().search_indexes.iter().filter(|index| index.fits(schema)).cloned().collect()
    }

    /// How much of an index with these parts is built.
    pub fn index_status(&self, parts: &[IndexPart]) -> IndexStatus {
        let status = match PlannedIndex::new(&self.shared.schema, parts) {
            Ok(PlannedIndex::Ordered(key)) => {
                let is_built = key.with_collated(&self.shared.schema).iter().all(|key| self.is_built(key));
                Some((f64::from(u8::from(is_built)), None))
            }
            Ok(PlannedIndex::Search(indexes)) => {
                let chunks = self.shared.states.recent().map(|published| Arc::clone(&published.chunks));
                chunks
                    .and_then(|chunks| chunks.coverage(&self.shared, &indexes))
                    .map(|(share, bytes)| (share, Some(bytes)))
            }
            Err(_) => None,
        };
        let (coverage, cache_bytes) = status.unwrap_or_default();
        IndexStatus { coverage, cache_bytes }
    }

    /// Whether one of the indexes among [`Self::index_keys`] has all its entries.
    pub fn is_built(&self, key: &IndexKey) -> bool {
        self.shared.states.recent().is_some_and(|published| published.indexes.has(key))
    }

    /// The estimated size of the ordered index with these parts. `None` until it is built. Blocks.
    pub fn index_bytes(&self, parts: &[IndexPart]) -> Option<u64> {
        let PlannedIndex::Ordered(key) = PlannedIndex::new(&self.shared.schema, parts).ok()? else { return None };
        let keys = key.with_collated(&self.shared.schema);
        let published = self.shared.states.read();
        let published = published.as_deref()?;
        let entry_bytes = keys.iter().map(|key| published.indexes.entry_bytes(key)).sum::<Option<u64>>()?;
        Some(entry_bytes.saturating_mul(published.result.count()))
    }

    /// The size of its rows before compression.
    pub fn result_bytes(&self) -> u64 {
        self.shared.states.recent().map_or(0, |published| published.result.total_bytes())
    }

    /// The size of the changes that it keeps for views and sinks that are behind. See [`ViewStatus::held_bytes`].
    pub fn held_bytes(&self) -> u64 {
        self.shared.states.recent().map_or(0, |published| published.window.held.bytes() as u64)
    }

    /// The number of rows at the latest LSN.
    pub fn row_count(&self) -> u64 {
        self.shared.states.recent().map_or(0, |published| published.result.count())
    }

    /// Whether it cannot advance until a source has delivered the values of a new, replaced or retyped column.
    pub fn awaits_source(&self) -> bool {
        self.shared.with_all_upstreams().iter().any(|view| view.links().columns.awaits_source())
    }

    /// Whether records were removed before the view could read them.
    pub fn has_missed_input(&self) -> bool {
        self.shared.status.details().report.missed.count > 0
    }

    /// Whether the view can still show erased records, because its new state is being built.
    pub fn has_erased_rows(&self) -> bool {
        self.shared.registration.has_erased_rows()
    }

    /// Fails if failing rows make any part of the view unreadable now.
    pub fn check_rows(&self) -> Result<(), SnapshotError> {
        self.shared.check_failure(self.latest())
    }

    /// Some of the rows that the query cannot compute now.
    pub fn failing_rows(&self) -> Result<Vec<FailingRow>, SnapshotError> {
        let rows = self.shared.states.read().as_deref().map(|published| published.failing.list(LISTED_MAX));
        rows.unwrap_or(Ok(Vec::new())).map_err(|error| self.shared.unreadable(error))
    }

    /// The number of all rows that the query cannot compute now.
    pub fn failing_count(&self) -> u64 {
        self.shared.states.recent().map_or(0, |published| published.failing.count())
    }

    /// Whether it has failing rows, and lets clients read its result without them.
    pub fn omits_failing_rows(&self) -> bool {
        self.failing_count() > 0 && self.shared.status.failures().skips_errors
    }

    /// The records that the view and each of its tables have most recently rejected, oldest first.
    pub fn rejected(&self) -> Vec<RejectedRecord> {
        self.shared.tables().iter().chain([&self.shared]).flat_map(|each| each.status.rejected().latest()).collect()
    }

    /// Summarizes the rejected records of this view, or else of one that it reads. `None` if no record was rejected.
    pub fn rejected_summary(&self) -> Option<RejectedSummary> {
        self.shared.with_all_upstreams().iter().find_map(|view| view.status.rejected().summary())
    }

    /// Like [`Self::rejected_summary`], but without the records of stored tables that were corrected or deleted since.
    pub fn uncorrected_summary(&self) -> Option<RejectedSummary> {
        self.shared.with_all_upstreams().iter().find_map(|view| {
            let all = view.status.rejected().summary()?;
            let counts =
                view.states.recent().and_then(|published| published.table.as_ref().map(|table| table.counts.clone()));
            let Some(counts) = counts else { return Some(all) };

            let daybook_table::Rejected { partition, offset, time, reason, value, .. } = counts.first_rejected?;
            let oldest = RejectedRecord { table: view.name(), partition, offset, time, reason, value };
            Some(RejectedSummary { total: counts.rejected, oldest, is_first: true })
        })
    }

    /// The current state, lag and sizes of the view.
    pub fn status(&self) -> ViewStatus {
        let shared = &self.shared;
        let held_bytes = self.held_bytes();
        let (oldest, rows, memory_bytes) = match shared.states.recent() {
            Some(published) => (
                published.window.oldest().max(shared.named_since()),
                published.outbox.as_ref().map_or(published.result.count(), Outbox::count),
                (published.result.bytes() + published.window.memory_bytes() + published.chunks.memory_bytes()) as u64,
            ),
            None => (Lsn(0), 0, 0),
        };
        let lsn = *shared.lsn.borrow();
        let views = shared.with_all_upstreams().into_iter().map(Self::new);
        let (lag_records, lag_ms) = views.map(|view| view.lag(view.latest())).max().unwrap_or_default();
        let failure = shared.failure_at(lsn);
        let rejected = shared.tables().iter().chain([shared]).map(|each| each.status.rejected().total()).sum();
        let awaits_source = self.awaits_source();
        let about = shared.status.details();
        ViewStatus {
            awaits_source,
            failure,
            name: shared.name(),
            state: shared.status.state(),
            lsn,
            oldest,
            lag_records,
            lag_ms,
            rows,
            state_bytes: about.state_bytes,
            memory_bytes,
            held_bytes,
            rejected,
            checkpoint: about.checkpoint,
            topic: shared.topic.clone(),
            changelog_failure: shared.holders.changelog_failure(),
            operators: about.operators.clone(),
        }
    }

    /// Makes the view's state durable, as of now or later: for a copy of the data directory, and for tests.
    pub async fn checkpoint_and_wait(&self) {
        let mut checkpoints = self.shared.status.watch_checkpoints();
        self.shared.requests.ask_for_checkpoint();
        // An error means that the view has ended and there is nothing left to store.
        let _ = checkpoints.changed().await;
    }

    /// Whether this member keeps it, and it is not moving. Much faster than [`crate::Locator::is_here`], which it implies.
    pub fn is_settled(&self) -> bool {
        self.shared.presence() == daybook_handle::Presence::Kept
    }

    /// Whether only other members keep it. The handle then describes its columns, and refuses reads.
    pub fn is_elsewhere(&self) -> bool {
        self.shared.is_elsewhere()
    }

    /// Whether the view is stalled, closed, dropped or elsewhere.
    pub fn is_stopped(&self) -> bool {
        self.shared.is_stopped()
    }

    /// Whether the view was asked to stop.
    pub fn is_stopping(&self) -> bool {
        self.shared.requests.stop() != Stop::Not
    }

    /// Records that aren't in the view, and the age of the oldest of them.
    pub(crate) fn lag(&self, lsn: Lsn) -> (u64, u64) {
        let shared = &self.shared;
        let (topics, ends) = read_offsets(shared);
        let cut = shared.shard.cut_of(&topics);
        let mut records = 0;
        for (partition, cut) in cut.partitions() {
            let start = || shared.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
            let read = ends.get(&partition).copied().unwrap_or_else(|| start().0);
            if read < cut.end.0 {
                records += shared.shard.offset_gaps(partition).count(Offset(read)..cut.end).unsigned_abs();
            }
        }
        if records == 0 {
            return (0, 0);
        }
        let next = shared.shard.cuts_after(lsn, topics, 1).and_then(|cuts| cuts.first().map(|cut| cut.time));
        let since = next.filter(|time| time.0 >= 0).unwrap_or(cut.time);
        let age_ms = if since.0 < 0 { 0 } else { shared.clock.now_ms() - since.0 };
        (records, u64::try_from(age_ms).unwrap_or(0))
    }

    /// Whether its owner, or that of an input, has lost a right. The view is then still maintained, but not readable.
    pub fn lacks_rights(&self) -> bool {
        matches!(self.shared.owner_verdict(), OwnerVerdict::Stopped(_))
    }

    /// Connects the view to the sink that writes its changelog. The view holds its changes and shows the failure for as
    /// long as `progress` exists.
    pub fn attach_changelog(&self, progress: &Arc<Mutex<ChangelogProgress>>) {
        self.shared.holders.set_changelog(progress);
    }
}

impl std::fmt::Debug for ViewHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ViewHandle").field("name", &self.shared.name()).finish_non_exhaustive()
    }
}

impl Deref for TemporaryView {
    type Target = ViewHandle;

    fn deref(&self) -> &ViewHandle {
        &self.handle
    }
}

impl Drop for TemporaryView {
    fn drop(&mut self) {
        self.handle.shared.requests.set_stop(Stop::Drop);
        self.handle.shared.set_state(ViewState::Dropped);
    }
}

/// A relation with few rows is far from getting a chunk in the column cache. By default, it has up to 4,096 rows.
fn has_few_rows(state: &State, count: u64) -> bool {
    const FEW_ROWS_PER_CHUNK: usize = 32;
    count <= (state.chunks.cache.options().chunk_rows / FEW_ROWS_PER_CHUNK) as u64
        && state.result.total_bytes() <= LOOKUP_BYTES_MAX as u64
}
