//! Collects the content of a checkpoint from the state, and builds the state from a checkpoint at a start.
//!
//! Both only iterate over the *kinds* of state, such as topics and users, each of which knows its own encoding. The
//! shard writes the content to the files. After a restore, the recent *steps* are rebuilt from the stored history. They
//! say how each entry has changed the partitions, and a view that is behind the checkpoint needs them to catch up.

use std::sync::Arc;

use daybook_command::state_machine::CheckpointContent;
use daybook_kv::Store;
use daybook_types::{Lsn, PartitionId};

use crate::apply::kinds::KINDS;
use crate::apply::restore_error::RestoreError;
use crate::apply::state::ShardState;
use crate::apply::steps::{Cuts, Steps};

impl ShardState {
    /// The state as of the last checkpoint; empty if there was none.
    pub fn restore(kv: &Arc<Store>) -> Result<Self, RestoreError> {
        Self::empty().load(kv)
    }

    pub(crate) fn load(mut self, kv: &Arc<Store>) -> Result<Self, RestoreError> {
        for kind in KINDS {
            kind.restore(&mut self, kv)?;
        }
        *self.derived.steps.write() = self.stored_steps();
        self.publish(self.applied);
        Ok(self)
    }

    /// Rebuilds the steps that lead to the checkpoint. A *cut* is the end of a partition with its open transactions. If
    /// the history does not lead to the restored cuts, the steps begin at the checkpoint.
    fn stored_steps(&self) -> Steps {
        let cuts: Cuts = self.partitions.iter().map(|(id, partition)| (*id, partition.cut())).collect();
        let existed =
            |id: &PartitionId, lsn: Lsn| cuts.contains_key(id) && self.derived.removal(id.topic).created <= lsn;

        let steps = self.derived.history().exact_steps(&existed);
        let steps = steps.and_then(|steps| steps.up_to_checkpoint(self.applied, self.clock, &cuts));
        steps.unwrap_or_else(|| Steps::new(self.applied, cuts.into_iter()).with_clock(self.clock))
    }

    pub(crate) fn take_checkpoint_content(&mut self) -> CheckpointContent {
        let mut content = CheckpointContent::default();
        for kind in KINDS {
            kind.checkpoint(self, &mut content);
        }
        content
    }
}
