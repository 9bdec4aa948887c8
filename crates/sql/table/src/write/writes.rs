//! The records that one open SQL transaction has written.
//!
//! Nothing reaches the log before `COMMIT`. If it did, an idle session could block consumers, and a savepoint could not
//! take records back. So each statement appends its records to a [`Writes`], and a rollback only drops that value.
//!
//! The batches of all topics are in one `Buffer`, which only grows, and uses a temporary file when it is large. For
//! each topic, a `TopicWrites` has the ranges of its batches in the buffer, and a map from the hash of each key to its
//! last record. This serves four purposes:
//!
//! 1. **Finding a row.** [`Writes::find`] looks among the transaction's own records first, and then in the stored table
//!    at the snapshot. So a second `INSERT` of one key sees the first.
//! 2. **Scanning.** [`Writes::uncommitted`] gives a query the records that it must add to the committed rows.
//! 3. **Savepoints.** A [`Savepoint`] is the length of the buffer and of each list. A rollback shortens the lists, and
//!    builds the map of keys again.
//! 4. **Committing.** `commit.rs` compares the keys with the records of other writers, and proposes the batches.
//!
//! Creating a table, or truncating one without a key, begins a new `TopicWrites`, and the earlier one stays for a
//! rollback. After `INSERT …; SAVEPOINT s; TRUNCATE …`, the topic therefore has two, of which only the last counts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_catalog::Topic;
use daybook_record::{
    BatchBuilder, Compression, Record, RecordHeader, TRANSACTION_HEADER, USER_HEADER, header_of, is_author_header,
    partition_of_key,
};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use parking_lot::Mutex;

use crate::write::buffer::Buffer;
use crate::write::error::{RowError, conflict, internal};
use crate::write::event_times::EarliestTime;
use crate::write::key_format::WrittenIdentities;
use crate::write::key_map::KeyMap;
use crate::write::locks::{Lock, LockedKeys};
use crate::write::removals::RemovedRows;
use crate::write::unique::UniqueValues;
use crate::write::{Destination, Encoded, KeyHash, KeyLookup, KeySet, Reads, StoredKeys, WritableTable};
use crate::{RelationError, UNCOMMITTED_OFFSET, Uncommitted, Wanted};

/// The size of a buffered batch. It is small because a lookup by key reads a whole batch.
pub(crate) const BATCH_BYTES: usize = 64 * 1024;
/// More than the header of a batch and the lengths of one record.
const OVERHEAD_BYTES: usize = 96;
/// The two lengths of a record's header.
const HEADER_BYTES: usize = 10;
/// The maximum size of a row. It keeps an entry of the log small enough for other members, whatever the topic allows.
pub const ROW_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The most bytes that one transaction can write. Its temporary file shares the disk with the log, and must not fill
/// it.
const TRANSACTION_BYTES_MAX: usize = 16 << 30;

#[derive(Debug)]
pub struct Writes {
    pub(crate) buffer: Arc<Mutex<Buffer>>,
    /// What was written to each topic. If a name occurs several times, the last entry counts, and the others remain for
    /// a rollback to a savepoint.
    pub(crate) topics: Vec<TopicWrites>,
    /// What the records were computed from.
    pub reads: Reads,
    /// A row *claims* the value that it has in a unique index. For a rollback, these are the claims that other rows
    /// have replaced, each with the index of its topic, its value and its key.
    pub(crate) replaced_claims: Vec<(usize, KeyHash, Bytes)>,
    /// The rows that `FOR UPDATE` and `FOR SHARE` have read, in the order of the statements. The commit groups them by
    /// topic into `locked`.
    pub(crate) locks: Vec<Lock>,
    pub(crate) locked: Vec<LockedKeys>,
    /// The earliest event time that was inserted into each table with a watermark. If a watermark has several entries,
    /// the last one counts.
    pub(crate) event_times: Vec<EarliestTime>,
    /// The value of [`TRANSACTION_HEADER`], once a record has needed it.
    transaction: Option<Bytes>,
}

#[derive(Debug)]
pub(crate) struct TopicWrites {
    pub topic: Arc<Topic>,
    pub start: Start,
    /// The headers that new records get, if the topic has the history of a table.
    author: Vec<RecordHeader>,
    pub batches: Vec<(PartitionIndex, Range<usize>)>,
    /// The last record of each key: the number of its batch, and its number in that batch.
    pub keys: KeyMap<(u32, u32)>,
    /// The keys whose records go to other partitions, or get a later timestamp, than those of a new key
    /// (`destination.rs`). A key keeps its destination for the whole transaction, even if a compaction removes the
    /// records that it follows, so that its records stay in order.
    destinations: KeyMap<Destination>,
    /// Whether a concurrent write to one of the keys is a conflict. After a truncation, any write is one.
    pub is_contested: bool,
    /// Whether the transaction has validated a constraint for the stored rows. Any concurrent write is then a conflict.
    pub is_validated: bool,
    /// The commit compares these three with the records of other writers, as it does `keys`: the decoded keys, the
    /// values in unique indexes, and the rows that were removed from a table without a key.
    pub identities: WrittenIdentities,
    pub unique: UniqueValues,
    pub removed: RemovedRows,
}

/// What the topic has before the records of the transaction: its existing records, or nothing because the transaction
/// has truncated or created it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Existing,
    Truncated,
    Created,
}

/// A state of the writes to which a transaction can roll back. The default is the start of the transaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Savepoint {
    topics: usize,
    bytes: usize,
    replaced_claims: usize,
    locks: usize,
    event_times: usize,
}

/// Looks up keys in a topic, at the snapshot of the transaction.
pub type FindStored<'a> = &'a dyn Fn(KeyLookup<'_>) -> Result<StoredKeys, SqlError>;

/// The rows that some keys have.
#[derive(Debug)]
pub struct Found {
    /// For each key, whether it has a row.
    pub exists: Vec<bool>,
    /// The rows of the keys that have one, in the order of the keys.
    pub rows: RecordBatch,
    /// Whether a key without a row can have had one at the snapshot. Writing such a key is a conflict at the commit.
    pub may_lack_rows: bool,
    /// The columns in which any of the records has a value that does not fit. `rows` has placeholders there.
    pub unfit_columns: Vec<usize>,
    records: Vec<Record>,
}

impl Writes {
    /// Begins without writes. Records that do not fit in memory go to a temporary file in `directory`.
    pub fn new(directory: PathBuf) -> Self {
        Self::with_buffer(Buffer::new(directory))
    }

    pub(crate) fn with_buffer(buffer: Buffer) -> Self {
        Self {
            buffer: Arc::new(Mutex::new(buffer)),
            topics: Vec::new(),
            reads: Reads::default(),
            replaced_claims: Vec::new(),
            locks: Vec::new(),
            locked: Vec::new(),
            event_times: Vec::new(),
            transaction: None,
        }
    }

    pub fn create_topic(&mut self, topic: Topic) {
        self.begin(Arc::new(topic), Start::Created);
    }

    /// Removes all rows of a table without a key. If `has_snapshot`, the commit fails rather than remove later rows.
    pub fn truncate(&mut self, table: &WritableTable, has_snapshot: bool) -> Result<(), SqlError> {
        let before = self.open(table)?;
        let topic = Arc::clone(&before.topic);
        let is_new = before.start == Start::Created;
        self.begin(topic, if is_new { Start::Created } else { Start::Truncated });
        self.open(table)?.is_contested = has_snapshot;
        Ok(())
    }

    /// Makes the commit fail if `topic` has a record after the snapshot.
    pub fn require_unchanged(&mut self, topic: &Arc<Topic>) {
        if self.of_topic(topic.name.as_str()).is_none() {
            self.begin(Arc::clone(topic), Start::Existing);
        }
        if let Some(writes) = self.topics.iter_mut().rfind(|writes| writes.topic.name == topic.name) {
            writes.is_contested = true;
            writes.is_validated = true;
        }
    }

    /// Makes the later records of `table` name their `user` and this transaction.
    pub fn sign(&mut self, table: &WritableTable, user: &str) -> Result<(), SqlError> {
        let random = || {
            let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
            Bytes::from(format!("{:016x}", high ^ low))
        };
        let transaction = header_of(TRANSACTION_HEADER, Some(self.transaction.get_or_insert_with(random).clone()));
        self.open(table)?.author = vec![header_of(USER_HEADER, Some(user.to_owned().into())), transaction];
        Ok(())
    }

    /// Appends the given `rows` of `records`. `destinations` is empty, or comes from [`Self::destinations`] for these rows.
    pub fn push(
        &mut self,
        table: &WritableTable,
        records: &Encoded,
        rows: &[usize],
        destinations: Vec<Option<Destination>>,
        time: TimestampMs,
    ) -> Result<(), RowError> {
        let buffer = Arc::clone(&self.buffer);
        let mut buffer = buffer.lock();
        let writes = self.open(table)?;
        check_size(&buffer)?;

        let count = writes.topic.partitions;
        for (row, destination) in rows.iter().zip(destinations) {
            if let (Some(key), Some(destination)) = (records.key(*row), destination)
                && !destination.is_default(key, count, time)
                && writes.destinations.get(&records.hashes[*row]).is_none()
            {
                writes.destinations.insert(records.hashes[*row], destination);
            }
        }

        // Records without keys stay together, and so in order.
        let shared = match writes.batches.first() {
            // A removal from a table without a key goes to the last partition. Readers take the partitions in ascending
            // order, so they get the row before its removal.
            _ if records.are_removals => PartitionIndex(count - 1),
            Some((first, _)) => *first,
            None => partition_of_key(&time.0.to_be_bytes(), count),
        };
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for row in rows {
            if let Some(destination) = records.hashes.get(*row).and_then(|key| writes.destinations.get(key)) {
                for partition in &destination.partitions {
                    by_partition.entry(*partition).or_default().push((*row, destination.time));
                }
                continue;
            }

            let partition = records.key(*row).filter(|_| count > 1).map_or(shared, |key| partition_of_key(key, count));
            by_partition.entry(partition).or_default().push((*row, time));
        }

        writes.identities.add(table, rows.iter().filter_map(|row| records.key(*row)).map(Bytes::copy_from_slice))?;
        writes.is_contested |= table.definition.replaces_by_key();
        for (partition, rows) in by_partition {
            let mut rest = &rows[..];
            while !rest.is_empty() {
                rest = &rest[writes.push_batch(&mut buffer, partition, records, rest)?..];
            }
        }
        Ok(())
    }

    /// Appends the given `rows` of `records`, whose keys are not columns of `table`. The transaction must have created
    /// the topic or must require it unchanged, because these keys are not compared with those of other writers.
    pub(crate) fn push_with_keys(
        &mut self,
        table: &WritableTable,
        records: &Encoded,
        rows: &[usize],
        time: TimestampMs,
    ) -> Result<(), RowError> {
        let mut buffer = self.buffer.lock();
        check_size(&buffer)?;
        let writes = self.topics.iter_mut().rfind(|writes| writes.topic.name.as_str() == table.definition.topic);
        let writes = writes.filter(|writes| writes.is_validated || writes.start == Start::Created);
        let writes = writes.expect("no other transaction can write to the topic");

        let rows = Vec::from_iter(rows.iter().map(|row| (*row, time)));
        let mut rest = &rows[..];
        while !rest.is_empty() {
            rest = &rest[writes.push_batch(&mut buffer, PartitionIndex(0), records, rest)?..];
        }
        Ok(())
    }

    /// Whether every key of `table` has the destination of a new key, so that [`Self::destinations`] is not needed. It
    /// asks the node, which costs as much as looking up many keys.
    pub fn has_one_destination(&mut self, table: &WritableTable, now: TimestampMs) -> Result<bool, SqlError> {
        let topic = &self.open(table)?.topic;
        let only = PartitionId { topic: topic.id, index: PartitionIndex(0) };
        Ok(topic.partitions == 1 && !table.shard.may_have_later_record(only, now))
    }

    /// Finds where the records of `keys` must go to replace the stored ones. `now` is the time of the transaction. Blocks.
    pub fn destinations(
        &self,
        table: &WritableTable,
        stored: FindStored<'_>,
        keys: &[Bytes],
        now: TimestampMs,
    ) -> Result<Vec<Option<Destination>>, SqlError> {
        let Some(topic) = self.stored_topic(table)? else { return Ok(Vec::new()) };

        let StoredKeys { versions, .. } = stored(KeyLookup { topic, keys, wanted: Wanted::Positions })?;
        let last = versions.iter().map(|versions| versions.split_last());
        Ok(last.map(|last| last.map(|(current, superseded)| Destination::after(current, superseded, now))).collect())
    }

    /// Looks up keys, with the changes of this transaction. Blocks.
    pub fn find(&self, table: &WritableTable, stored: FindStored<'_>, keys: &[Bytes]) -> Result<Found, SqlError> {
        let writes = self.of_topic(&table.definition.topic);
        let mut by_batch = BTreeMap::<_, Vec<_>>::new();
        let mut others = Vec::new();
        for (number, key) in keys.iter().enumerate() {
            match writes.and_then(|writes| Some((writes, writes.keys.get(&KeyHash::of(key))?))) {
                Some((writes, (batch, record))) => {
                    let range = &writes.batches[*batch as usize].1;
                    by_batch.entry((range.start, range.end)).or_default().push((number, *record as usize));
                }
                None => others.push((number, key.clone())),
            }
        }

        let (numbers, others): (Vec<usize>, Vec<Bytes>) = others.into_iter().unzip();
        let lookup = self.stored_topic(table)?.map(|topic| KeyLookup { topic, keys: &others, wanted: Wanted::Records });
        let stored = lookup.map(stored).transpose()?.unwrap_or_default();
        let records = stored.versions.iter().map(|versions| versions.last()?.record.clone());
        let mut found = Vec::from_iter(numbers.into_iter().zip(records).filter_map(|(at, record)| Some((at, record?))));
        for ((start, end), wanted) in by_batch {
            let records = self.buffer.lock().records(&(start..end))?;
            for (number, at) in wanted {
                let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
                found.push((
                    number,
                    Record { key: copy(&records[at].key), value: copy(&records[at].value), ..records[at].clone() },
                ));
            }
        }

        found.sort_unstable_by_key(|(number, _)| *number);
        Ok(Found { may_lack_rows: stored.may_lack_rows(), ..Found::decode(table, keys.len(), found)? })
    }

    /// The keys that the transaction has written to `topic`.
    pub fn written_keys(&self, topic: &str) -> KeySet {
        self.of_topic(topic).into_iter().flat_map(|writes| writes.keys.keys().copied()).collect()
    }

    /// The rows of the keys that the transaction has written to `table`. `None` if they are more than `count_max`, if the
    /// stored rows no longer count, or if a record does not fit the table.
    pub fn written_rows(&self, table: &WritableTable, count_max: usize) -> Result<Option<RecordBatch>, SqlError> {
        let writes = self.of_topic(&table.definition.topic).filter(|writes| writes.start == Start::Existing);
        let Some(writes) = writes.filter(|writes| writes.keys.len() <= count_max) else { return Ok(None) };

        let mut last = Vec::new();
        for batch in BTreeSet::from_iter(writes.keys.keys().filter_map(|key| Some(writes.keys.get(key)?.0))) {
            let records = self.buffer.lock().records(&writes.batches[batch as usize].1)?;
            last.extend(records.into_iter().zip(0..).filter_map(|(record, number)| {
                let position = writes.keys.get(&KeyHash::of(record.key.as_ref()?))?;
                (*position == (batch, number) && record.value.is_some()).then_some(record)
            }));
        }

        let found = Found::decode(table, last.len(), last.into_iter().enumerate().collect())?;
        Ok((found.unfit_columns.is_empty() && !found.exists.contains(&false)).then_some(found.rows))
    }

    /// Whether the transaction has written to `topic`, or has created or truncated it.
    pub fn has_topic(&self, topic: &str) -> bool {
        self.of_topic(topic).is_some()
    }

    /// What a scan of `topic` must add to the log. Later writes do not change it.
    pub fn uncommitted(&self, topic: &str) -> Option<Arc<dyn Uncommitted>> {
        let writes = self.of_topic(topic)?;
        let buffer = Arc::clone(&self.buffer);
        let batches = writes.batches.clone();
        Some(Arc::new(Overlay { buffer, topic: writes.topic.id, start: writes.start, batches }))
    }

    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            topics: self.topics.len(),
            bytes: self.buffer.lock().end(),
            replaced_claims: self.replaced_claims.len(),
            locks: self.locks.len(),
            event_times: self.event_times.len(),
        }
    }

    pub fn roll_back(&mut self, to: Savepoint) -> Result<(), SqlError> {
        self.restore_claims(to.replaced_claims);
        self.topics.truncate(to.topics);
        self.locks.truncate(to.locks);
        self.event_times.truncate(to.event_times);
        for writes in &mut self.topics {
            let kept = writes.batches.partition_point(|(_, range)| range.start < to.bytes);
            if kept < writes.batches.len() && !writes.keys.is_empty() {
                writes.keys = keys_of(&self.buffer.lock(), &writes.batches[..kept])?;
            }
            writes.batches.truncate(kept);
        }
        Ok(())
    }

    /// Whether the commit creates or truncates a topic.
    pub fn replaces_topics(&self) -> bool {
        self.topics.iter().any(|writes| writes.start != Start::Existing)
    }

    /// The topic with the stored rows of `table`. `None` if this transaction has created or truncated it.
    pub fn stored_topic(&self, table: &WritableTable) -> Result<Option<TopicId>, SqlError> {
        match self.of_topic(&table.definition.topic) {
            Some(writes) => Ok((writes.start == Start::Existing).then_some(writes.topic.id)),
            None => Ok(Some(topic_of(table)?.id)),
        }
    }

    pub(crate) fn of_topic(&self, name: &str) -> Option<&TopicWrites> {
        self.topics.iter().rfind(|writes| writes.topic.name.as_str() == name)
    }

    pub(crate) fn open(&mut self, table: &WritableTable) -> Result<&mut TopicWrites, SqlError> {
        let known = self.topics.iter().rposition(|writes| writes.topic.name.as_str() == table.definition.topic);
        let at = known.unwrap_or(self.topics.len());
        if known.is_none() {
            self.begin(topic_of(table)?, Start::Existing);
        }

        let writes = &mut self.topics[at];
        check_writable(&writes.topic, table)?;
        Ok(writes)
    }

    fn begin(&mut self, topic: Arc<Topic>, start: Start) {
        self.topics.push(TopicWrites::new(topic, start));
    }
}

impl TopicWrites {
    pub fn new(topic: Arc<Topic>, start: Start) -> Self {
        Self {
            topic,
            start,
            author: Vec::new(),
            batches: Vec::new(),
            keys: KeyMap::default(),
            destinations: KeyMap::default(),
            is_contested: false,
            is_validated: false,
            identities: WrittenIdentities::default(),
            unique: UniqueValues::default(),
            removed: RemovedRows::default(),
        }
    }

    /// Stores a batch of the first `rows`, and returns their number.
    fn push_batch(
        &mut self,
        buffer: &mut Buffer,
        partition: PartitionIndex,
        records: &Encoded,
        rows: &[(usize, TimestampMs)],
    ) -> Result<usize, RowError> {
        let bytes_max = self.topic.settings.max_message_bytes.min(ROW_BYTES_MAX);
        let mut batch = BatchBuilder::new(Compression::None).capacity(BATCH_BYTES.min(rows.len() * 256));
        let mut headers = Vec::new();
        for (row, time) in rows {
            let key = records.key(*row);
            let value = records.value(*row);
            // An `UPDATE` keeps the headers of the old record, but not its author.
            let own = records.headers(*row).iter().filter(|header| !is_author_header(header));
            headers.clear();
            headers.extend(own.chain(&self.author).cloned());
            let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
            let header_bytes = headers.iter().map(|(name, value)| name.len() + length(value.as_deref()) + HEADER_BYTES);
            let bytes = length(key) + length(value) + header_bytes.sum::<usize>() + OVERHEAD_BYTES;
            if bytes > bytes_max {
                let message = format!("a row has {bytes} bytes, but topic \"{}\" accepts {bytes_max}", self.topic.name);
                let hint = format!("the limit is its config max.message.bytes, and at most {ROW_BYTES_MAX}");
                return Err(RowError::new(
                    *row,
                    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint(hint),
                ));
            }
            if !batch.is_empty() && batch.bytes() + bytes > bytes_max.min(BATCH_BYTES) {
                break;
            }
            batch.push(*time, key, value, &headers);
        }

        let count = batch.len();
        let number = self.batches.len() as u32;
        self.batches.push((partition, buffer.push(batch.build().map_err(internal)?)?));
        let hashes = rows[..count].iter().filter_map(|(row, _)| records.hashes.get(*row));
        self.keys.extend(hashes.zip(0..).map(|(hash, record)| (*hash, (number, record))));
        Ok(count)
    }
}

impl Found {
    /// The record of each key. Fails with SQLSTATE 40001 if a key has no row.
    pub fn into_all_records(self) -> Result<Vec<Record>, SqlError> {
        if self.exists.contains(&false) { Err(conflict()) } else { Ok(self.records) }
    }

    fn decode(table: &WritableTable, keys: usize, found: Vec<(usize, Record)>) -> Result<Self, SqlError> {
        let numbered = |(number, record)| Record { offset: Offset(UNCOMMITTED_OFFSET.0 + number as i64), ..record };
        let records: Vec<_> = found.into_iter().map(numbered).collect();
        let mut exists = vec![false; keys];
        if records.is_empty() {
            let rows = table.no_rows.clone();
            return Ok(Self { exists, rows, may_lack_rows: false, unfit_columns: Vec::new(), records });
        }

        let mut decoded = table.decode(&records)?;
        let unfit_columns = Vec::from_iter(decoded.rejected.iter().flat_map(|each| each.unfit_columns.iter().copied()));

        // These records do not give their primary key. An insert can replace them.
        let without_key = decoded.changes.iter().flatten().filter(|change| !change.kept.is_empty());
        let without_key = Vec::from_iter(without_key.map(|change| change.offset));
        if !without_key.is_empty() {
            let others = records.iter().filter(|record| without_key.binary_search(&record.offset).is_err());
            decoded = table.decode(&Vec::from_iter(others.cloned()))?;
        }

        decoded.offsets.iter().for_each(|offset| exists[(offset.0 - UNCOMMITTED_OFFSET.0) as usize] = true);
        Ok(Self { exists, rows: decoded.rows, may_lack_rows: false, unfit_columns, records })
    }
}

#[derive(Debug)]
struct Overlay {
    buffer: Arc<Mutex<Buffer>>,
    topic: TopicId,
    start: Start,
    batches: Vec<(PartitionIndex, Range<usize>)>,
}

impl Uncommitted for Overlay {
    fn hides_log(&self) -> bool {
        self.start != Start::Existing
    }

    fn batch(&self, number: usize) -> Option<Result<(PartitionId, Vec<Record>), SqlError>> {
        let (index, range) = self.batches.get(number)?;
        Some(
            self.buffer
                .lock()
                .records(range)
                .map(|records| (PartitionId { topic: self.topic, index: *index }, records)),
        )
    }
}

pub(crate) fn keys_of(
    buffer: &Buffer,
    batches: &[(PartitionIndex, Range<usize>)],
) -> Result<KeyMap<(u32, u32)>, SqlError> {
    let mut keys = KeyMap::default();
    for ((_, range), batch) in batches.iter().zip(0..) {
        let records = buffer.records(range)?.into_iter().zip(0..);
        keys.extend(records.filter_map(|(record, number)| Some((KeyHash::of(&record.key?), (batch, number)))));
    }
    Ok(keys)
}

fn check_size(buffer: &Buffer) -> Result<(), SqlError> {
    if buffer.end() > TRANSACTION_BYTES_MAX {
        let message = format!("a transaction can write at most {TRANSACTION_BYTES_MAX} bytes");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
    }
    Ok(())
}

pub(crate) fn check_writable(topic: &Topic, table: &WritableTable) -> Result<(), SqlError> {
    let cause = match &topic.settings {
        settings if settings.mirror_of.is_some() => "is a read-only mirror until ALTER SOURCE … PROMOTE",
        settings if settings.internal => "is internal",
        settings if settings.streams => "is an event topic; append with an event client",
        settings if settings.is_compacted() && table.key.is_empty() => "is compacted; use a table with a PRIMARY KEY",
        _ => return Ok(()),
    };
    Err(SqlError::unsupported(format!("SQL cannot write to topic \"{}\", which {cause}", table.definition.topic)))
}

pub(crate) fn topic_of(table: &WritableTable) -> Result<Arc<Topic>, SqlError> {
    let topic = &table.definition.topic;
    let missing =
        || SqlError::new(sqlstate::UNDEFINED_TABLE, RelationError::UnknownTopic { topic: topic.clone() }.to_string());
    table.shard.catalog().topic(topic).cloned().ok_or_else(missing)
}
