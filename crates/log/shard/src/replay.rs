//! Applies entries to a shard that is not running.
//!
//! A restore, a recovery or a promotion has a checkpoint and later entries, from a WAL or from the bucket. It needs the
//! resulting state on disk before any server starts. `Replay` applies the entries with the ordinary code, but without
//! consensus, and writes checkpoints at intervals to limit its memory.
//!
//! A *shard* is one Raft group with its state, and a *checkpoint* is that state on disk as of one entry. The *bucket*
//! is the object storage to which the log is uploaded. In a *promotion*, a member in a second region takes over after
//! the first is lost. `kv` is the key-value store with all state other than records.

use std::io;
use std::path::Path;
use std::sync::Arc;

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{Command, CompactedTo, Decision, Entry};
use daybook_consensus::{ApplyTarget, BudgetShare, RaftMeta, record_kind};
use daybook_kv::{Space, Store};
use daybook_segment::PartitionStore;
use daybook_types::{Lsn, Term, TimestampMs};
use daybook_wal::{Record, SyncPolicy, Wal};
use daybook_world::Disk;

use crate::apply::{Applier, Crash};
use crate::flush::Flusher;
use crate::log_time::LogTime;
use crate::storage::{OpenStorageError, Storage, key};

/// Bytes of entries between checkpoints, which limits the memory of a replay.
const CHECKPOINT_BYTES: usize = 64 * 1024 * 1024;

/// Applies entries to a stopped shard. Changes of the Raft membership are ignored, so the caller must replace it
/// afterwards.
pub struct Replay {
    applier: Applier,
    /// The last entry and the bytes that were applied since the last checkpoint.
    unsaved: Option<(EntryId, usize)>,
}

impl Replay {
    /// `machine` must have the state of the checkpoint in `kv`.
    pub fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        kv: Arc<Store>,
        machine: Box<dyn StateMachine>,
    ) -> Result<Self, OpenStorageError> {
        let files = Arc::new(Storage::open_partitions(disk, dir, &kv)?);
        let log_time = LogTime::restore(&kv)?;
        let flusher = Flusher::new(files, SyncPolicy::Os, BudgetShare::default());
        let applier = Applier {
            machine,
            kv,
            flusher,
            log_time,
            checkpoint_bytes: CHECKPOINT_BYTES,
            share: Default::default(),
            new_bytes: 0,
            crash: Crash::default(),
        };
        Ok(Self { applier, unsaved: None })
    }

    /// The entries of `wal` that follow a checkpoint, including those that are not known to be committed.
    pub fn entries_after(wal: &Wal, checkpoint: Option<(Term, Lsn)>) -> io::Result<Vec<Record>> {
        let mut entries = Vec::<Record>::new();
        loop {
            let last = entries.last().map(|entry| (entry.term, entry.lsn)).or(checkpoint);
            let next = last.map_or(Lsn(0), |(_, lsn)| lsn.next());
            let read = wal.read(next, Lsn(u64::MAX), CHECKPOINT_BYTES).map_err(io::Error::other)?;

            // Directly after a snapshot was installed, the log can still have the entries of a replaced leader.
            if read.first().is_none_or(|first| Some((first.term, first.lsn)) <= last) {
                return Ok(entries);
            }
            entries.extend(read);
        }
    }

    /// Applies entries to a copy of a state, and writes no file.
    pub fn in_memory(machine: &mut dyn StateMachine, entries: &[Record]) -> io::Result<()> {
        for record in entries {
            let at = EntryId { term: record.term, lsn: record.lsn };
            if record.kind == record_kind::COMMANDS {
                let entry = Entry::decode(record.payload.clone()).map_err(io::Error::other)?;
                machine.apply(at, &entry).map_err(io::Error::other)?;
            } else {
                machine.apply_empty(at);
            }
        }
        Ok(())
    }

    /// Applies the next entry. Returns false instead if its time is after `until`.
    pub fn apply(&mut self, record: &Record, until: TimestampMs) -> io::Result<bool> {
        let at = EntryId { term: record.term, lsn: record.lsn };
        match record.kind {
            record_kind::COMMANDS => {
                let mut entry = Entry::decode(record.payload.clone()).map_err(io::Error::other)?;
                if entry.time > until {
                    return Ok(false);
                }
                entry
                    .commands
                    .iter_mut()
                    .for_each(|command| Self::limit_to_files(command, &self.applier.flusher.files));
                self.applier.apply(at, &entry)?;
            }
            record_kind::BLANK | record_kind::MEMBERSHIP => self.applier.apply_empty(at),
            kind => return Err(io::Error::other(format!("its kind {kind} needs a newer version of daybook"))),
        }
        let bytes = self.unsaved.map_or(0, |(_, bytes)| bytes) + record.payload.len();
        self.unsaved = Some((at, bytes));
        if bytes >= CHECKPOINT_BYTES {
            self.checkpoint()?;
        }
        Ok(true)
    }

    /// Makes the applied entries durable.
    pub fn checkpoint(&mut self) -> io::Result<()> {
        let Some((at, _)) = self.unsaved.take() else { return Ok(()) };
        let meta = self.applier.kv.get(Space::Meta, key::RAFT).map_err(io::Error::other)?;
        let meta = RaftMeta(meta.unwrap_or_default()).advanced_to(at)?;
        self.applier.begin_checkpoint()(meta).map_err(io::Error::other)
    }

    /// Lowers the progress of compaction that `command` reports to that of `files`.
    ///
    /// Apply forgets the aborted transactions whose records the original has compacted away. The restored files are older
    /// and still have those records, which would then be read as committed.
    pub fn limit_to_files(command: &mut Command, files: &PartitionStore) {
        let limit = |compacted: &mut CompactedTo| {
            let own = files.get(compacted.partition).map(|files| files.compacted_to());
            compacted.done_to = compacted.done_to.min(own.unwrap_or_default());
        };

        match command {
            Command::CompactedTo(compacted) => limit(compacted),
            // A data shard, which only stores records, gets the same command inside a *decision* of the main shard.
            Command::PlaceDecisions(placing) => {
                for decision in &mut placing.decisions {
                    if let Decision::Compact { compacted, .. } = decision {
                        limit(compacted);
                    }
                }
            }
            _ => {}
        }
    }
}
