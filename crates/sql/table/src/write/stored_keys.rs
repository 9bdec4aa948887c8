//! Finds the last records of some keys as of the snapshot of a transaction.
//!
//! `INSERT` must know whether a key exists, and `UPDATE` needs the record that it changes. The stored table has these
//! records. But it follows the log on its own thread, so it can be before or after the snapshot. Waiting for it would
//! delay each write that follows another one. [`StoredKeys::at`] therefore distinguishes three cases:
//!
//! 1. **The table is a little behind.** We load its records of these keys into a `LastRecords` in memory, and apply the
//!    remaining records up to the snapshot there. For example, if the table is at offset 98 and the snapshot ends at
//!    100, we decode two records.
//! 2. **The table is far behind.** The lookup fails with [`TABLE_IS_BEHIND`]. The caller waits for the table, and
//!    repeats it.
//! 3. **The table is ahead.** If it has a record of one of the keys that the snapshot does not include, the commit
//!    would have a conflict anyway, so we report that at once. Otherwise its records are those of the snapshot.
//!
//! The lookup also fails while the table has a *misplaced* record, whose key is not the one that SQL gives to its row.
//! A write could neither find nor replace such a row.
//!
//! A *stored table* is the current rows and last records of a table, kept on disk. Its position and the snapshot are
//! *cuts*, which have the end of each partition and its open Kafka transactions at one LSN.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_handle::{Cut, PartitionCut, ShardClient};
use daybook_record::Record;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, TopicId};

use crate::write::WritableTable;
use crate::write::error::{check_interruption, conflict, internal, unreadable};
use crate::{Decoded, FoundKeys, KeyVersion, KeysOfRows, LastRecords, PrimaryKeyFormat, TableDefinition, Wanted};

/// The SQLSTATE of a lookup that must be repeated when the stored table has reached the snapshot. Clients never get it.
pub const TABLE_IS_BEHIND: &str = "DB003";
/// Each lookup decodes the records that are not applied, so it waits if there are more than this.
const UNAPPLIED_OFFSETS_MAX: i64 = 1024;

/// The last records of some keys.
#[derive(Clone, Debug, Default)]
pub struct StoredKeys {
    /// For each key, its last record in each partition. The last of them determines the row.
    pub(crate) versions: Vec<Arc<[KeyVersion]>>,
    /// Whether the table has forgotten deletions that follow the snapshot.
    has_forgotten: bool,
}

/// The keys to look up in a topic.
#[derive(Clone, Copy, Debug)]
pub struct KeyLookup<'k> {
    pub topic: TopicId,
    pub keys: &'k [Bytes],
    pub wanted: Wanted,
}

/// The last lookup of a statement. An update needs the same keys to choose its rows, to change their records, and to
/// find their partitions.
#[derive(Debug)]
pub struct LastLookup {
    topic: TopicId,
    keys: Vec<Bytes>,
    wanted: Wanted,
    snapshot: Lsn,
    found: StoredKeys,
}

impl LastLookup {
    pub fn new(KeyLookup { topic, keys, wanted }: KeyLookup<'_>, snapshot: Lsn, found: StoredKeys) -> Self {
        Self { topic, keys: keys.to_vec(), wanted, snapshot, found }
    }

    /// The result of `lookup`, if this one has all its keys in the same order.
    pub fn repeat(&self, lookup: KeyLookup<'_>, snapshot: Lsn) -> Option<StoredKeys> {
        if (self.topic, self.snapshot) != (lookup.topic, snapshot) || self.wanted < lookup.wanted {
            return None;
        }

        let mut known = self.keys.iter().zip(&self.found.versions);
        let versions_of = |key: &Bytes| known.find(|(known, _)| *known == key).map(|(_, found)| Arc::clone(found));
        let versions = lookup.keys.iter().map(versions_of).collect::<Option<_>>()?;
        Some(StoredKeys { versions, has_forgotten: self.found.has_forgotten })
    }
}

impl StoredKeys {
    /// Finds the last record of each key as of `snapshot`. `stored` is what the stored table has for the keys.
    /// Without one, this reads the whole topic. Fails with SQLSTATE 40001 if a key is known to have changed since
    /// `snapshot`. Blocks.
    pub fn at(
        table: &Arc<WritableTable>,
        lookup: KeyLookup<'_>,
        snapshot: &Cut,
        stored: Option<FoundKeys>,
    ) -> Result<Self, SqlError> {
        let topic = lookup.topic;
        let position = stored.as_ref().map_or_else(Cut::empty, |stored| stored.position.clone());
        // The stored table forgets deleted keys after some time. If it has forgotten deletions that follow the
        // snapshot, a key without records can still have had a row at the snapshot.
        let has_forgotten = stored.as_ref().is_some_and(|stored| stored.forgotten_at > snapshot.lsn);
        let unapplied = snapshot.of_topic(topic).filter(|_| position.lsn < snapshot.lsn);
        let unapplied = unapplied.map(|(id, to)| (id, position.partition(id).cloned().unwrap_or_default(), to));
        let unapplied = Vec::from_iter(unapplied.filter(|(_, from, to)| from != *to));

        let found = match stored {
            Some(stored) if stored.topic != topic => return Err(behind()),
            Some(stored) if unapplied.is_empty() => stored,
            stored => with_unapplied(table, lookup, stored, &unapplied)?,
        };
        if let Some((partition, offset)) = found.misplaced {
            return Err(misplaced(&table.definition, partition, offset));
        }

        let versions = found.into_versions();
        if !versions
            .iter()
            .flat_map(|versions| &**versions)
            .all(|version| is_visible(version, topic, snapshot, &table.shard))
        {
            return Err(conflict());
        }
        Ok(Self { versions, has_forgotten })
    }

    /// Whether a key without records can have been deleted after the snapshot.
    pub(crate) fn may_lack_rows(&self) -> bool {
        self.has_forgotten && self.versions.iter().any(|versions| versions.is_empty())
    }
}

/// Computes the keys that SQL gives to the records of rows. `None` if SQL writes no keys to the table.
pub fn keys_of_rows(definition: &TableDefinition, shard: &ShardClient) -> Option<KeysOfRows> {
    let table = WritableTable::new(definition, shard).ok().filter(|_| definition.replaces_by_key())?;
    Some(keys_of(Arc::new(table)))
}

/// The offset of the first of `records` that would be misplaced in a table with its own topic. `decoded` has their rows.
pub fn first_misplaced(
    table: &TableDefinition,
    shard: &ShardClient,
    records: &[Record],
    decoded: &Decoded,
) -> Result<Option<Offset>, SqlError> {
    let Some((columns, changes)) = table.key_columns().zip(decoded.changes.as_ref()) else { return Ok(None) };
    let values = Vec::from_iter(columns.iter().map(|at| Arc::clone(decoded.rows.column(*at))));
    let primary_keys = PrimaryKeyFormat::of_table(table).and_then(|format| format.encode(&values)).map_err(internal)?;

    // Any spelling of the primary key is right.
    let with_rows = changes.iter().filter_map(|change| Some((change, change.row?)));
    let mut strays = with_rows.filter(|(change, row)| primary_keys.row(*row).data() != &change.key[..]).peekable();
    if strays.peek().is_none() {
        return Ok(None);
    }

    // So is the key that SQL writes, even if the primary key cannot be read from it.
    let keys_of_sql = keys_of_rows(table, shard).filter(|_| table.key_format.is_none());
    let keys_of_sql = keys_of_sql.and_then(|keys_of| keys_of(&decoded.rows));
    let key_at = |offset: Offset| {
        let at = records.binary_search_by_key(&offset, |record| record.offset).ok()?;
        records[at].key.as_ref()
    };
    let misplaced =
        strays.find(|(change, row)| keys_of_sql.as_ref().is_none_or(|keys| Some(&keys[*row]) != key_at(change.offset)));
    Ok(misplaced.map(|(change, _)| change.offset))
}

fn keys_of(table: Arc<WritableTable>) -> KeysOfRows {
    Box::new(move |rows: &RecordBatch| Some(table.deletions(rows).ok()?.keys()))
}

fn with_unapplied(
    table: &Arc<WritableTable>,
    KeyLookup { topic, keys, wanted }: KeyLookup<'_>,
    stored: Option<FoundKeys>,
    unapplied: &[(PartitionId, PartitionCut, &PartitionCut)],
) -> Result<FoundKeys, SqlError> {
    let last = LastRecords::open(&table.definition, topic, &table.shard, None).map_err(unreadable)?;
    let mut last = last.checking_keys(Some(keys_of(Arc::clone(table))));

    let is_stored = stored.is_some();
    if let Some(stored) = stored {
        let offsets: i64 = unapplied.iter().map(|(_, from, to)| to.end.0 - from.end.0).sum();
        let used = || unapplied.iter().map(|(id, from, to)| table.shard.offset_gaps(*id).count(from.end..to.end));
        let is_far_behind = offsets > UNAPPLIED_OFFSETS_MAX && used().sum::<i64>() > UNAPPLIED_OFFSETS_MAX;
        // If a record is misplaced, an unapplied one can correct it. Only the stored table can decide that.
        if is_far_behind || stored.misplaced.is_some() {
            return Err(behind());
        }
        last.restore(stored).map_err(unreadable)?;
    }

    for (partition, from, to) in unapplied {
        for chunk in table.shard.visible(*partition, from, to) {
            check_interruption()?;
            let chunk = chunk.map_err(|error| if is_stored { behind() } else { unreadable(error) })?;
            last.apply(chunk, partition.index).map_err(unreadable)?;
        }
    }
    last.find(keys, wanted).map_err(unreadable)
}

/// Whether `version` is certain to be visible at `snapshot`. A version does not name its producer. So if a Kafka
/// transaction that was open at the snapshot has ended since, any record from its first offset on can belong to it, and
/// counts as invisible.
fn is_visible(version: &KeyVersion, topic: TopicId, snapshot: &Cut, shard: &ShardClient) -> bool {
    let partition = PartitionId { topic, index: version.partition };
    let Some(cut) = snapshot.partition(partition).filter(|cut| version.offset < cut.end) else { return false };
    let mut earlier = cut.open.iter().filter(|(_, first)| *first <= version.offset).peekable();
    if earlier.peek().is_none() {
        return true;
    }

    let now = shard.cut_of(&[topic]);
    earlier.all(|open| now.partition(partition).is_some_and(|now| now.open.contains(open)))
}

fn behind() -> SqlError {
    SqlError::new(TABLE_IS_BEHIND, "the table has not applied the records of its topic yet")
}

/// The error for a misplaced record. Its row is under another key than SQL would use, so SQL could neither find nor
/// replace it.
fn misplaced(table: &TableDefinition, partition: PartitionIndex, offset: Offset) -> SqlError {
    let message = format!(
        "the key of the record at offset {offset} in partition {partition} of topic \"{}\" is not the primary key of its row",
        table.topic
    );
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("without a KEY FORMAT, a key must be the text of its only column, or a JSON object of its columns without spaces")
        .with_hint("delete that record with a tombstone, and write it with the right key")
}
