//! The caller of apply: consensus delivers each committed entry here, on the shard's thread.

use std::io;
use std::sync::Arc;

use daybook_command::{Command, Entry, Outcome};
use daybook_consensus::{ApplyTarget, Checkpoint, Consensus, Flush};
use daybook_kv::Store;
use daybook_state_machine::{EntryId, StateMachine};
use daybook_types::Lsn;

use crate::checkpoint;
use crate::flush::Flusher;
use crate::log_time::LogTime;

pub(crate) type Engine = Consensus<Applier>;

/// Flushes per `checkpoint_bytes`.
const FLUSHES_PER_CHECKPOINT: usize = 4;
/// A tail is flushed if it has at least `checkpoint_bytes` divided by this. Smaller ones are not worth a write.
const FLUSHED_TAILS_MAX: usize = 1024;

/// The state machine, and the stores that receive its checkpoints.
pub(crate) struct Applier {
    pub machine: Box<dyn StateMachine>,
    pub kv: Arc<Store>,
    pub flusher: Arc<Flusher>,
    pub log_time: LogTime,
    /// Bytes of entries between checkpoints.
    pub checkpoint_bytes: usize,
    /// Bytes of entries since the last flush or checkpoint began.
    pub new_bytes: usize,
}

impl ApplyTarget for Applier {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> io::Result<Vec<Outcome>> {
        self.log_time.advance_to(entry.time);
        self.new_bytes += entry.commands.iter().map(Command::bytes).sum::<usize>();
        self.machine.apply(at, entry).map_err(io::Error::other)
    }

    fn apply_empty(&mut self, at: EntryId) {
        self.machine.apply_empty(at);
    }

    fn begin_checkpoint(&mut self) -> Checkpoint {
        let mut content = self.machine.take_checkpoint();
        content.ops.push(self.log_time.to_op());
        self.new_bytes = 0;
        checkpoint::begin(content, Arc::clone(&self.kv), Arc::clone(&self.flusher))
    }

    fn begin_flush(&mut self, at: Lsn) -> Option<Flush> {
        if self.new_bytes < self.checkpoint_bytes / FLUSHES_PER_CHECKPOINT || self.flusher.is_paused() {
            return None;
        }
        self.new_bytes = 0;
        let tails = self.machine.large_tails(self.checkpoint_bytes / FLUSHED_TAILS_MAX);
        if tails.is_empty() {
            return None;
        }
        let flusher = Arc::clone(&self.flusher);
        Some(Box::new(move || flusher.flush(at, tails).map_err(io::Error::other)))
    }

    fn is_flush_overdue(&self) -> bool {
        self.new_bytes >= self.checkpoint_bytes
    }
}
