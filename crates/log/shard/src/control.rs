//! `ShardControl`, through which other threads ask a running shard for anything other than a write.
//!
//! The membership service changes the members and the leader with it, backups request a checkpoint, and erasures purge
//! the log. Consensus runs only on the shard's thread. So each call is sent there as an `Operation`, and the caller
//! waits for its result.
//!
//! A *shard* is one Raft group with its state, and a *checkpoint* is a durable copy of that state. An *erasure* removes
//! the data of a person, which must also leave the log. `archived` is the last entry that was uploaded to the bucket.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use daybook_command::{Member, MemberId};
use daybook_consensus::{ControlError, Fitness, MemberChange};
use daybook_types::Lsn;
use daybook_wal::{Record, Wal};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::apply::Engine;
use crate::archived_log::ArchivedLog;
use crate::checkpoint_trigger::checkpoint_now;
use crate::disk_space::Admission;

/// Operations that run at the same time. As many again may be queued.
pub(crate) const OPERATIONS_MAX: usize = 64;

/// Controls one shard from any thread. Changes of members must be made on the leader, return when they are committed,
/// and can be repeated safely.
#[derive(Clone, Debug)]
pub struct ShardControl {
    pub(crate) requests: mpsc::Sender<(Operation, Completion)>,
    pub(crate) fitness: Fitness,
    pub(crate) holds: Arc<AtomicUsize>,
    pub(crate) admission: Arc<Admission>,
}

/// A guard that keeps old log entries from being freed, up to four times `log_keep_bytes`, until it is dropped.
#[derive(Debug)]
pub struct LogHold(Arc<AtomicUsize>);

#[derive(Debug)]
pub(crate) enum Operation {
    Change(MemberChange),
    Transfer(Option<MemberId>),
    StepDown,
    Campaign,
    Checkpoint,
    Purge,
    AppendCommitted(Vec<Record>),
}

/// Receives the LSN of the last checkpoint, once the status shows the effect of the operation.
pub(crate) type Completion = oneshot::Sender<Result<Lsn, ControlError>>;

impl ShardControl {
    /// Adds a member that does not vote, or changes the address of an existing one. Does not wait until it catches up.
    pub async fn add_learner(&self, member: Member) -> Result<(), ControlError> {
        self.request(Operation::Change(MemberChange::AddLearner(member))).await.map(drop)
    }

    /// Replaces the voters in one joint change; former voters become learners. Refused unless all are members and a
    /// majority of them is up to date.
    pub async fn set_voters(&self, voters: BTreeSet<MemberId>) -> Result<(), ControlError> {
        self.request(Operation::Change(MemberChange::SetVoters(voters))).await.map(drop)
    }

    /// Removes a voter or a learner. The member may not learn of it.
    pub async fn remove(&self, member: MemberId) -> Result<(), ControlError> {
        self.request(Operation::Change(MemberChange::Remove(member))).await.map(drop)
    }

    /// Makes `to` the leader, or with `None` any other voter, and waits for its election. Proposals wait meanwhile.
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), ControlError> {
        self.request(Operation::Transfer(to)).await.map(drop)
    }

    /// Makes the only voter lead in a later term. Proposals are refused meanwhile, and services start again.
    pub async fn begin_new_term(&self) -> Result<(), ControlError> {
        self.request(Operation::StepDown).await?;
        self.request(Operation::Campaign).await.map(drop)
    }

    /// Writes a checkpoint of everything that this member has applied, and returns its LSN.
    pub async fn checkpoint(&self) -> Result<Lsn, ControlError> {
        self.request(Operation::Checkpoint).await
    }

    /// Like [`Self::checkpoint`], and frees the log up to it even if other members then need a snapshot.
    pub async fn purge_log(&self) -> Result<Lsn, ControlError> {
        self.request(Operation::Purge).await
    }

    /// For a read-only server that applies the log which another cluster has uploaded to a bucket: stores the next
    /// entries, and waits until they are applied.
    pub async fn append_committed(&self, records: Vec<Record>) -> Result<(), ControlError> {
        self.request(Operation::AppendCommitted(records)).await.map(drop)
    }

    /// Sets whether records must be refused because another member's disk is full. Returns the previous value.
    pub fn set_other_disk_full(&self, is_full: bool) -> bool {
        self.admission.is_other_full.swap(is_full, Ordering::Relaxed)
    }

    /// Says whether a majority has disk space without this member. If so, the member stores no records while its disk
    /// is full. Otherwise it uses the last free bytes that it normally spares, so that a deletion can be committed.
    pub fn set_dispensable(&self, is_dispensable: bool) {
        self.admission.is_dispensable.store(is_dispensable, Ordering::Relaxed);
    }

    /// Adds or removes a reason why this member should not lead. While it has one, it hands over to a voter that has none,
    /// and lets such voters campaign first. It still leads if no other can.
    pub fn set_unfit_to_lead(&self, reason: &'static str, is_unfit: bool) {
        self.fitness.set_unfit(reason, is_unfit);
    }

    /// Keeps the log for a member that is pulling a checkpoint.
    pub fn hold_log(&self) -> LogHold {
        self.holds.fetch_add(1, Ordering::AcqRel);
        LogHold(Arc::clone(&self.holds))
    }

    pub(crate) async fn request(&self, operation: Operation) -> Result<Lsn, ControlError> {
        let (completion, completed) = oneshot::channel();
        self.requests.send((operation, completion)).await.map_err(|_| ControlError::Closed)?;
        completed.await.map_err(|_| ControlError::Closed)?
    }
}

impl Drop for LogHold {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Operation {
    pub async fn run(
        self,
        consensus: &Engine,
        wal: &Wal,
        archived: &ArchivedLog,
        fits_checkpoint: bool,
    ) -> Result<Lsn, ControlError> {
        match self {
            Self::Change(change) => consensus.change_members(change).await?,
            Self::Transfer(to) => consensus.transfer_leadership(to).await?,
            Self::AppendCommitted(records) => consensus.append_committed(records).await?,
            Self::StepDown => consensus.step_down().await?,
            Self::Campaign => consensus.campaign().await?,
            Self::Checkpoint | Self::Purge if !fits_checkpoint => {
                let cause = "the disk is too full for a checkpoint; delete a topic or free other space".to_owned();
                return Err(ControlError::Refused { cause });
            }
            Self::Checkpoint => return Ok(checkpoint_now(consensus).await?),
            Self::Purge => return purge(consensus, wal, archived).await,
        }
        Ok(consensus.status()?.checkpoint)
    }
}

pub(crate) async fn purge(consensus: &Engine, wal: &Wal, archived: &ArchivedLog) -> Result<Lsn, ControlError> {
    let lsn = checkpoint_now(consensus).await?;
    // A member that is only a moment behind should not need a snapshot.
    let all_have_it = || consensus.members(Lsn(0)).iter().all(|member| !member.in_sync || member.matched >= Some(lsn));
    let _ = timeout(consensus.options().election_timeout, consensus.until(|_| all_have_it())).await;
    // The log in the bucket should get no gap, because a server that follows it would have to restore everything again.
    let _ = timeout(consensus.options().leader_wait, consensus.until(|_| archived.get() >= lsn)).await;
    consensus.request_purge(lsn).await?;
    let purged = consensus.until(|_| wal.purged().map_or(Lsn(0), |(_, purged)| purged) >= lsn);
    timeout(consensus.options().leader_wait, purged).await.map_err(|_| ControlError::TimedOut)??;
    Ok(lsn)
}
