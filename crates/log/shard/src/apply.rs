//! The caller of apply: consensus delivers each committed entry here, on the shard's thread.

use std::io;
use std::sync::Arc;

use daybook_command::{Entry, Outcome};
use daybook_consensus::{ApplyTarget, Checkpoint, Consensus};
use daybook_kv::Store;
use daybook_segment::PartitionStore;
use daybook_state_machine::{EntryId, StateMachine};

use crate::checkpoint;
use crate::log_time::LogTime;

pub(crate) type Engine = Consensus<Applier>;

/// The state machine, and the stores that receive its checkpoints.
pub(crate) struct Applier {
    pub machine: Box<dyn StateMachine>,
    pub kv: Arc<Store>,
    pub files: Arc<PartitionStore>,
    pub log_time: LogTime,
}

impl ApplyTarget for Applier {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> io::Result<Vec<Outcome>> {
        self.log_time.advance_to(entry.time);
        self.machine.apply(at, entry).map_err(io::Error::other)
    }

    fn apply_empty(&mut self, at: EntryId) {
        self.machine.apply_empty(at);
    }

    fn begin_checkpoint(&mut self) -> Checkpoint {
        let mut content = self.machine.take_checkpoint();
        content.ops.push(self.log_time.to_op());
        checkpoint::begin(content, Arc::clone(&self.kv), Arc::clone(&self.files))
    }
}
