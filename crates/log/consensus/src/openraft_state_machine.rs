//! Connects openraft to apply: passes each committed entry to the shard's `ApplyTarget`, once and in order.
//!
//! What openraft calls a snapshot is our checkpoint. The target collects the changes between two entries, and another
//! thread writes them together with the `RaftMeta`: the last entry and the members at that point. This file also starts
//! *flushes*, which move records from memory to files between checkpoints.
//!
//! A *checkpoint* stores the applied state on disk, so that the log before it can be *purged*. `log.purge_point` is the
//! last entry that is purged. `gate` can delay an entry on a *standby*, which is a member in a second region. `recent`
//! gives the outcomes of an entry to a follower that has forwarded its commands.

use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::EntryId;
use daybook_command::{Entry, Member, MemberId, Outcome};
use daybook_types::{Lsn, Term};
use futures::{Stream, StreamExt};
use openraft::impls::BasicNode;
use openraft::storage::{EntryResponder, RaftStateMachine, SnapshotMeta};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::task::JoinHandle;

use crate::config::{LogId, Membership, Snapshot, SnapshotData, StoredMembership, Types, log_id, lsn_of, term_of};
use crate::forward::RecentOutcomes;
use crate::gate::Gate;
use crate::log_store::LogStore;
use crate::membership::{decode_meta, encode_meta};
use crate::runtime;

/// Receives committed entries and writes checkpoints. Called on the shard's thread only.
pub trait ApplyTarget: Send + Sync + 'static {
    /// Returns one outcome per command, in order.
    fn apply(&mut self, at: EntryId, entry: &Entry) -> io::Result<Vec<Outcome>>;
    /// An entry without commands: a new leader's first, or a change of members.
    fn apply_empty(&mut self, at: EntryId);
    /// Captures everything applied but not yet on disk, to be written while apply continues.
    fn begin_checkpoint(&mut self) -> Checkpoint;
    /// Called after an entry, unless a flush is running. Returns the next flush if one is due.
    fn begin_flush(&mut self, _at: Lsn) -> Option<Flush> {
        None
    }
    /// Whether apply must wait for the running flush, to limit memory.
    fn is_flush_overdue(&self) -> bool {
        false
    }
}

/// Moves applied data from memory to files. Runs on another thread, and ends before a later [`Checkpoint`] runs.
pub type Flush = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// Writes a checkpoint's files and commits them together with Raft's meta. Runs on another thread.
pub type Checkpoint = Box<dyn FnOnce(RaftMeta) -> Result<(), CheckpointError> + Send + Sync>;

/// Consensus metadata in a checkpoint; opaque to the storage.
#[derive(Clone, Debug)]
pub struct RaftMeta(pub Bytes);

impl RaftMeta {
    /// The last entry that the checkpoint holds.
    pub fn last_entry(&self) -> io::Result<Option<(Term, Lsn)>> {
        Ok(decode_meta(self.0.clone())?.0.map(|id| (term_of(&id), lsn_of(&id))))
    }

    /// The same membership, at a later entry. Empty metadata has no members.
    pub fn advanced_to(&self, at: EntryId) -> io::Result<Self> {
        let last = log_id(at.term, at.lsn);
        let membership = match self.0.is_empty() {
            true => StoredMembership::new(Some(last), Membership::default()),
            false => decode_meta(self.0.clone())?.1,
        };
        Ok(Self(encode_meta(Some(&last), &membership)))
    }

    /// The same position, in a group of `members` in which only `voter` votes.
    pub fn with_sole_voter(&self, voter: MemberId, members: &[Member]) -> io::Result<Self> {
        let (applied, old) = decode_meta(self.0.clone())?;
        let mut nodes =
            BTreeMap::from_iter(members.iter().map(|member| (member.id.to_u64(), BasicNode::new(&member.address))));
        nodes.entry(voter.to_u64()).or_default();

        let membership = Membership::new(vec![[voter.to_u64()].into()], nodes).map_err(io::Error::other)?;
        Ok(Self(encode_meta(applied.as_ref(), &StoredMembership::new(*old.log_id(), membership))))
    }
}

/// A checkpoint that could not be written. The WAL still has all of it.
#[derive(Clone, Debug, Error)]
#[error("can't write a checkpoint: {cause}")]
pub struct CheckpointError {
    pub cause: Arc<str>,
}

pub(crate) struct Machine<M> {
    target: M,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The last entry and the members of the last checkpoint.
    checkpoint: Option<(LogId, StoredMembership)>,
    flush: Option<JoinHandle<io::Result<()>>>,
    log: LogStore,
    pub gate: Gate,
    pub recent: Arc<Mutex<RecentOutcomes>>,
}

pub(crate) struct Builder {
    flush: Option<JoinHandle<io::Result<()>>>,
    checkpoint: Option<Checkpoint>,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl<M: ApplyTarget> Machine<M> {
    /// Creates the state machine at the position of the last checkpoint, whose metadata is `meta`, or else at the start
    /// of the log. Fails if `meta` cannot be decoded.
    pub fn new(target: M, meta: Option<Bytes>, log: LogStore) -> io::Result<Self> {
        let (applied, membership) = meta.map(decode_meta).transpose()?.unwrap_or_default();
        let checkpoint = applied.map(|applied| (applied, membership.clone()));
        let mut recent = RecentOutcomes::default();
        recent.note(applied.as_ref().map_or(Lsn(0), lsn_of), &[]);
        let recent = Arc::new(Mutex::new(recent));
        Ok(Self { target, applied, membership, checkpoint, flush: None, log, gate: Gate::default(), recent })
    }

    /// The last entry that the checkpoint holds.
    pub fn applied(&self) -> Option<LogId> {
        self.applied
    }

    /// Whether `member` is one of several voters, as of the last applied entry.
    pub fn votes_with_others(&self, member: MemberId) -> bool {
        self.membership.voter_ids().count() > 1 && self.membership.voter_ids().any(|voter| voter == member.to_u64())
    }

    /// On a learner, records in the *witness*, a small file beside the WAL, that the entry is about to become visible.
    /// After a restart without a leader, the learner can then apply its log up to there again.
    fn note_in_witness(&self, at: EntryId) -> io::Result<()> {
        if self.membership.get_joint_config().iter().any(|voters| voters.contains(&self.log.member)) {
            return Ok(());
        }
        self.log.witness.update(|known| known.applied = known.applied.max((at.term, at.lsn))).map_err(io::Error::other)
    }

    async fn flush_if_due(&mut self, at: Lsn) -> io::Result<()> {
        if let Some(flush) = self.flush.take_if(|flush| flush.is_finished() || self.target.is_flush_overdue()) {
            flush.await??;
        }
        if self.flush.is_none() {
            self.flush = self.target.begin_flush(at).map(|flush| runtime::spawn(runtime::blocking(flush)));
        }
        Ok(())
    }
}

impl<M: ApplyTarget> RaftStateMachine<Types> for Machine<M> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        let mut reread = None;
        while let Some(item) = entries.next().await {
            let (mut entry, responder) = item?;
            let id = entry.log_id;
            // An error stops the shard. A panic of this task would not be noticed.
            if let Some(last) = self.applied.filter(|last| last.index() + 1 != id.index()) {
                let cause =
                    format!("internal error: entry {} was delivered after entry {}", lsn_of(&id), lsn_of(&last));
                return Err(io::Error::other(cause));
            }

            // To limit memory, the log store delivers the later entries of a long range without their commands. From
            // the first such *deferred* entry on, all are read from the log again.
            if reread.is_none() && matches!(&entry.payload, EntryPayload::Normal(commands) if commands.is_deferred) {
                reread = Some(self.log.stream((id.index(), u64::MAX)));
            }
            if let Some(reread) = &mut reread {
                let stored = reread.next().await.transpose()?.filter(|stored| stored.log_id == id);
                entry = stored.ok_or_else(|| io::Error::other(format!("entry {} is not in the log", lsn_of(&id))))?;
            }

            // A standby waits here until its other shards have what the entry refers to. This must precede the note in
            // the witness, because a restart applies the noted entries without that wait.
            if let EntryPayload::Normal(commands) = &entry.payload {
                self.gate.pass(&commands.entry).await?;
            }

            let at = EntryId { term: term_of(&entry.log_id), lsn: lsn_of(&entry.log_id) };
            self.note_in_witness(at)?;
            let outcomes = match entry.payload {
                EntryPayload::Normal(commands) => self.target.apply(at, &commands.entry)?,
                EntryPayload::Blank => {
                    self.target.apply_empty(at);
                    Vec::new()
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    self.target.apply_empty(at);
                    Vec::new()
                }
            };
            self.applied = Some(entry.log_id);
            self.gate.note_applied(Some((at.term, at.lsn)));
            self.log.forget_applied(at.lsn);
            self.recent.lock().note(at.lsn, &outcomes);
            if let Some(responder) = responder {
                responder.send(outcomes);
            }
            self.flush_if_due(at.lsn).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // The content is taken here, between two entries; from now on it is the current snapshot, which openraft asks
        // for only after the builder is done.
        self.checkpoint = self.applied.map(|applied| (applied, self.membership.clone()));
        Builder {
            flush: self.flush.take(),
            checkpoint: Some(self.target.begin_checkpoint()),
            applied: self.applied,
            membership: self.membership.clone(),
        }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMetaOf, _snapshot: SnapshotData) -> Result<(), io::Error> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "a checkpoint is installed only while the shard is stopped"))
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        // A follower need not reach the latest checkpoint, only the entry after which the log begins.
        let start = self.log.purge_point();
        Ok(self.checkpoint.as_ref().map(|(applied, membership)| snapshot(start.or(Some(*applied)), membership.clone())))
    }
}

type SnapshotMetaOf = openraft::type_config::alias::SnapshotMetaOf<Types>;

fn snapshot(applied: Option<LogId>, membership: StoredMembership) -> Snapshot {
    Snapshot {
        meta: SnapshotMeta { last_log_id: applied, last_membership: membership },
        snapshot: Cursor::new(Vec::new()),
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let meta = RaftMeta(encode_meta(self.applied.as_ref(), &self.membership));
        let checkpoint = self.checkpoint.take().ok_or_else(|| io::Error::other("a checkpoint is written once"))?;
        if let Some(flush) = self.flush.take() {
            flush.await??;
        }
        runtime::blocking(move || checkpoint(meta).map_err(io::Error::other)).await?;
        Ok(snapshot(self.applied, self.membership.clone()))
    }
}
