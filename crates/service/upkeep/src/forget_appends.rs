//! Lets the log forget the LSNs of records that compaction has removed.
//!
//! For a topic with several partitions, the log remembers at which LSN each append was made, so that tables can order
//! the records of a key across partitions. In a compacted topic, that list would grow with all writes, and not with the
//! number of keys. So after a compaction, the leader finds the appends of which no record is left, and proposes
//! `ForgetAppends`.
//!
//! `Worker` (in `cleaner.rs`) runs retention and compaction on a thread of its own, on each member. `self.shard` is the
//! main log, which has that list: `append_lsns` returns a part of it, with the first offset of each append. An *LSN* is
//! the number of an entry of that log. `leader` returns a handle for proposals if this member leads the partition, and
//! `Pace` limits the bytes that are read per second.

use std::ops::Range;

use daybook_command::ForgetAppends;
use daybook_handle::{ShardClient, ShardHandle};
use daybook_types::{Offset, PartitionId};

use crate::cleaner::Worker;
use crate::error::CleanerError;
use crate::rewrite::Pace;

/// The LSNs of fewer appends take a few kilobytes, which is not worth reading their records.
const APPENDS_MIN: usize = 1024;

impl Worker {
    /// Call it after the files of the partition are compacted up to `to`. `holder` is the shard that has them. Does
    /// nothing on a follower.
    pub(crate) fn forget_appends(
        &self,
        holder: &ShardHandle,
        partition: PartitionId,
        to: Offset,
        pace: &mut Pace,
    ) -> Result<(), CleanerError> {
        let Some(leader) = self.leader(holder) else { return Ok(()) };
        let main = ShardClient::from(self.shard.clone());

        let mut from = Offset(0);
        loop {
            // An append ends where the next one begins. So the last one of this part is not judged, and begins the next
            // part.
            let appends = main.append_lsns(partition, from..to)?;
            let Some(&(end, _)) = appends.last().filter(|_| appends.len() >= APPENDS_MIN) else { return Ok(()) };

            let mut has_records = vec![false; appends.len()];
            Self::for_each_batch(holder, partition, appends[0].0..end, pace, |records| {
                for record in records {
                    if let Some(at) = appends.partition_point(|(first, _)| *first <= record.offset).checked_sub(1) {
                        has_records[at] = true;
                    }
                }
                Ok(())
            })?;

            let mut offsets: Vec<Range<Offset>> = Vec::new();
            for (pair, _) in appends.windows(2).zip(has_records).filter(|(_, has_records)| !has_records) {
                match offsets.last_mut() {
                    Some(last) if last.end == pair[0].0 => last.end = pair[1].0,
                    _ => offsets.push(pair[0].0..pair[1].0),
                }
            }
            if !offsets.is_empty() {
                self.runtime.block_on(leader.propose(ForgetAppends { partition, offsets }))?;
            }
            from = end;
        }
    }
}
