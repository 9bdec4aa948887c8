//! Finds the last records of keys at the snapshot of a transaction (decision 176).
//!
//! They come from the stored table, and from the records that it has not applied yet. A write therefore waits for its
//! table only if that is far behind.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_handle::{Cut, PartitionCut, ShardClient};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Offset, PartitionId, PartitionIndex, TopicId};

use crate::write::WritableTable;
use crate::write::error::{check_interruption, conflict, unreadable};
use crate::{FoundKeys, KeyVersion, KeysOfRows, LastRecords, TableDefinition};

/// The SQLSTATE of a lookup that must be repeated when the stored table has reached the snapshot. Clients never get it.
pub const TABLE_IS_BEHIND: &str = "DB003";
/// Each lookup decodes the records that are not applied, so it waits if there are more than this.
const UNAPPLIED_OFFSETS_MAX: i64 = 1024;

/// The last records of some keys.
#[derive(Debug, Default)]
pub struct StoredKeys {
    /// For each key, its last record in each partition. The last of them determines the row.
    pub(crate) versions: Vec<Vec<KeyVersion>>,
    /// Whether a key without records can have been deleted after the snapshot.
    pub(crate) may_lack_rows: bool,
}

impl StoredKeys {
    /// Finds the last record of each of `keys` as of `snapshot`. `stored` is what the stored table has for `keys`.
    /// Without one, this reads the whole topic. Fails with SQLSTATE 40001 if a key is known to have changed since
    /// `snapshot`. Blocks.
    pub fn at(
        table: &Arc<WritableTable>,
        topic: TopicId,
        snapshot: &Cut,
        keys: &[Bytes],
        stored: Option<FoundKeys>,
    ) -> Result<Self, SqlError> {
        let position = stored.as_ref().map_or_else(Cut::empty, |stored| stored.position.clone());
        let is_after_snapshot = stored.as_ref().is_some_and(|stored| stored.forgotten_at > snapshot.lsn);
        let unapplied = snapshot.of_topic(topic).filter(|_| position.lsn < snapshot.lsn);
        let unapplied = unapplied.map(|(id, to)| (id, position.partition(id).cloned().unwrap_or_default(), to));
        let unapplied = Vec::from_iter(unapplied.filter(|(_, from, to)| from != *to));

        let found = match stored {
            Some(stored) if stored.topic != topic => return Err(behind()),
            Some(stored) if unapplied.is_empty() => stored,
            stored => with_unapplied(table, topic, keys, stored, &unapplied)?,
        };
        if let Some((partition, offset)) = found.misplaced {
            return Err(misplaced(&table.definition, partition, offset));
        }

        let versions = found.into_versions();
        if !versions.iter().flatten().all(|version| is_visible(version, topic, snapshot, &table.shard)) {
            return Err(conflict());
        }
        Ok(Self { may_lack_rows: is_after_snapshot && versions.iter().any(Vec::is_empty), versions })
    }
}

/// Computes the keys that SQL gives to the records of rows. `None` if SQL writes no keys to the table.
pub fn keys_of_rows(definition: &TableDefinition, shard: &ShardClient) -> Option<KeysOfRows> {
    let table = WritableTable::new(definition, shard).ok().filter(|_| definition.replaces_by_key())?;
    Some(keys_of(Arc::new(table)))
}

fn keys_of(table: Arc<WritableTable>) -> KeysOfRows {
    Box::new(move |rows: &RecordBatch| Some(table.deletions(rows).ok()?.keys()))
}

fn with_unapplied(
    table: &Arc<WritableTable>,
    topic: TopicId,
    keys: &[Bytes],
    stored: Option<FoundKeys>,
    unapplied: &[(PartitionId, PartitionCut, &PartitionCut)],
) -> Result<FoundKeys, SqlError> {
    let last = LastRecords::open(&table.definition, topic, &table.shard, None).map_err(unreadable)?;
    let mut last = last.checking_keys(Some(keys_of(Arc::clone(table))));

    let is_stored = stored.is_some();
    if let Some(stored) = stored {
        let offsets: i64 = unapplied.iter().map(|(_, from, to)| to.end.0 - from.end.0).sum();
        // One of the records can correct a misplaced one.
        if offsets > UNAPPLIED_OFFSETS_MAX || stored.misplaced.is_some() {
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
    last.find(keys).map_err(unreadable)
}

/// A version does not name its producer. If a transaction that was open at the snapshot has ended since, any later offset
/// can belong to it.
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

/// A row under another key could be neither found nor replaced.
fn misplaced(table: &TableDefinition, partition: PartitionIndex, offset: Offset) -> SqlError {
    let message = format!(
        "the key of the record at offset {offset} in partition {partition} of topic \"{}\" is not the primary key of its row",
        table.topic
    );
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("without a KEY FORMAT, a key must be the text of its only column, or a JSON object of its columns without spaces")
        .with_hint("delete that record with a tombstone, and write it with the right key")
}
