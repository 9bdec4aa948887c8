//! Finds the tombstones that compaction must keep although their `delete.retention.ms` has passed, because a table
//! still needs them.
//!
//! As in Kafka, a tombstone removes only the records of its own partition whose keys have the same bytes. For a table, it
//! also deletes a row in another partition, or with another spelling of the key. That record stays, so the tombstone must
//! stay too. Otherwise a table that reads the topic again would get the deleted row.
//!
//! For example, the keys `7` and `{"id":7}` can mean the same row. For each table, the search first puts the rows of
//! the expired tombstones into a `KeyMap`, a map of limited size from keys to offsets. It then reads all partitions for
//! a remaining record of these rows.
//!
//! `Worker` (in `cleaner.rs`) runs retention and compaction on a thread of its own, on each member. It cannot decode
//! keys, so its `options` have two functions from the SQL layer. `row_identities` returns an `IdentifyRows` for the
//! tables of a topic that need one. `has_keyed_table` says whether any table keeps the last row of each key. `Pace`
//! limits the bytes that are read per second.

use std::ops::Range;

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_handle::{ReadError, ShardHandle};
use daybook_record::{Record, batches, decode};
use daybook_types::{Offset, PartitionId};

use crate::cleaner::Worker;
use crate::compact::READ_BYTES;
use crate::error::CleanerError;
use crate::key_map::KeyMap;
use crate::rewrite::Pace;

/// A decoded key can be much larger than its bytes, so only this many are in memory at once.
const RECORDS_MAX: usize = 64;

/// Returns bytes for each record, which are equal for the records that change the same row of a table.
pub type IdentifyRows = Box<dyn FnMut(&[Record], PartitionId) -> Result<Vec<Bytes>, String>>;

impl Worker {
    /// Returns the ascending offsets of the tombstones that must be kept, and the offset up to which tombstones were
    /// checked. That is `below`, unless their keys do not fit into a key map or another partition is unavailable.
    pub(crate) fn needed_tombstones(
        &self,
        holder: &ShardHandle,
        topic: &Topic,
        partition: PartitionId,
        below: Offset,
        pace: &mut Pace,
    ) -> Result<(Vec<Offset>, Offset), CleanerError> {
        // `holder` is the shard with the files of the partition. If that is a data shard, it can be ahead of the main
        // shard (`self.shard`), from which this member knows the tables and partitions.
        if holder.is_data_shard() {
            self.runtime.block_on(self.shard.catch_up())?;
        }
        let name = topic.name.as_str();
        let failed = |cause| CleanerError::Keys { cause };
        let mut tables = (self.options.row_identities)(&self.shard, name).map_err(failed)?;
        // Even if the bytes of a key identify its row, a tombstone can delete a row in another partition.
        if tables.is_empty() && topic.partitions > 1 && (self.options.has_keyed_table)(&self.shard.definitions(), name)
        {
            tables.push(Box::new(|records, _| {
                Ok(records.iter().map(|record| record.key.clone().unwrap_or_default()).collect())
            }));
        }

        let mut needed = Vec::new();
        let mut checked = below;
        for mut identify in tables {
            let mut tombstones = KeyMap::new(self.options.key_map_bytes_max);
            Self::for_each_batch(holder, partition, Offset(0)..checked, pace, |mut records| {
                records.retain(|record| record.key.is_some() && record.value.is_none());
                for (row, record) in identify(&records, partition).map_err(failed)?.iter().zip(&records) {
                    if record.offset < checked && tombstones.put(row, record.offset).is_err() {
                        checked = record.offset;
                    }
                }
                Ok(())
            })?;

            for searched in topic.partition_ids() {
                let Some(ends) = self.shard.partition(searched).filter(|_| !tombstones.is_empty()) else { break };
                let (shard, end) =
                    if searched == partition { (holder, checked) } else { (&self.shard, ends.end_offset) };
                let result = Self::for_each_batch(shard, searched, ends.start_offset..end, pace, |mut records| {
                    records.retain(|record| record.key.is_some() && record.value.is_some());
                    for (row, record) in identify(&records, searched).map_err(failed)?.iter().zip(&records) {
                        // In its own partition, a tombstone deletes only earlier records. In another one, any record of
                        // the row counts.
                        if searched != partition || tombstones.latest(row) > Some(record.offset) {
                            needed.extend(tombstones.remove(row));
                        }
                    }
                    Ok(())
                });
                match result {
                    // Without that partition, no tombstone is known to be unneeded. The offset 0 keeps all of them.
                    Err(CleanerError::Read(ReadError::Unavailable { .. })) => return Ok((Vec::new(), Offset(0))),
                    result => result?,
                }
            }
        }

        needed.sort_unstable();
        Ok((needed, checked))
    }

    /// Includes the records of open transactions, which can still commit, and can continue beyond `offsets`.
    pub(crate) fn for_each_batch(
        shard: &ShardHandle,
        partition: PartitionId,
        offsets: Range<Offset>,
        pace: &mut Pace,
        mut each: impl FnMut(Vec<Record>) -> Result<(), CleanerError>,
    ) -> Result<(), CleanerError> {
        let mut next = offsets.start;
        while next < offsets.end {
            let fetched = match shard.read(partition, next, READ_BYTES, true) {
                Ok(fetched) if fetched.next_offset > next => fetched,
                Ok(_) | Err(ReadError::UnknownPartition { .. }) => break,
                Err(ReadError::OffsetOutOfRange { start, .. }) if start > next => {
                    next = start;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            for batch in batches(fetched.to_bytes()?) {
                let (header, batch) = batch?;
                pace.worked(header.batch_bytes as u64)?;
                if !header.is_control() {
                    // Invalid records are not rows of any table.
                    decode(&batch)?.records.chunks(RECORDS_MAX).try_for_each(|part| each(part.to_vec()))?;
                }
            }
            next = fetched.next_offset;
        }
        Ok(())
    }
}
