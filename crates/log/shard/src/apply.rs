//! Connects consensus to the state of the shard. Consensus delivers each committed entry here, on the shard's thread,
//! and this file passes it to the state machine. It also begins checkpoints, and decides when a *flush* moves records
//! from memory to their files.
//!
//! Consensus does not notice a panic of this task, so a panic is converted into an error, which stops the shard.
//!
//! A *shard* is one Raft group with its state. A *checkpoint* stores that state durably, so that older entries of the
//! log can be freed. A flush only frees memory. `share` divides the limit of memory among the shards of one node.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, OnceLock};

use daybook_command::state_machine::{ApplyError, EntryId, StateMachine, catch_panic};
use daybook_command::{Command, Entry, Outcome};
use daybook_consensus::{ApplyTarget, BudgetShare, Checkpoint, CheckpointError, Consensus, Flush};
use daybook_kv::Store;
use daybook_types::Lsn;

use crate::checkpoint;
use crate::flush::Flusher;
use crate::log_time::LogTime;

pub(crate) type Engine = Consensus<Applier>;

/// Flushes per `checkpoint_bytes`.
const FLUSHES_PER_CHECKPOINT: usize = 4;
/// The records of a partition that are only in memory are its *tail*. A tail is flushed if it has at least
/// `checkpoint_bytes` divided by this. Smaller ones are not worth a write.
const FLUSHED_TAILS_MAX: usize = 1024;

/// The state machine, and the stores that receive its checkpoints.
pub(crate) struct Applier {
    pub machine: Box<dyn StateMachine>,
    pub kv: Arc<Store>,
    pub flusher: Arc<Flusher>,
    pub log_time: LogTime,
    /// Bytes of entries between checkpoints.
    pub checkpoint_bytes: usize,
    pub share: BudgetShare,
    /// Bytes of entries since the last flush or checkpoint began.
    pub new_bytes: usize,
    pub crash: Crash,
}

/// Why the state machine cannot continue, once that has happened.
#[derive(Clone, Default)]
pub(crate) struct Crash(Arc<OnceLock<Arc<str>>>);

impl Crash {
    pub fn cause(&self) -> Option<&Arc<str>> {
        self.0.get()
    }

    fn report(&self, action: &str, error: &ApplyError) -> io::Error {
        let cause = format!("cannot {action}: {error}");
        tracing::error!("{cause}");

        self.0.get_or_init(|| cause.as_str().into());
        io::Error::other(cause)
    }
}

impl ApplyTarget for Applier {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> io::Result<Vec<Outcome>> {
        self.log_time.advance_to(entry.time);
        self.new_bytes += entry.commands.iter().map(Command::bytes).sum::<usize>();

        let applied = catch_panic(|| {
            let outcomes = self.machine.apply(at, entry)?;
            assert_eq!(outcomes.len(), entry.commands.len(), "each command has one outcome");
            Ok(outcomes)
        });
        applied.flatten().map_err(|error| {
            let names: BTreeSet<_> = entry.commands.iter().map(Command::name).collect();
            let names = Vec::from_iter(names).join(", ");
            self.crash.report(&format!("apply the entry at LSN {} of term {} ({names})", at.lsn, at.term), &error)
        })
    }

    fn apply_empty(&mut self, at: EntryId) {
        self.machine.apply_empty(at);
    }

    fn begin_checkpoint(&mut self) -> Checkpoint {
        self.new_bytes = 0;
        let begun = catch_panic(|| {
            let mut content = self.machine.take_checkpoint();
            content.ops.push(self.log_time.to_op());
            checkpoint::begin(content, Arc::clone(&self.kv), Arc::clone(&self.flusher))
        });

        let crash = self.crash.clone();
        Box::new(move |meta| {
            let written = begun.and_then(|write| catch_panic(|| write(meta)));
            written.map_err(|error| CheckpointError {
                cause: crash.report("store the state", &error).to_string().into(),
            })?
        })
    }

    fn begin_flush(&mut self, at: Lsn) -> Option<Flush> {
        let bytes_max = self.share.of_memory(self.checkpoint_bytes);
        if self.new_bytes < bytes_max / FLUSHES_PER_CHECKPOINT || self.flusher.is_paused() {
            return None;
        }

        self.new_bytes = 0;
        let tails = catch_panic(|| self.machine.large_tails(bytes_max / FLUSHED_TAILS_MAX));
        if tails.as_ref().is_ok_and(Vec::is_empty) {
            return None;
        }

        let flusher = Arc::clone(&self.flusher);
        let crash = self.crash.clone();
        Some(Box::new(move || match tails.and_then(|tails| catch_panic(|| flusher.flush(at, tails))) {
            Ok(flushed) => flushed.map_err(io::Error::other),
            Err(error) => Err(crash.report(&format!("store the records up to LSN {at}"), &error)),
        }))
    }

    fn is_flush_overdue(&self) -> bool {
        self.new_bytes >= self.share.of_memory(self.checkpoint_bytes)
    }
}
