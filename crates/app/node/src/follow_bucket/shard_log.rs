//! The queue between the bucket and one shard, on the read-only server of `daybook restore --follow`.
//!
//! It downloads up to 32 MiB of the other cluster's log ahead, and passes entries to the local shard when `feed.rs`
//! allows it. The entries are decoded, because the feed must see what they refer to: a data shard may not *place* a
//! decision, such as the offsets of a batch, before shard 0 has made it.
//!
//! A write to a *data shard*, which is a Raft group that stores some partitions, has three steps. The data shard
//! *stages* the batch, which stores it without offsets. Shard 0, the group of all members, makes a numbered *decision*
//! about it. An entry of the data shard then *places* that decision, by appending or discarding the batch.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::Context;
use daybook_command::{Command, Decision, Entry};
use daybook_shard::{Replay, record_kind};
use daybook_tier::LogReader;
use daybook_types::{BatchNumber, DecisionNumber, Lsn, Term, TimestampMs};
use daybook_wal::Record;
use tokio::runtime::Handle;

use super::directory::Followed;
use crate::member::LocalShard;

/// No further part is downloaded while this much is waiting.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// One append to the local log exceeds this by at most one entry.
const APPEND_BYTES: usize = 4 * 1024 * 1024;

/// The downloaded entries of one shard, with the reader of its log in the bucket. All methods block.
pub(super) struct ShardLog {
    pub local: Arc<LocalShard>,
    pub reader: LogReader,
    pub waiting: VecDeque<Downloaded>,
}

pub(super) struct Downloaded {
    pub record: Record,
    /// An entry of consensus has no commands and no time.
    pub entry: Entry,
}

impl ShardLog {
    /// Continues after the last entry of the local log.
    pub fn open(followed: &Followed, local: Arc<LocalShard>) -> anyhow::Result<Self> {
        let reader = followed.log_after(local.shard.id(), last_entry(&local)?)?;
        Ok(Self { local, reader, waiting: VecDeque::new() })
    }

    /// Downloads listed parts up to the limit.
    pub fn download(&mut self) -> anyhow::Result<()> {
        let mut bytes: usize = self.waiting.iter().map(|next| next.record.payload.len()).sum();
        while bytes < WAITING_BYTES_MAX {
            let records = self.reader.read()?;
            if records.is_empty() {
                break;
            }
            for record in records {
                bytes += record.payload.len();
                self.waiting.push_back(self.decode(record)?);
            }
        }
        Ok(())
    }

    /// Stores and applies the first `count` waiting entries.
    pub fn apply(&mut self, count: usize, runtime: &Handle) -> anyhow::Result<()> {
        let mut records = self.waiting.drain(..count).map(|next| next.record).peekable();
        while records.peek().is_some() {
            let mut append = Vec::new();
            let mut bytes = 0;
            while let Some(record) = records.next_if(|_| bytes < APPEND_BYTES) {
                bytes += record.payload.len();
                append.push(record);
            }
            runtime.block_on(self.local.control.append_committed(append))?;
        }
        Ok(())
    }

    /// The last entry that is applied or waiting.
    pub fn downloaded_to(&self) -> Lsn {
        self.waiting.back().map_or_else(|| self.local.shard.applied(), |last| last.record.lsn)
    }

    /// For a data shard, the decision that it places next.
    pub fn placed(&self) -> DecisionNumber {
        self.local.shard.stage_progress().borrow().placed
    }

    /// For a data shard, the oldest batch that is still *staged* after all waiting entries, which means that it is
    /// stored but no decision has appended or discarded it.
    pub fn first_unplaced_batch(&self) -> BatchNumber {
        let mut placed = self.placed();
        let decisions = self.waiting.iter().flat_map(|next| next.place(&mut placed));
        let count = decisions.filter(|decision| matches!(decision, Decision::Append(_) | Decision::Discard)).count();
        BatchNumber(self.local.shard.first_unplaced_batch().0 + count as u64)
    }

    /// For a data shard, how many waiting entries can be applied while shard 0 has decided up to `decided`.
    ///
    /// One entry can place both decided and later decisions. With `completes`, it is included.
    pub fn count_decided(&self, decided: DecisionNumber, completes: bool) -> usize {
        let mut placed = self.placed();
        let is_decided = |next: &&Downloaded| {
            let is_needed = placed < decided;
            next.place(&mut placed).is_empty() || placed <= decided || (completes && is_needed)
        };
        self.waiting.iter().take_while(is_decided).count()
    }

    fn decode(&self, mut record: Record) -> anyhow::Result<Downloaded> {
        if record.kind != record_kind::COMMANDS {
            return Ok(Downloaded { record, entry: Entry { time: TimestampMs::NONE, commands: Vec::new() } });
        }

        let entry = Entry::decode(record.payload.clone());
        let mut entry =
            entry.with_context(|| format!("can't read the entry at LSN {}; upgrade this server", record.lsn))?;
        // These commands report how far the other cluster has compacted its files, and apply then forgets the aborted
        // transactions below that offset. The local files can still have those records, so the offset is lowered.
        if entry.commands.iter().any(compacts) {
            entry.commands.iter_mut().for_each(|command| Replay::limit_to_files(command, self.local.shard.files()));
            record.payload = entry.encode().concat().into();
        }
        Ok(Downloaded { record, entry })
    }
}

impl Downloaded {
    /// Returns the decisions that this entry places from `placed` on, and advances `placed` over them.
    fn place<'a>(&'a self, placed: &mut DecisionNumber) -> Vec<&'a Decision> {
        let mut new = Vec::new();
        for command in &self.entry.commands {
            if let Command::PlaceDecisions(placement) = command
                && let Some(repeated) = placed.0.checked_sub(placement.from.0)
                && let Some(rest) = placement.decisions.get(repeated as usize..)
            {
                placed.0 += rest.len() as u64;
                new.extend(rest);
            }
        }
        new
    }
}

/// The last entry in the local log of a shard.
pub(super) fn last_entry(local: &LocalShard) -> anyhow::Result<(Term, Lsn)> {
    local.wal.upgrade().and_then(|wal| wal.last()).context("the shard has stopped")
}

fn compacts(command: &Command) -> bool {
    match command {
        Command::PlaceDecisions(placement) => {
            placement.decisions.iter().any(|decision| matches!(decision, Decision::Compact { .. }))
        }
        command => matches!(command, Command::CompactedTo(_)),
    }
}
