//! Writes the rows of a sink to its target, and records in the log what the target may have.
//!
//! The target and the log cannot commit together, and the member can crash between any two writes. The next connection
//! must still know where to continue. `upserts`, `append_records` and `append_growing_result` therefore send all rows
//! through one [`TargetWriter`], which keeps this order:
//!
//! 1. *Announce.* Store the LSN of the rows in the log, durably. A power failure can then no longer remove these rows
//!    from the log, and a later connection knows how far uncommitted writes can reach.
//! 2. *Write* the rows to the target. A row that the target refuses is *parked*: it is set aside for a retry.
//! 3. Store the parked rows in the log. Otherwise the commit would pass them, and a crash would lose them.
//! 4. *Commit* in the target, which stores the *position* (the LSN or the offsets that are delivered) with the rows.
//! 5. *Confirm* the commit in the *progress*, which is what the log stores about the sink.
//!
//! For example, the log has announced LSN 21 and confirmed LSN 16, and the member crashes. If the next connection finds
//! 16 or 21 in the target, it continues there. If it finds 12, the target has lost a commit. If it finds 30, the log
//! was restored from a backup. `resume` decides these cases.
//!
//! One pass through these steps is a *round*. In a busy sink, one entry both confirms a round and announces the next
//! one. See `docs/design/sinks.md`.
//!
//! Each connection has a higher *epoch* than the one before. The *version* of a write is that epoch and a counter. A
//! *load* sends all rows of a table. An *origin* is the partition and the offset from which an appended row comes. The
//! *generation* is part of the id of such a row, and changes when offsets can be used again.
//!
//! A sink either keeps one row for each key (*upserts*), or *appends* rows. `parking` has the parked rows in memory,
//! with the changes that the log does not have yet. In the progress, `sent` is the announced LSN, and `committed` is
//! the confirmed position. `partial` takes the place of `committed` while a table lacks a part of its load, or was left
//! out.

mod check_target;
mod pace;
mod resume;
mod resume_batches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use daybook_command::{DefinitionId, NeededRecords, SinkChange};
use daybook_connector_api::lifecycle::{Connectors, DefinitionVersions};
use daybook_connector_api::sink::{
    Epoch, Origin, RefusedRow, RefusedRows, SinkBatch, SinkPosition, SinkTableName, TargetError, TargetGroup,
    WriteVersion,
};
use daybook_connector_statements::sink::{SinkOptions, SinkState};
use daybook_handle::{Definitions, SinkRequest};
use daybook_types::{Lsn, Offset, TopicId};
use daybook_view::RowKeys;
use daybook_view::erasure::FollowUps;
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

pub(crate) use self::check_target::CheckSchedule;
use self::pace::Pace;
use crate::fault::{Fault, check_owner_rights};
use crate::parking::{Parked, Parking, RowId};
use crate::progress::{DeliveryProgress, SinkLog, to_json};
use crate::refused_keys::RefusedKeys;
use crate::runner::Environment;
use crate::stopped_tables::Omitted;
use crate::table_progress::{LoadState, StoredTables};

/// A busy sink confirms its commits at least this often.
const CONFIRM_INTERVAL_MS: i64 = 50;
/// How often a run whose definitions have changed looks at them again.
const OUTDATED_INTERVAL: Duration = Duration::from_millis(50);
/// How often an idle sink checks its target, and looks for erasures and for rows to retry.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// A connection to a target that this member has claimed, so that the target refuses all earlier writers.
pub(crate) struct Connection {
    pub target: Box<dyn TargetGroup>,
    pub log: SinkLog,
    pub environment: Arc<Environment>,
    pub definition: DefinitionId,
    pub sink: Uuid,
    pub reloads: u64,
    /// Whether the target gets only changes, and not the rows that exist when the sink begins.
    pub skips_load: bool,
    pub versions: DefinitionVersions,
    /// The tables that this connection writes. The target identifies them by their indexes here. A sink that appends
    /// has one table.
    pub tables: Vec<ClaimedTable>,
    /// The tables of the sink that this connection leaves out, because they are stopped.
    pub omitted: Option<Omitted>,
    pub options: SinkOptions,
    pub epoch: Epoch,
}

pub(crate) struct ClaimedTable {
    /// Identifies the table in the progress and in parked rows.
    pub id: String,
    /// `None` if the sink has one input.
    pub name: Option<SinkTableName>,
    pub keys: RowKeys,
    /// The ids and names by which the target knows the table and its columns. If they change, its rows need a load.
    pub labels: String,
    /// The position that the target had at the claim, if this sink has committed it.
    pub found: Option<SinkPosition>,
    /// Whether the target had a position, even one of another sink.
    pub had_position: bool,
}

pub(crate) struct TargetWriter {
    pub connection: Connection,
    pub progress: DeliveryProgress,
    /// For upserts, the progress of each table as of its last commit.
    pub tables: StoredTables,
    pub parking: Parking,
    pub refused_keys: RefusedKeys,
    /// For a sink without a load, what [`DeliveryProgress::parked_keys`] gets for each table that has parked rows.
    pub described_keys: BTreeMap<String, String>,
    /// How far the input was written or parked.
    pub position: SinkPosition,
    pub checks: CheckSchedule,
    input: Input,
    /// For appends, the first offset of each partition that no earlier connection can have sent.
    first_unsent: Vec<i64>,
    /// The value of `progress` that was last stored in the log.
    saved: DeliveryProgress,
    version: WriteVersion,
    uncommitted: Option<Uncommitted>,
    /// What users have requested through the log: an early commit, and retries or skips of parked rows.
    requests: SinkRequest,
    pace: Pace,
    checked_idle: Instant,
    /// The definitions that were last found to have the versions of this run.
    checked_definitions: Option<Arc<Definitions>>,
    reported: (SinkState, Option<String>),
}

/// What the sink sends.
enum Input {
    Upserts,
    Records(TopicId),
    /// The rows of a view that only grows. They cannot be read again, so the value encodes all columns of a parked row.
    Rows(RowKeys),
}

/// The writes since the last commit.
struct Uncommitted {
    since: Instant,
    rows: u64,
    tables: BTreeSet<usize>,
    /// The states that the loads of tables have after the commit.
    loads: BTreeMap<usize, LoadState>,
}

impl TargetWriter {
    /// Reads from the log what users have requested: an early commit, or changes to parked rows. Call this after
    /// choosing the LSN of a round, so that the round includes all retries that were requested before it.
    pub async fn read_requests(&mut self) -> Result<(), Fault> {
        self.check_owner_rights()?;
        self.parking.end_pauses(std::time::Instant::now());

        let request = self.pace.request();
        self.requests.flush = self.requests.flush.max(request.flush);
        // A user has edited the parked rows in the log. Store this writer's own changes first, because the reload
        // replaces all that is in memory.
        if request.parked_edited > self.requests.parked_edited {
            self.requests.parked_edited = request.parked_edited;
            self.commit().await?;
            self.save().await?;
            self.parking = Parking::restore(self.connection.log.shard.parked_rows(self.connection.log.name.clone()))?;
        }
        Ok(())
    }

    /// The erasures that the sink can handle at its position. With several tables, it cannot handle those of a table that is
    /// stopped or has parked rows, because the target can have earlier rows of that table.
    pub fn take_follow_ups(&self) -> Option<FollowUps> {
        let Connection { environment, log, versions, tables, .. } = &self.connection;
        let is_current = |name: &SinkTableName| {
            tables.iter().any(|table| table.name.as_ref() == Some(name) && !self.parking.has_rows_of(&table.id))
        };
        daybook_view::erasure::take_follow_ups(
            &environment.views,
            &log.name,
            *versions.get(&log.name)?,
            self.position.lsn,
            is_current,
        )
    }

    /// Whether a caller waits for a later LSN than the sink has read.
    pub fn is_awaited(&self) -> bool {
        self.requests.flush > self.position.lsn
    }

    pub fn batch_rows_max(&self) -> usize {
        self.connection.target.delivery().batch_rows_max.max(1)
    }

    /// Starts a batch of `rows` as of `lsn`. No row is a delete, and none is marked `is_new`, which would promise the
    /// target that it does not have the row yet.
    pub fn batch(&self, rows: RecordBatch, lsn: Lsn) -> SinkBatch {
        SinkBatch {
            deletes: vec![false; rows.num_rows()],
            is_new: vec![false; rows.num_rows()],
            rows,
            is_parked: Vec::new(),
            counts: Vec::new(),
            origins: Vec::new(),
            order_keys: Vec::new(),
            generation: self.progress.generation,
            lsn,
            version: self.version,
        }
    }

    pub fn next_version(&mut self) -> Result<WriteVersion, Fault> {
        self.version.0 += 1;
        if self.version.epoch() != self.connection.epoch {
            return Err(TargetError::unavailable("the connection has used all its versions").into());
        }
        Ok(self.version)
    }

    /// Writes the rows `chosen` of the batch, and parks those in `refused` and those that the target refuses.
    pub async fn write(
        &mut self,
        table: usize,
        batch: &SinkBatch,
        chosen: &[usize],
        refused: BTreeMap<usize, String>,
    ) -> Result<(), Fault> {
        for chosen in chosen.chunks(self.batch_rows_max()) {
            self.announce(batch.lsn).await?;
            let mut part = SinkBatch { version: self.next_version()?, ..batch.select(chosen)? };
            // A key that is or was parked may have an earlier row in the target, so it must not count as new.
            if !self.parking.is_empty() || self.parking.has_changes() {
                part.is_parked = self.row_ids(table, &part)?.iter().map(|id| self.parking.contains(id)).collect();
                part.is_new.iter_mut().zip(&part.is_parked).for_each(|(is_new, is_parked)| *is_new &= !is_parked);
            }
            assert!(part.lsn <= self.saved.sent, "a row is sent only after the log has announced its LSN");

            self.note_written(table, chosen.len());
            let answer = self.connection.target.write(table, &part).await?;
            self.park_refused(answer)?;
        }

        // A target that never waits must not keep the sink from being stopped.
        tokio::task::yield_now().await;
        self.park(table, batch, refused)
    }

    /// Writes appends in their order. A row is parked instead if an earlier row with its key is.
    pub async fn append(
        &mut self,
        rows: &RecordBatch,
        origins: &[Origin],
        lsn: Lsn,
        is_retry: bool,
    ) -> Result<(), Fault> {
        self.check_appends_if_due().await?;
        let rows_max = self.batch_rows_max();
        // A parked row blocks the later rows with its key. But the rows that are still parked when a retry begins come
        // after the retried ones, so they must not block those.
        let ignored = if is_retry { self.parking.blocked_keys() } else { Default::default() };

        for (number, origins) in origins.chunks(rows_max).enumerate() {
            let batch = self.batch(rows.slice(number * rows_max, origins.len()), lsn);
            let is_new = origins.iter().map(|origin| self.is_unsent(origin)).collect();
            let batch = SinkBatch { origins: origins.to_vec(), order_keys: self.order_keys(&batch)?, is_new, ..batch };

            let blocked = &self.parking.blocked_keys() - &ignored;
            let waits =
                |row: &usize| batch.order_keys.get(*row).copied().flatten().is_some_and(|key| blocked.contains(&key));
            let (mut waiting, chosen): (Vec<_>, Vec<_>) = (0..origins.len()).partition(waits);
            // A sink that appends has only the table with the index 0.
            if !is_retry && !waiting.is_empty() {
                let repeated = self.connection.target.repeated_rows(0, &batch)?;
                waiting.retain(|row| repeated.binary_search(row).is_err());
            }
            self.write(
                0,
                &batch,
                &chosen,
                waiting.into_iter().map(|row| (row, RefusedRow::WAITING.to_owned())).collect(),
            )
            .await?;
            // The next batch must know which keys are parked.
            self.flush().await?;
        }
        Ok(())
    }

    /// Waits until the target has written or refused all rows.
    pub async fn flush(&mut self) -> Result<(), Fault> {
        if self.uncommitted.is_none() {
            return Ok(());
        }
        let answer = self.connection.target.flush().await?;
        self.park_refused(answer)
    }

    pub fn has_uncommitted_writes(&self, table: usize) -> bool {
        self.uncommitted.as_ref().is_some_and(|writes| writes.tables.contains(&table))
    }

    /// If a table whose load has ended has uncommitted writes, the time of the first write since the last commit.
    pub fn changes_uncommitted_since(&self) -> Option<Instant> {
        let writes = self.uncommitted.as_ref()?;
        let is_loaded = |table: &usize| self.tables.get(&self.connection.tables[*table].id).load == LoadState::Complete;
        writes.tables.iter().any(is_loaded).then_some(writes.since)
    }

    /// Whether a sink that sends each step should commit before the next one. A fault repeats all uncommitted steps.
    pub fn is_full(&self) -> bool {
        let target = &self.connection.target;
        let has_batch = self.uncommitted.as_ref().is_some_and(|writes| writes.rows >= self.batch_rows_max() as u64);
        target.is_full() || has_batch && target.delivery().needs_every_change
    }

    /// Records that `rows` rows were written to `table`, so that the next commit includes that table.
    pub fn note_written(&mut self, table: usize, rows: usize) {
        self.writes_to(table).rows += rows as u64;
    }

    /// Records the state that the load of `table` has if the next commit succeeds.
    pub fn note_load(&mut self, table: usize, state: LoadState) {
        self.writes_to(table).loads.insert(table, state);
    }

    /// Records that `table` must be loaded. Until that is done, the sink has no position for which a user can wait.
    pub fn require_load(&mut self, table: usize) {
        assert!(!self.has_uncommitted_writes(table), "a load begins after a commit of its table");
        self.tables.change(&self.connection.tables[table].id).load = LoadState::Required;
        self.progress.mark_partial(self.connection.epoch);
    }

    fn writes_to(&mut self, table: usize) -> &mut Uncommitted {
        let begin = || Uncommitted { since: Instant::now(), rows: 0, tables: BTreeSet::new(), loads: BTreeMap::new() };
        let writes = self.uncommitted.get_or_insert_with(begin);
        writes.tables.insert(table);
        writes
    }

    fn park_refused(&mut self, answer: Vec<RefusedRows>) -> Result<(), Fault> {
        for RefusedRows { table, batch, rows } in answer {
            let count = batch.deletes.len();
            if let Some(refusal) = rows.iter().find(|refusal| refusal.row >= count) {
                let problem = format!("the target has refused row {} of a batch of {count} rows", refusal.row);
                return Err(TargetError::Invalid(problem).into());
            }

            let writes = self.writes_to(table);
            writes.rows = writes.rows.saturating_sub(rows.len() as u64);
            let reasons = rows.iter().map(|refusal| (refusal.row, self.connection.options.redact(&refusal.reason)));
            self.park(table, &batch, reasons.collect())?;
        }
        Ok(())
    }

    fn park(&mut self, table: usize, batch: &SinkBatch, refused: BTreeMap<usize, String>) -> Result<(), Fault> {
        if refused.is_empty() {
            return Ok(());
        }

        let batch = batch.select(&Vec::from_iter(refused.keys().copied()))?;
        let ids = self.row_ids(table, &batch)?;
        let secret = self.connection.target.delivery().secret_columns;
        let is_shown = |column: &usize| !secret.contains(&batch.rows.schema_ref().field(*column).name().as_str());
        let json = batch.json_of(&Vec::from_iter((0..batch.rows.num_columns()).filter(is_shown))).ok();
        let time = self.connection.log.shard.now();

        for (row, (id, reason)) in ids.into_iter().zip(refused.into_values()).enumerate() {
            // A sink without a load checks no rows.
            if let Some((table, key)) = id.as_upsert().filter(|_| !self.connection.skips_load) {
                self.refused_keys.insert(table, key);
            }
            let parked = Parked {
                row: id,
                order_key: batch.order_keys.get(row).copied().flatten(),
                is_waiting: reason == RefusedRow::WAITING,
                is_delete: batch.deletes[row],
                lsn: batch.lsn,
                time,
                shown: json.as_ref().and_then(|json| json.object(row).ok()).unwrap_or_else(|| "{}".to_owned()),
                reason,
            };
            let name = self.connection.tables[table].name.as_ref();
            self.parking.park(parked, &mut self.progress.last_parked_id).map_err(|fault| fault.of_table(name))?;
        }
        Ok(())
    }

    fn row_ids(&self, table: usize, batch: &SinkBatch) -> Result<Vec<RowId>, Fault> {
        let ClaimedTable { id, keys, .. } = &self.connection.tables[table];
        let origins = batch.origins.iter().copied();
        Ok(match &self.input {
            Input::Upserts => keys.of(&batch.rows)?.into_iter().map(|key| RowId::upsert(id, key)).collect(),
            Input::Records(_) => origins.map(RowId::Append).collect(),
            Input::Rows(all) => origins.zip(all.of(&batch.rows)?).map(|(at, row)| RowId::Computed(at, row)).collect(),
        })
    }

    fn is_unsent(&self, origin: &Origin) -> bool {
        self.first_unsent.get(origin.partition.0 as usize).is_none_or(|first| origin.offset.0 >= *first)
    }

    /// Computes [`SinkBatch::order_keys`] for appends.
    fn order_keys(&self, batch: &SinkBatch) -> Result<Vec<Option<u128>>, Fault> {
        let keys = &self.connection.tables[0].keys;
        if keys.columns().is_empty() {
            return Ok(Vec::new());
        }

        let has_key = |row| keys.columns().iter().any(|column| batch.rows.column(*column).is_valid(row));
        let encoded = keys.of(&batch.rows)?.into_iter().enumerate();
        Ok(encoded.map(|(row, key)| has_key(row).then(|| xxhash_rust::xxh3::xxh3_128(&key))).collect())
    }

    /// Commits if that is due. `has_read` is whether the round has consumed any input.
    pub async fn end_round(&mut self, has_read: bool) -> Result<(), Fault> {
        let committed = self.progress.last_commit().map(|committed| committed.lsn);
        let is_requested = committed < Some(self.requests.flush) && !self.is_awaited();
        if is_requested || self.commit_time().map_or(has_read, |time| time <= Instant::now()) {
            self.commit().await?;
        }

        // A busy sink does not store its progress here, because the next round stores it together with its
        // announcement. It counts as busy if it has read input, has committed writes since the last save, and that save
        // is recent.
        let has_written = self.saved.last_commit().is_some_and(|saved| saved.version != self.position.version);
        let is_recent = self.progress.committed_at.0 - self.saved.committed_at.0 < CONFIRM_INTERVAL_MS;
        if is_requested || !has_read || !has_written || !is_recent {
            self.save().await?;
        }
        Ok(())
    }

    /// Commits the written rows and the current position in the target. For upserts, the rows that were sent must be
    /// those at the LSN of the position.
    pub async fn commit(&mut self) -> Result<(), Fault> {
        self.stop_if_outdated().await;
        self.position.sink = self.connection.sink;
        self.position.generation = self.progress.generation;
        if let Some(committed) = &self.progress.committed {
            assert_not_before(&self.position, committed);
        }

        self.flush().await?;
        if let Some(writes) = self.uncommitted.take() {
            self.commit_writes(writes).await?;
        }

        // The position counts as committed only once all tables are loaded and up to date. After that it stays so,
        // until `require_load` withdraws it.
        let mut tables = self.connection.tables.iter().map(|table| self.tables.get(&table.id));
        let is_complete = self.progress.committed.is_some()
            || self.connection.omitted.is_none()
                && tables.all(|table| table.load == LoadState::Complete && !table.is_behind);
        self.parking.remove_delivered();
        self.progress.delivering = None;
        self.progress.committed = is_complete.then(|| self.position.clone());
        self.progress.partial = (!is_complete).then(|| self.position.clone());
        self.progress.sent = self.progress.sent.max(self.position.lsn);
        self.progress.committed_at = self.connection.log.shard.now();
        Ok(())
    }

    async fn commit_writes(&mut self, mut writes: Uncommitted) -> Result<(), Fault> {
        self.check_appends().await?;
        self.position.version = self.next_version()?;
        // `delivering` tells the next connection which parked rows to remove if it finds this commit in the target.
        if self.parking.has_changes() {
            self.progress.delivering = Some((self.position.version, self.parking.delivered()));
            self.save().await?;
        }

        self.announce(self.position.lsn).await?;
        assert!(self.position.lsn <= self.saved.sent, "a position is committed only after the log has announced it");
        assert!(self.parking.is_saved(), "a refused row is in the log before the position passes it");

        let position_of = |table: &usize| {
            let load = writes.loads.get(table).unwrap_or(&self.tables.get(&self.connection.tables[*table].id).load);
            let is_loading = self.input.is_upserts() && *load != LoadState::Complete;
            (*table, SinkPosition { parked: self.parking.appends(), is_loading, ..self.position.clone() })
        };
        let positions = Vec::from_iter(writes.tables.iter().map(position_of));
        self.connection.target.commit(&positions).await?;

        self.progress.rows_written += writes.rows;
        self.progress.has_appended |= writes.rows > 0 && !self.input.is_upserts();
        for table in writes.tables.into_iter().filter(|_| self.input.is_upserts()) {
            let stored = self.tables.change(&self.connection.tables[table].id);
            stored.version = self.position.version;
            stored.lsn = self.position.lsn;
            stored.is_behind = false;
            if let Some(load) = writes.loads.remove(&table) {
                stored.load = load;
            }
        }
        Ok(())
    }

    /// Stores in the log that the target may get rows of `lsn`. This entry also makes all earlier entries durable, so
    /// no row is sent that a power failure could remove from the log.
    async fn announce(&mut self, lsn: Lsn) -> Result<(), Fault> {
        self.check_owner_rights()?;
        self.stop_if_outdated().await;
        self.progress.note_sent(lsn);
        if lsn > self.saved.sent { self.save().await } else { Ok(()) }
    }

    /// Fails if the owner of the sink may no longer run it. Call this after reading rows, and before sending them.
    fn check_owner_rights(&self) -> Result<(), Fault> {
        let Connection { environment, definition, tables, .. } = &self.connection;
        let names = tables.iter().filter_map(|table| table.name.as_ref());
        check_owner_rights(environment.views.owner_verdict(*definition), names)
    }

    /// Waits while the definition of the sink or of an input differs from the one with which this run began. A row from
    /// after `PAUSE` or `ADD COLUMN` belongs to the next run, and the supervisor is about to end this one.
    async fn stop_if_outdated(&mut self) {
        let Connection { environment, log, versions, .. } = &self.connection;
        loop {
            let definitions = log.shard.definitions();
            let is_checked =
                self.checked_definitions.as_ref().is_some_and(|checked| Arc::ptr_eq(checked, &definitions));
            if is_checked || environment.versions_of(&log.name, &definitions) == *versions {
                self.checked_definitions = Some(definitions);
                return;
            }
            // Check again instead of waiting forever. If a new table is dropped before the supervisor has seen it, the
            // definitions match again, and no one ends this run.
            sleep(OUTDATED_INTERVAL).await;
        }
    }

    /// Stores the progress and the changes of the parked rows in the log, unless nothing has changed.
    pub async fn save(&mut self) -> Result<(), Fault> {
        self.progress.tables = self.tables.recent().clone();
        self.progress.has_lost_records = self.parking.rows().any(Parked::is_loss);
        let parked_keys = self.described_keys.iter().filter(|(table, _)| self.parking.stores_rows_of(table));
        self.progress.parked_keys = parked_keys.map(|(table, key)| (table.clone(), key.clone())).collect();
        self.refused_keys.save_new_keys(&self.connection.log).await?;
        let parked = self.parking.take_changes();
        if parked.is_empty() && self.saved == self.progress {
            return Ok(());
        }

        let epoch = self.connection.epoch.0;
        let progress = to_json(&self.progress);
        self.connection.log.update(SinkChange::Advance { epoch, progress, needed: self.needed(), parked }).await?;
        self.saved = self.progress.clone();
        self.tables.settle(&self.connection.log).await
    }

    /// For a sink that appends records, the offsets from which retention must keep them: the committed position, or an
    /// earlier parked row.
    fn needed(&self) -> Option<NeededRecords> {
        let Input::Records(topic) = self.input else { return None };
        let mut from = Vec::from_iter(self.progress.committed.as_ref()?.offsets.iter().copied().map(Offset));
        for origin in self.parking.origins() {
            if let Some(first) = from.get_mut(origin.partition.0 as usize) {
                *first = origin.offset.min(*first);
            }
        }
        Some(NeededRecords { topic, from })
    }

    pub async fn report(&mut self, state: SinkState, remark: Option<String>) -> Result<(), Fault> {
        let loss = [RowId::EmptiedTarget, RowId::LostChanges].iter().find_map(|row| self.parking.reason_of(row));
        let remark = remark.or_else(|| loss.map(str::to_owned));
        let earlier = std::mem::replace(&mut self.reported, (state, remark.clone()));
        if earlier != self.reported && self.connection.log.report(state, remark).await? && earlier.0 != state {
            tracing::info!(sink = self.connection.log.name, state = state.name(), "sink has changed its state");
        }
        Ok(())
    }

    /// Lets changes collect before the next round, for longer if the target commits rarely.
    pub async fn pace(&mut self) {
        self.pace.after_busy_round(self.requests).await;
        self.note_flush_request();
    }

    /// Waits for `input`, for a request, or until a commit is due.
    pub async fn idle(&mut self, input: impl Future) -> Result<(), Fault> {
        if self.uncommitted.is_none() && self.checked_idle.elapsed() >= IDLE_INTERVAL {
            self.connection.target.check_idle().await?;
            self.check_appends_if_due().await?;
            self.checked_idle = Instant::now();
        }

        let until = self.commit_time().unwrap_or(self.checked_idle + IDLE_INTERVAL);
        self.pace.after_idle_round(self.requests, timeout_at(until, input)).await;
        self.note_flush_request();
        Ok(())
    }

    /// A round must know of such a request before it chooses its LSN.
    fn note_flush_request(&mut self) {
        self.requests.flush = self.requests.flush.max(self.pace.request().flush);
    }

    fn commit_time(&self) -> Option<Instant> {
        self.uncommitted.as_ref().map(|writes| writes.since + self.connection.target.commit_interval())
    }
}

impl Input {
    fn is_upserts(&self) -> bool {
        matches!(self, Self::Upserts)
    }
}

fn assert_not_before(next: &SinkPosition, committed: &SinkPosition) {
    assert!(next.generation == committed.generation, "a new generation has no committed position");
    assert!(next.lsn >= committed.lsn, "the committed LSN of a sink never goes back");
    assert!(next.version >= committed.version, "the committed version of a sink never goes back");

    let has_all_partitions = next.offsets.len() >= committed.offsets.len();
    let has_no_earlier_offset = next.offsets.iter().zip(&committed.offsets).all(|(next, committed)| next >= committed);
    assert!(has_all_partitions && has_no_earlier_offset, "the committed offsets of a sink never go back");
}
