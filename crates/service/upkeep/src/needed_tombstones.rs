//! Finds the expired tombstones that a table still needs, because they delete a row in another partition (decision 23).

use std::ops::Range;

use daybook_catalog::Topic;
use daybook_handle::{ReadError, ShardHandle};
use daybook_record::{Record, batches, decode};
use daybook_types::{Offset, PartitionId};

use crate::cleaner::Worker;
use crate::compact::READ_BYTES;
use crate::error::CleanerError;
use crate::key_map::KeyMap;
use crate::rewrite::Pace;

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
        // The replica can be ahead of the tables and partitions that this member knows.
        if holder.is_data_shard() {
            self.runtime.block_on(self.shard.catch_up())?;
        }
        if topic.partitions == 1 || !(self.options.has_keyed_table)(&self.shard.definitions(), topic.name.as_str()) {
            return Ok((Vec::new(), below));
        }

        let mut tombstones = KeyMap::new(self.options.key_map_bytes_max);
        let mut checked = below;
        Self::for_each_record(holder, partition, Offset(0)..below, pace, |record| {
            if let (Some(key), None) = (&record.key, &record.value)
                && record.offset < checked
                && tombstones.put(key, record.offset).is_err()
            {
                checked = record.offset;
            }
        })?;

        let mut needed = Vec::new();
        for other in topic.partition_ids().filter(|other| *other != partition) {
            let Some(ends) = self.shard.partition(other).filter(|_| !tombstones.is_empty()) else { break };
            let searched =
                Self::for_each_record(&self.shard, other, ends.start_offset..ends.end_offset, pace, |record| {
                    if let (Some(key), Some(_)) = (&record.key, &record.value) {
                        needed.extend(tombstones.remove(key));
                    }
                });
            match searched {
                Err(CleanerError::Read(ReadError::Unavailable { .. })) => return Ok((Vec::new(), Offset(0))),
                searched => searched?,
            }
        }

        needed.sort_unstable();
        Ok((needed, checked))
    }

    /// Includes the records of open transactions, which can still commit, and can continue beyond `offsets`.
    fn for_each_record(
        shard: &ShardHandle,
        partition: PartitionId,
        offsets: Range<Offset>,
        pace: &mut Pace,
        mut each: impl FnMut(&Record),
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
                    decode(&batch)?.records.iter().for_each(&mut each);
                }
            }
            next = fetched.next_offset;
        }
        Ok(())
    }
}
