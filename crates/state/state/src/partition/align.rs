//! Gives the two copies of a spread partition the same end, after one of their logs has lost entries.
//!
//! A *spread* partition is in two Raft groups. The *main shard* has its offsets, and a *data shard* has its records, in
//! the copy that is called the *replica*. After a recovery, one copy can be shorter. It is extended with *fillers*,
//! which are batches without data, so that no offset is used twice. A transaction that is open only in the data shard
//! gets its marker here, because the lost entries will never deliver it.

use daybook_types::{Offset, ProducerEpoch, ProducerId};

use crate::partition::{AppendContext, Partition, show};

impl Partition {
    /// Extends a replica to `to`, over offsets whose batches it lacks. For an open transaction and its first offset,
    /// `lost_outcome` says whether it commits, if its marker is among them. Only a recovery calls it, and never an
    /// entry of the log.
    pub fn skip_lost(
        &mut self,
        to: Offset,
        at: AppendContext,
        lost_outcome: impl Fn(ProducerId, Offset) -> Option<bool>,
    ) {
        for (first, producer) in self.open.clone() {
            if let Some(commits) = lost_outcome(producer, first).filter(|_| self.stored().end < to) {
                let epoch = self.producer(producer).map_or(ProducerEpoch(0), |(epoch, _)| epoch);
                show(&[self.end_transaction(producer, epoch, commits, at)]);
            }
        }
        self.fill_to(to, at.time, at);
    }

    /// Extends the shorter of this partition and `replica` with fillers. No record is removed. Only a recovery calls
    /// it, and never an entry of the log.
    pub fn align(&mut self, replica: &mut Self, at: AppendContext) {
        // These transactions would never get their markers. If the replica is behind, each has one among its missing offsets.
        let is_behind = replica.stored().end < self.stored().end;
        for (first, producer) in &replica.open - &self.open {
            let commits = is_behind && self.log.look(|tail| tail.aborted.of_record(producer, first).is_none());
            let epoch = replica.producer(producer).map_or(ProducerEpoch(0), |(epoch, _)| epoch);
            show(&[replica.end_transaction(producer, epoch, commits, at)]);
        }

        let end = self.stored().end.max(replica.stored().end);
        let is_more_compacted = replica.compaction.bounds.to > self.compaction.bounds.to;
        let compaction = if is_more_compacted { &replica.compaction } else { &self.compaction }.clone();

        for copy in [self, replica] {
            copy.fill_to(end, at.time, at);
            if copy.compaction != compaction {
                copy.compaction = compaction.clone();
                copy.log.show_compaction(compaction.bounds);
                copy.changed.partition = true;
                copy.changed.compaction = true;
            }
        }
    }
}
