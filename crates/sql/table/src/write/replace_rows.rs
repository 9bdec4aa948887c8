//! Replaces all rows of a table by writing only the difference. A materialized view with the option `refresh` is stored
//! as such a table, and each refresh passes the new result of its query through here.
//!
//! The result of a query has no key, and can have equal rows. The key of each record is therefore the hash of its value,
//! and a number that distinguishes equal values. Suppose that a topic has the rows `a, a, b`, and the new ones are `a, c`.
//! Its keys are `A-0`, `A-1` and `B-0`, and the new keys are `A-0` and `C-0`. So the difference is the record `C-0`, and
//! tombstones for `A-1` and `B-0`. The old rows are never decoded, and compaction removes the records of removed rows.
//!
//! Invariant: of two transactions that replace the rows of one topic at the same time, at most one commits. That also holds
//! if one of them writes no record, so an older result never follows a newer one.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_handle::{Cut, PartitionCut, ShardClient};
use daybook_record::Record;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, TimestampMs, TopicId};

use crate::write::error::{check_interruption, unreadable};
use crate::write::writes::topic_of;
use crate::write::{Encoded, WritableTable, Writes};
use crate::{Envelope, RecordEncoder, TableDefinition, Uncommitted};

/// Each replacement locks this key, which no row has.
const LOCKED_KEY: &[u8] = b"all rows";
/// The tombstones that are encoded at once.
const TOMBSTONES_PER_STEP: usize = 8192;

/// A replacement in progress. Call [`Self::read_old_keys`], then [`Self::add`] for the new rows, and then [`Self::finish`].
#[derive(Debug)]
pub struct RowReplacement {
    /// Encodes the values. It has no key, because the keys are made here.
    table: Arc<WritableTable>,
    /// `None` if the transaction has created the topic.
    stored: Option<TopicId>,
    own_records: Option<Arc<dyn Uncommitted>>,
    /// The keys of the old rows that no new row has had so far.
    old_keys: HashSet<RowKey>,
    /// How many of the new rows have each hash.
    counts: HashMap<u128, u64>,
    /// Whether the rows that stay get new records too, so that no earlier value is needed any more.
    writes_all_rows: bool,
    time: TimestampMs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct RowKey {
    hash: u128,
    number: u64,
}

impl RowReplacement {
    /// Begins to replace the rows of `table`. From now on, the commit of `writes` conflicts with other replacements.
    pub fn begin(
        table: &TableDefinition,
        shard: &ShardClient,
        writes: &mut Writes,
        writes_all_rows: bool,
        time: TimestampMs,
    ) -> Result<Self, SqlError> {
        assert!(table.replaces_by_key() && table.primary_key.is_empty(), "only the keys of records identify the rows");
        let table =
            Arc::new(WritableTable::new(&TableDefinition { envelope: Envelope::Append, ..table.clone() }, shard)?);

        let stored = writes.stored_topic(&table)?;
        if stored.is_some() {
            let topic = topic_of(&table)?;
            // `trimmed` is the LSN at which records were last removed from the start of the topic. The table keeps
            // their rows on disk, but `read_old_keys` would not find their keys, so no tombstone would ever remove
            // them.
            if topic.partitions != 1 || shard.topic_history(topic.id).trimmed > Lsn(0) {
                let message = format!("topic \"{}\" was trimmed or has got more partitions", topic.name);
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("drop the materialized view, and create it again"));
            }
            writes.require_unchanged(&topic);
            writes.lock_key(topic, &table, Bytes::from_static(LOCKED_KEY));
        }

        let own_records = writes.uncommitted(&table.definition.topic);
        Ok(Self { table, stored, own_records, old_keys: HashSet::new(), counts: HashMap::new(), writes_all_rows, time })
    }

    /// The table whose columns the new rows must have.
    pub fn table(&self) -> &WritableTable {
        &self.table
    }

    /// Finds the keys that have a row at `snapshot` (the ends of the partitions at one LSN), or after an earlier
    /// replacement in the same transaction. Blocks.
    pub fn read_old_keys(mut self, snapshot: &Cut) -> Result<Self, SqlError> {
        let shard = self.table.shard.clone();
        for (partition, end) in self.stored.into_iter().flat_map(|topic| snapshot.of_topic(topic)) {
            for chunk in shard.visible(partition, &PartitionCut::default(), end) {
                self.note_records(&chunk.map_err(unreadable)?.records)?;
            }
        }

        if let Some(own) = self.own_records.take() {
            for batch in (0..).map_while(|number| own.batch(number)) {
                self.note_records(&batch?.1)?;
            }
        }
        Ok(self)
    }

    /// Adds new rows, and writes those that the table does not have yet.
    pub fn add(&mut self, rows: &RecordBatch, writes: &mut Writes) -> Result<(), SqlError> {
        let values = self.table.encode(rows, &RecordEncoder::default())?;

        let mut keys = Vec::with_capacity(rows.num_rows());
        let mut written = Vec::new();
        for row in 0..rows.num_rows() {
            let hash = xxhash_rust::xxh3::xxh3_128(values.value(row).expect("each row has a value"));
            let count = self.counts.entry(hash).or_default();
            let key = RowKey { hash, number: *count };
            *count += 1;

            if !self.old_keys.remove(&key) || self.writes_all_rows {
                written.push(row);
            }
            keys.push(key);
        }
        Ok(writes.push_with_keys(&self.table, &values.with_keys(&keys)?, &written, self.time)?)
    }

    /// Removes the old rows that were not added again.
    pub fn finish(self, writes: &mut Writes) -> Result<(), SqlError> {
        for keys in Vec::from_iter(self.old_keys).chunks(TOMBSTONES_PER_STEP) {
            check_interruption()?;
            let tombstones = Encoded::default().with_keys(keys)?;
            writes.push_with_keys(&self.table, &tombstones, &Vec::from_iter(0..keys.len()), self.time)?;
        }
        Ok(())
    }

    fn note_records(&mut self, records: &[Record]) -> Result<(), SqlError> {
        check_interruption()?;
        for record in records {
            let key = record.key.as_deref().and_then(RowKey::parse);
            let key = key.ok_or_else(|| unreadable(format!("no refresh has written offset {}", record.offset)))?;
            if record.value.is_some() {
                self.old_keys.insert(key);
            } else {
                self.old_keys.remove(&key);
            }
        }
        Ok(())
    }
}

impl RowKey {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (hash, number) = std::str::from_utf8(bytes).ok()?.split_once('-')?;
        Some(Self { hash: u128::from_str_radix(hash, 16).ok()?, number: number.parse().ok()? })
    }
}

/// This text is the key of the record, and so a part of the disk format.
impl fmt::Display for RowKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}-{}", self.hash, self.number)
    }
}
