//! A table with keys as a stored relation: the view whose query is "the last record of each key" (decision 175).
//!
//! It runs like any view. Its input also stores the last records, in the same checkpoint as the rows.
//!
//! Invariant: readers never get its rows while they can contain a record that an applied erasure has changed.

mod earlier_changes;
mod handle;
mod rewrite;

use std::pin::pin;
use std::sync::Arc;

use daybook_codec::{Codec, Reader};
use daybook_dataflow::{Input, KeyedChange, SourceId};
use daybook_kv::{Table, Tables};
use daybook_record::DecodedRecords;
use daybook_relation::{LastRecords, RecordCounts, Rejected, TableDefinition};
use daybook_shards::{MissedOffsets, PartitionCut, ShardClient};
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};
use futures::future::select;
use parking_lot::Mutex;

pub use self::handle::TableHandle;
pub(crate) use self::rewrite::{REPLACED, finish_interrupted_rewrites};
use crate::checkpoint::{has_checkpoint, lost};
use crate::position::Position;
use crate::runner::{RunError, Runner};
use crate::step::{Goal, Live, Step, reject, relation_failed};

/// The key of [`TableIdentity`] among the metadata of a checkpoint.
pub(crate) const IDENTITY: &[u8] = b"table";
const FORMAT_VERSION: u8 = 1;

const LOST_REASON: &str = "the records were removed before the table had stored them; restore a backup, or drop the \
                           table and create it again from the remaining records";

/// What only a table publishes.
pub(crate) struct StoredTable {
    pub identity: TableIdentity,
    /// Its lock is taken after that of the result, or alone.
    pub records: Arc<Mutex<LastRecords>>,
    /// As of the last step.
    pub counts: RecordCounts,
    pub superseded: u64,
}

/// What the stored rows were made from.
#[derive(Clone, Debug, Codec)]
pub(crate) struct TableIdentity {
    pub topic: TopicId,
    /// The last erasure of the topic that the rows reflect.
    pub erased: Lsn,
    /// Identifies an uninterrupted sequence of changes, also after a restart.
    pub history: u64,
    /// A version of `CREATE TABLE` that makes these rows.
    statement: String,
}

impl StoredTable {
    /// `None` for a view. Fails with `Rewrite` if the stored rows are not those of the table as it is now.
    pub fn open(runner: &Runner, tables: &Tables, meta: &Table, position: &Position) -> Result<Option<Self>, RunError> {
        let Some(table) = runner.compiled.table() else { return Ok(None) };
        let topic = runner.shard.catalog().topic(&table.topic).ok_or(RunError::Rewrite)?.id;

        let identity = TableIdentity::read(meta)?.unwrap_or_else(|| TableIdentity::new(runner, topic));
        if identity.topic != topic || identity.awaits_erasure(&runner.shard) || !identity.decodes_like(runner, table) {
            return Err(RunError::Rewrite);
        }

        let mut records = open_records(table, topic, &runner.shard, tables)?;
        records.position = position.to_cut();
        records.forgotten_at = runner.shard.applied();
        let (counts, superseded) = (records.counts(), records.superseded());
        Ok(Some(Self { identity, records: Arc::new(Mutex::new(records)), counts, superseded }))
    }

    /// Call it when the rows become readable at `position`.
    pub fn publish(&mut self, position: &Position) {
        let mut records = self.records.lock();
        records.position = position.to_cut();
        (self.counts, self.superseded) = (records.counts(), records.superseded());
    }
}

impl TableIdentity {
    fn new(runner: &Runner, topic: TopicId) -> Self {
        let erased = runner.shard.erasures().last_of(topic);
        Self { topic, erased, history: new_history(), statement: runner.definition.select.clone() }
    }

    fn read(meta: &Table) -> Result<Option<Self>, RunError> {
        let stored = meta.get(IDENTITY).map_err(lost)?;
        let decoded = stored.map(|bytes| daybook_codec::decode(bytes, FORMAT_VERSION, Reader::get::<Self>));
        decoded.transpose().map_err(|error| RunError::Rebuild(format!("the stored state is malformed: {error}")))
    }

    pub fn encode(&self) -> bytes::Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| out.put(self))
    }

    pub fn awaits_erasure(&self, shard: &ShardClient) -> bool {
        shard.erasures().last_of(self.topic) > self.erased
    }

    fn decodes_like(&self, runner: &Runner, table: &TableDefinition) -> bool {
        self.statement == runner.definition.select
            || TableDefinition::parse(&self.statement).is_ok_and(|stored| stored.decodes_like(table))
    }
}

fn new_history() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().1.max(1)
}

fn open_records(
    table: &TableDefinition,
    topic: TopicId,
    shard: &ShardClient,
    tables: &Tables,
) -> Result<LastRecords, RunError> {
    let records = LastRecords::open(table, topic, shard, Some(tables)).map_err(relation_failed)?;
    Ok(records.checking_keys(daybook_write::keys_of_rows(table, shard)))
}

impl Runner {
    /// A table can be older than its topic, and has no rows while the topic does not exist. Returns at once for a view.
    pub async fn wait_for_topic(&self) -> Result<(), RunError> {
        let Some(table) = self.compiled.table() else { return Ok(()) };
        loop {
            let mut stop = self.shared.stop.subscribe();
            let mut woken = self.shared.interest.requested.subscribe();
            if self.shard.catalog().topic(&table.topic).is_some() {
                return Ok(());
            } else if self.is_stopping() {
                return Err(RunError::Stopped);
            } else if has_checkpoint(&self.dir) {
                return Err(RunError::Rewrite);
            }
            select(pin!(stop.changed()), pin!(woken.changed())).await;
        }
    }
}

impl Live<'_> {
    /// Fails with `Rewrite` if an erasure has changed records that the table has stored.
    pub fn check_erasures(&mut self) -> Result<(), RunError> {
        let shared = &self.runner.shared;
        let is_outdated = shared.kept.read().as_ref().is_some_and(|kept| kept.awaits_erasure(&shared.shard));
        if is_outdated { self.checkpoint().and(Err(RunError::Rewrite)) } else { Ok(()) }
    }

    /// Passes the changes of the rows to the dataflow, which only combines them.
    pub fn apply_records(
        &mut self,
        table: &Mutex<LastRecords>,
        goal: Goal<'_>,
        partition: PartitionId,
        records: DecodedRecords,
        step: &mut Step,
    ) -> Result<(), RunError> {
        step.records += records.count() as usize;
        step.input_bytes += records.expanded_bytes;
        let mut batch = table.lock().decode(records, partition.index).map_err(relation_failed)?;
        reject(self.runner, || self.runner.shared.name(), batch.rejected());

        loop {
            let change = table.lock().apply_part(&mut batch).map_err(relation_failed)?;
            let Some(change) = change else { return Ok(()) };
            step.inputs.push((SourceId(0), Input::Changes(change)));

            if batch.is_in_truncation() {
                self.step_dataflow(goal, step)?;
                self.publish_if_large(goal, step)?;
            }
        }
    }

    /// The changes of the last step of the dataflow that have lost against another partition.
    pub fn take_outranked(&self) -> Result<Vec<(SourceId, KeyedChange)>, RunError> {
        let Some(table) = &self.table else {
            return Ok(self.dataflow.outranked().map(|(source, change)| (source, change.clone())).collect());
        };
        let changes = table.lock().take_outranked().map_err(relation_failed)?;
        Ok(changes.into_iter().map(|change| (SourceId(0), change)).collect())
    }

    /// Handles the `missed` offsets after `read_to` in a read of a table from the beginning of a partition. A table needs
    /// only the last record of each key, so it ignores what compaction has removed.
    pub fn note_removed_start(&mut self, partition: PartitionId, read_to: Offset, missed: u64) -> Result<(), RunError> {
        let runner = self.runner;
        let start = runner.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
        if start <= read_to {
            return Ok(());
        }

        let complete_at = runner.complete_at.lock().unwrap_or(runner.origin.lsn);
        let had_them = !runner.is_first_build() && runner.shard.topic_history(partition.topic).trimmed > complete_at;
        let end = start.min(Offset(read_to.0.saturating_add_unsigned(missed)));
        self.note_removed(partition, read_to..end, self.was_exact || read_to > Offset(0) || had_them)
    }

    /// Lets a table continue after the records from `wanted` up to `start`, which the log no longer has. Returns the cut
    /// from which the read from `from` to `to` continues.
    pub fn pass_removed(
        &mut self,
        partition: PartitionId,
        [from, to]: [&PartitionCut; 2],
        [wanted, start]: [Offset; 2],
    ) -> Result<PartitionCut, RunError> {
        let end = start.min(to.end);
        self.note_removed(partition, wanted..end, true)?;

        let open =
            from.open.iter().map(|open| if to.open.contains(open) { *open } else { (open.0, open.1.max(start)) });
        Ok(PartitionCut { end: end.max(from.end), open: open.collect() })
    }

    /// A table does not stall without these records, because no statement could then repair it. Its queries get a warning,
    /// unless another member has the records and the table is copied from there.
    fn note_removed(
        &mut self,
        partition: PartitionId,
        offsets: std::ops::Range<Offset>,
        is_loss: bool,
    ) -> Result<(), RunError> {
        let count = offsets.end.0.abs_diff(offsets.start.0);
        let at =
            |offset: Offset| xxhash_rust::xxh3::xxh3_64_with_seed(&offset.0.to_be_bytes(), partition.index.0 as u64);
        self.note_missed(MissedOffsets { count, checksum: at(offsets.end).wrapping_sub(at(offsets.start)) })?;
        if !is_loss {
            return Ok(());
        }

        let name = self.runner.shared.name();
        tracing::error!(table = %name, %partition, records = count, "records were removed before the table had stored them");
        let lost = Rejected {
            partition,
            offset: offsets.start,
            records: count,
            time: TimestampMs::NONE,
            reason: LOST_REASON.to_owned(),
            null_columns: Vec::new(),
            value: None,
        };
        if let Some(table) = self.runner.shared.kept.write().as_mut().and_then(|kept| kept.table.as_mut()) {
            table.records.lock().note_lost(&lost);
            // Before a crash, readers can have received the changes that these records made.
            table.identity.history = new_history();
        }
        reject(self.runner, || name, &[lost]);
        Ok(())
    }
}
