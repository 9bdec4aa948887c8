//! Keeps a stopped sink or view from preventing the removal of deleted events permanently.
//!
//! A scavenge removes deleted events from the disk, but keeps those that a sink or a view has not read yet: such a
//! reader *holds* them. A reader is *overdue* if it has held them for longer than `daybook.sink.hold.ms`. The scavenge
//! then *passes* it, which means that it removes the events anyway.
//!
//! Invariant: the log records up to which offset the readers are passed before an event is removed, so that they notice
//! their loss.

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
        // `Run` is one scavenge. Its method `partition` rewrites the segments, and sets `has_held_events` if it has
        // kept a deleted event for a reader.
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

        // The command of compaction is used here to record that records below `to` can be missing.
        let command = CompactedTo { partition, to, done_to: Offset(0) };
        let is_passed = matches!(self.runtime.block_on(shard.propose(command)), Ok(Ok(_)));
        if is_passed {
            tracing::warn!(%partition, to = to.0, "a scavenge no longer waits for the sinks and views before this offset");
        }
        is_passed
    }
}
