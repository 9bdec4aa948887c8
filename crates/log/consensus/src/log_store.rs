//! Lets openraft use the WAL as its log: appending, reading, truncating and purging entries, and storing the vote.
//!
//! A member may acknowledge an entry only when it is stored. So an append is reported to openraft after the WAL has
//! completed it, and after the *witness* has noted it. That is a small file by which a later start detects lost
//! entries. Recent entries are read from a cache.
//!
//! With other members, no fsync and no read of a range runs on the shard's thread, which must keep answering them.
//!
//! A *checkpoint* is the applied state on disk, after which the log can be *purged* up to its entry. The *hard state*
//! is the WAL's file with the vote. The witness records a copy of the vote, the last `acknowledged` entry, and the last
//! entry that is known to be `synced`. The last two differ with `wal.sync=os`, where an append completes without an
//! fsync.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{Command, DecodeError, Entry};
use daybook_types::{Lsn, Term};
use daybook_wal::{Failure, ReadError, Record, RecordRef, Wal, Witness, Witnessed};
use futures::stream::BoxStream;
use futures::{Stream, TryStreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::budget_share::BudgetShare;
use crate::config::{Commands, LogId, NO_MEMBER, Payload, RaftEntry, Types, Vote, log_id, lsn_of, term_of};
use crate::entry_cache::EntryCache;
use crate::membership::{decode_membership, decode_vote, encode_membership, encode_vote};
use crate::witness::{describe, restore_vote};
use crate::{record_kind, runtime};

/// Bytes of WAL that are read and decoded at once.
const READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Bytes of commands that are held in memory for one call of apply.
const APPLY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of entries in one message to a follower.
const SEND_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of applied entries that stay cached for followers outside the quorum.
const REPLICATION_CACHE_BYTES: usize = 16 * 1024 * 1024;

/// Larger entries are worth a sync thread, so that the next one is written meanwhile.
const ALONE_BYTES_MAX: usize = 64 * 1024;

/// The WAL with its witness and its cache. openraft's log store, its readers and the state machine share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    wal: Arc<Wal>,
    pub witness: Arc<Witness>,
    /// The id of this member.
    pub member: u64,
    state: Arc<Mutex<LogStoreState>>,
    unsynced: Arc<Unsynced>,
}

#[derive(Default)]
struct LogStoreState {
    cache: EntryCache,
    vote: Option<Vote>,
    /// Whether the group has other members.
    is_replicated: bool,
    /// This shard's part of the memory limits that all shards of the process divide.
    share: BudgetShare,
    purge_point: Option<LogId>,
}

/// When each append began that is not durable yet.
#[derive(Default)]
struct Unsynced {
    began: Mutex<VecDeque<Instant>>,
    synced: Notify,
}

impl LogStore {
    pub fn open(wal: Arc<Wal>, witness: Witness, member: u64) -> io::Result<Self> {
        restore_vote(&wal, &witness)?;

        let vote = wal.hard_state().map(decode_vote).transpose()?;
        let state = Arc::new(Mutex::new(LogStoreState { vote, ..LogStoreState::default() }));
        Ok(Self { wal, witness: Arc::new(witness), member, state, unsynced: Arc::default() })
    }

    /// Makes the WAL agree with a checkpoint, which may come from another member. It can be repeated after a crash.
    pub fn continue_from(&self, checkpoint: LogId) -> io::Result<()> {
        let term = term_of(&checkpoint);
        let lsn = lsn_of(&checkpoint);
        // Otherwise this member would acknowledge the entries of a leader that was replaced before the checkpoint.
        self.raise_term(term)?;
        if self.id_at(lsn)? != Some(checkpoint) {
            self.wal.truncate_from(lsn).and_then(|()| self.wal.skip_to(term, lsn)).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Stores a vote in `term`, unless there is one in that term or a later one.
    pub fn raise_term(&self, term: Term) -> io::Result<()> {
        if self.term() < term {
            let vote = Vote::new(term.0, NO_MEMBER);
            self.wal.save_hard_state(&encode_vote(&vote)).map_err(io::Error::other)?;
            self.state.lock().vote = Some(vote);
        }
        Ok(())
    }

    /// The term of the stored vote.
    pub fn term(&self) -> Term {
        Term(self.state.lock().vote.map_or(0, |vote| vote.leader_id.term))
    }

    /// The id of a kept entry or of the last purged one; `None` beyond the end.
    pub fn id_at(&self, lsn: Lsn) -> io::Result<Option<LogId>> {
        if let Some(purged) = self.wal.purged().filter(|(_, purged)| *purged == lsn) {
            return Ok(Some(to_log_id(purged)));
        }
        let records = self.wal.read(lsn, lsn.next(), 1).map_err(io::Error::other)?;
        Ok(records.first().map(|record| log_id(record.term, record.lsn)))
    }

    /// The last entry that is purged or about to be.
    pub fn purge_point(&self) -> Option<LogId> {
        self.state.lock().purge_point
    }

    pub fn set_purge_point(&self, point: Option<LogId>) {
        self.state.lock().purge_point = point;
    }

    pub fn set_share(&self, share: BudgetShare) {
        self.state.lock().share = share;
    }

    pub fn set_replicated(&self, is_replicated: bool) {
        self.state.lock().is_replicated = is_replicated;
    }

    /// How long the oldest append has been waiting for its fsync.
    pub fn sync_wait(&self) -> Duration {
        self.unsynced.began.lock().front().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Drops the cached entries up to `lsn`, which the state machine has applied. With other members, the most recent
    /// ones stay cached for replication.
    pub fn forget_applied(&self, lsn: Lsn) {
        let mut state = self.state.lock();
        let keep_bytes = if state.is_replicated { state.share.of_memory(REPLICATION_CACHE_BYTES) } else { 0 };
        state.cache.shrink(lsn.0, keep_bytes);
    }

    /// The entries in `from..to`, which are read as they are needed.
    pub fn stream(&self, (from, to): (u64, u64)) -> BoxStream<'static, io::Result<RaftEntry>> {
        let store = self.clone();
        let chunk = std::iter::empty().collect::<VecDeque<RaftEntry>>();

        Box::pin(stream::unfold((store, chunk, from), move |(store, mut chunk, next)| async move {
            if chunk.is_empty() {
                match store.read(next, to, READ_BYTES_MAX).await {
                    Ok(more) => chunk.extend(more),
                    Err(error) => return Some((Err(error), (store, chunk, to))),
                }
            }

            let entry = chunk.pop_front()?;
            let next = entry.log_id.index() + 1;
            Some((Ok(entry), (store, chunk, next)))
        }))
    }

    fn end(&self) -> u64 {
        self.wal.last().map_or(0, |(_, lsn)| lsn.next().0)
    }

    /// Returns entries that begin exactly at `from`, or none if that entry is purged or beyond the end.
    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        let to = to.min(self.end());
        if from >= to {
            return Ok(Vec::new());
        }
        if let Some(entries) = self.state.lock().cache.read(from, to, bytes_max) {
            return Ok(entries);
        }

        self.on_disk(move |wal, _| match wal.read(Lsn(from), Lsn(to), bytes_max) {
            Ok(records) => records.into_iter().map(decode_record).collect(),
            // An error would stop the whole engine, although only one follower lacks these entries.
            Err(ReadError::Purged { .. }) => Ok(Vec::new()),
            Err(error) => Err(io::Error::other(error)),
        })
        .await
    }

    /// The part of a range that is kept. It is used for recovery and apply, which never need purged entries.
    fn kept(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let (from, to) = bounds(range);
        (from.max(self.wal.first().map_or(0, |first| first.0)), to)
    }

    /// Runs `work` on a blocking thread. A single node runs it directly, because it has no other members to answer
    /// meanwhile.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Wal, &Witness) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if !self.state.lock().is_replicated {
            return work(&self.wal, &self.witness);
        }
        let wal = Arc::clone(&self.wal);
        let witness = Arc::clone(&self.witness);
        runtime::blocking(move || work(&wal, &witness)).await
    }

    /// Whether the last membership among `entries` has a voter other than this member.
    fn has_other_voter(&self, entries: &[RaftEntry]) -> Option<bool> {
        entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership.voter_ids().any(|voter| voter != self.member)),
            _ => None,
        })
    }
}

fn update_durably(witness: &Witness, change: impl FnOnce(&mut Witnessed)) -> io::Result<()> {
    witness.update(change).and_then(|()| witness.sync()).map_err(io::Error::other)
}

/// Syncs the log and records that. `has_other_voter` is the result of a change of members, if there was one.
fn sync_log(wal: &Wal, witness: &Witness, has_other_voter: Option<bool>) -> io::Result<()> {
    wal.sync().map_err(io::Error::other)?;
    let last = wal.last();
    witness.update(|known| known.synced = last).map_err(io::Error::other)?;

    let stored = match has_other_voter {
        None => Ok(()),
        // Without another voter, the witness is removed. But the first member of a group was once alone, and meets that
        // old membership when it receives a lost log again. Its witness must then stay.
        Some(false) if witness.get().is_some_and(|known| !known.is_log_incomplete) => witness.remove(),
        Some(_) => witness.sync(),
    };
    stored.map_err(io::Error::other)
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

pub(crate) fn decode_record(record: Record) -> io::Result<RaftEntry> {
    let payload = match record.kind {
        record_kind::COMMANDS => {
            let entry = Entry::decode(record.payload).map_err(|source| {
                let kind = match source {
                    DecodeError::UnknownTag { .. } | DecodeError::NewerFormat { .. } => io::ErrorKind::Unsupported,
                    _ => io::ErrorKind::InvalidData,
                };
                io::Error::new(kind, format!("entry {}: {source}", record.lsn))
            })?;
            EntryPayload::Normal(Commands::new(entry))
        }
        record_kind::BLANK => EntryPayload::Blank,
        record_kind::MEMBERSHIP => EntryPayload::Membership(decode_membership(record.payload)?),
        kind => {
            let text = format!("entry {} is of kind {kind}, which this program does not support", record.lsn);
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
    };

    Ok(RaftEntry { log_id: log_id(record.term, record.lsn), payload })
}

pub(crate) fn encode_payload(payload: &Payload) -> (u8, Vec<Bytes>) {
    match payload {
        EntryPayload::Normal(commands) => (record_kind::COMMANDS, commands.entry.encode()),
        EntryPayload::Blank => (record_kind::BLANK, Vec::new()),
        EntryPayload::Membership(membership) => (record_kind::MEMBERSHIP, vec![encode_membership(membership)]),
    }
}

/// A single small command indicates one writer that waits for each answer, so there is no other work during the sync.
/// With more writers, entries contain several commands. Returns whether that is the case, so that the caller's thread
/// can do the fsync itself.
fn is_alone(entries: &[RaftEntry]) -> bool {
    let [entry] = entries else { return false };
    match &entry.payload {
        EntryPayload::Normal(commands) => {
            let [command] = commands.entry.commands.as_slice() else { return false };
            command.bytes() <= ALONE_BYTES_MAX && commands.written.is_empty()
        }
        EntryPayload::Blank | EntryPayload::Membership(_) => true,
    }
}

/// Whether the engine must wait for an fsync of the entry before it does anything else.
fn needs_sync(entry: &RaftEntry, wal: &Wal) -> bool {
    match &entry.payload {
        EntryPayload::Normal(commands) => {
            !wal.syncs_every_append()
                && commands.entry.commands.iter().any(|command| matches!(command, Command::SyncLog(_)))
        }
        // If the first member of a group lost this entry in a power failure, it would believe that it is alone, and
        // lead.
        EntryPayload::Membership(_) => true,
        EntryPayload::Blank => false,
    }
}

fn to_log_id(at: (Term, Lsn)) -> LogId {
    log_id(at.0, at.1)
}

impl RaftLogReader<Types> for LogStore {
    /// Only apply uses this. openraft collects the whole stream first, which in a recovery is all of the log after the
    /// checkpoint. So the entries beyond [`APPLY_BYTES_MAX`] are *deferred*: they are delivered without their commands,
    /// and the state machine reads them again.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<RaftEntry, io::Error>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let mut bytes = 0;
        self.stream(self.kept(&range)).map_ok(move |mut entry| {
            if let EntryPayload::Normal(commands) = &mut entry.payload {
                if bytes < APPLY_BYTES_MAX {
                    bytes += commands.entry.commands.iter().map(Command::bytes).sum::<usize>();
                } else {
                    commands.defer();
                }
            }
            entry
        })
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<RaftEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.stream(self.kept(&range)).try_collect().await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>, io::Error> {
        match self.read(start, end, SEND_BYTES_MAX).await {
            // The shard is about to purge the damaged file, and the follower then pulls a snapshot.
            Err(_) if self.wal.damaged().is_some() || self.wal.purged().is_some_and(|(_, lsn)| lsn.0 >= start) => {
                Ok(Vec::new())
            }
            read => read,
        }
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.state.lock().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let purged = self.wal.purged().map(to_log_id);
        let last = self.wal.last().map(to_log_id);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        // openraft takes a saved vote as proof that all earlier appends are durable, and acknowledges them to the new leader.
        while !self.unsynced.began.lock().is_empty() {
            self.unsynced.synced.notified().await;
        }
        let encoded = encode_vote(vote);
        self.on_disk(move |wal, witness| {
            wal.save_hard_state(&encoded).map_err(io::Error::other)?;
            update_durably(witness, |known| known.hard_state = encoded)
        })
        .await?;
        self.state.lock().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<RaftEntry> = entries.into_iter().collect();
        let has_other_voter = self.has_other_voter(&entries);
        // A member has a witness only while its group has another voter. Create it before the entry that adds one.
        if has_other_voter == Some(true) && self.witness.get().is_none() {
            self.on_disk(|wal, witness| {
                wal.sync().map_err(io::Error::other)?;
                witness.set(describe(wal)).map_err(io::Error::other)
            })
            .await?;
        }

        let encoded: Vec<(u8, Vec<Bytes>)> = entries.iter().map(|entry| encode_payload(&entry.payload)).collect();
        let records: Vec<RecordRef<'_>> = entries
            .iter()
            .zip(&encoded)
            .map(|(entry, (kind, parts))| RecordRef {
                term: term_of(&entry.log_id),
                lsn: lsn_of(&entry.log_id),
                kind: *kind,
                parts,
            })
            .collect();

        let unsynced = Arc::clone(&self.unsynced);
        let witness = Arc::clone(&self.witness);
        let last = records.last().map(|record| (record.term, record.lsn));
        unsynced.began.lock().push_back(Instant::now());
        let on_durable = move |result: Result<(), Failure>| {
            let record = |()| {
                witness.update(|known| known.acknowledged = known.acknowledged.max(last)).map_err(io::Error::other)
            };
            callback.io_completed(result.map_err(io::Error::other).and_then(record));
            unsynced.began.lock().pop_front();
            unsynced.synced.notify_one();
        };

        // With other members, the entry is sent to them while the fsync runs.
        if !self.state.lock().is_replicated && is_alone(&entries) {
            self.wal.append_alone(&records, on_durable).map_err(io::Error::other)?;
        } else {
            self.wal.append(&records, on_durable).map_err(io::Error::other)?;
        }

        // The engine neither sends nor acknowledges the entry before this method returns.
        if entries.iter().any(|entry| needs_sync(entry, &self.wal)) {
            self.on_disk(move |wal, witness| sync_log(wal, witness, has_other_voter)).await?;
        }

        let mut state = self.state.lock();
        for (mut entry, (_, parts)) in entries.into_iter().zip(&encoded) {
            match &mut entry.payload {
                EntryPayload::Normal(commands) => commands.written.drain(..).for_each(|written| written.notify_one()),
                EntryPayload::Membership(membership) => state.is_replicated |= membership.nodes().count() > 1,
                EntryPayload::Blank => {}
            }
            state.cache.push(entry, parts.iter().map(Bytes::len).sum());
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let keep = last_log_id.map_or(0, |log_id| log_id.index() + 1);
        let last = last_log_id.map(|log_id| (term_of(&log_id), lsn_of(&log_id)));
        self.on_disk(move |wal, witness| {
            // The witness must never be ahead of the log, so no earlier append may complete after this.
            wal.sync().map_err(io::Error::other)?;
            update_durably(witness, |known| {
                known.acknowledged = last;
                known.synced = last;
            })?;
            wal.truncate_from(Lsn(keep)).map_err(io::Error::other)
        })
        .await?;

        self.state.lock().cache.truncate_from(keep);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.wal.skip_to(term_of(&log_id), lsn_of(&log_id)).map_err(io::Error::other)?;
        self.state.lock().cache.shrink(log_id.index(), 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
