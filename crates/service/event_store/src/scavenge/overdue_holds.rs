//! Passes the sinks and views that have held deleted events for longer than `daybook.sink.hold.ms` (decision 278).
//!
//! Invariant: the log records how far the readers are passed before an event is removed, so that they notice their loss.

use daybook_command::CompactedTo;
use daybook_types::{Offset, PartitionId};

use super::{Run, ScavengeError};

impl Run {
    /// Scavenges a partition. If readers have kept events in it and are overdue, it passes them and does that again.
    pub(super) fn partition_up_to_limit(
        &mut self,
        id: PartitionId,
        index_interval_bytes: u64,
    ) -> Result<(), ScavengeError> {
        let in_other_partitions = std::mem::take(&mut self.has_held_events);
        self.partition(id, index_interval_bytes)?;

        if self.has_held_events && self.pass_overdue_readers(id) {
            self.has_held_events = false;
            self.partition(id, index_interval_bytes)?;
        }
        self.has_held_events |= in_other_partitions;
        Ok(())
    }

    /// Returns false if no reader is overdue, or if the log has not taken the command. A later run then tries again.
    fn pass_overdue_readers(&self, partition: PartitionId) -> bool {
        let shard = &self.store.shard;
        let Some(to) = self.store.scavenger.guard.end_of_overdue_holds(shard, partition) else { return false };

        let command = CompactedTo { partition, to, done_to: Offset(0) };
        let is_passed = matches!(self.runtime.block_on(shard.propose(command)), Ok(Ok(_)));
        if is_passed {
            tracing::warn!(%partition, to = to.0, "a scavenge no longer waits for the sinks and views before this offset");
        }
        is_passed
    }
}
