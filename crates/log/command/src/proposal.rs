//! The channel through which all writers send commands to a shard, and get their answers.
//!
//! A *proposal* is one or more commands that enter the same entry. The shard's proposer reads the other end of the
//! channel. The bytes in flight are limited, so writers wait here if the log is slower than they are. By default, the
//! answer comes when the entry is applied.
//!
//! A refusal by apply is a normal answer. A `ProposeError` means that there is no answer, for example because this
//! member does not lead or its disk is full.
//!
//! A *shard* is one replicated log, and its *proposer* is the task that turns proposals into entries. A [`Stage`] says
//! how far a write has come, from `Accepted` (in this process) over `Written` (in the leader's operating system) and
//! `Durable` (synced on a quorum) to `Applied`. A proposal is *fenced* if it names a term, outside of which it is
//! refused.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use daybook_types::{FaultKind, Lsn, ShardId, Term};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::{Command, Outcome, Stage, SyncLog};

/// Maximum proposals queued for the proposer; each may hold many commands. Bytes have a separate limit.
const PROPOSALS_WAITING_MAX: usize = 4096;

/// A handle through which commands reach one shard. Clones share the shard's bound on bytes in flight.
#[derive(Clone, Debug)]
pub struct ProposalSender {
    proposals: mpsc::Sender<Proposal>,
    room: Arc<Semaphore>,
    room_bytes: usize,
}

/// The shard's end of the proposal channel.
#[derive(Debug)]
pub struct Inbox {
    pub proposals: mpsc::Receiver<Proposal>,
}

/// Commands to append in one entry, in this order, and the caller waiting for their outcomes.
#[derive(Debug)]
pub struct Proposal {
    pub commands: Vec<Command>,
    pub bytes: usize,
    /// If set, the proposal is refused unless this node leads in exactly this term.
    pub term: Option<Term>,
    /// See [`Terms::replicas`].
    pub replicas: usize,
    /// It has no commands and gets no entry. See [`ProposalSender::read_barrier`].
    pub is_barrier: bool,
    /// Notified at [`Stage::Written`].
    pub written: Option<Arc<Notify>>,
    answer: oneshot::Sender<Reply>,
    room: OwnedSemaphorePermit,
}

/// The LSN, the index of the proposal's first command in that entry, and the outcomes.
type Reply = Result<(Lsn, usize, Vec<Outcome>), ProposeError>;

/// The conditions under which a proposal is made and answered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Terms {
    /// If set, the proposal is refused unless this node leads in exactly this term. If not, a follower forwards it.
    pub term: Option<Term>,
    /// The answer waits until this many voters have the entry, and always for a quorum.
    pub replicas: usize,
    /// Whether [`Pending::reached`] can return at [`Stage::Written`]. It then never returns earlier.
    pub reports_written: bool,
    /// Whether a quorum must fsync the entry under any sync policy.
    pub syncs: bool,
    /// [`Pending::reached`] does not return before this stage, whichever one the caller asks for.
    pub lowest: Option<Stage>,
}

/// How far a proposal had come when its caller was answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acknowledged<A> {
    /// Not yet committed: it has no LSN, and may still be lost or refused.
    Early(Stage),
    Applied(Applied<A>),
}

/// The result of a proposal. `A` is the answer of its command, or one answer per command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied<A = Vec<Outcome>> {
    /// The LSN of the entry. A read that waits for it sees this write.
    pub lsn: Lsn,
    pub stage: Stage,
    pub answer: A,
}

/// A proposal in flight. Dropping it does not cancel the proposal.
#[derive(Debug)]
pub struct Pending<A = Vec<Outcome>> {
    unpack: fn(Vec<Outcome>) -> Option<A>,
    answer: oneshot::Receiver<Reply>,
    written: Option<Arc<Notify>>,
    lowest: Option<Stage>,
}

/// Why a proposal has no answer.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposeError {
    #[error("the shard is shutting down")]
    Closed,
    #[error("the shard does not accept writes: {cause}. Reads continue; free space or replace the disk, then restart")]
    Poisoned { cause: Arc<str> },
    #[error("a server's disk is full; delete a topic or free other space, then try again")]
    DiskFull,
    #[error("this node does not lead the shard")]
    NotLeader,
    #[error(
        "the shard stopped, or lost its leader or a required replica, before this proposal was confirmed; it may or may \
         not take effect"
    )]
    Unknown,
    #[error("data shard {shard} is unavailable or too far behind; see daybook cluster status, then try again")]
    Backlog { shard: ShardId },
    #[error(
        "the topic's min.insync.replicas requires {wanted} members, but only {in_sync} are in sync; see daybook cluster \
         status, then try again"
    )]
    TooFewReplicas { wanted: usize, in_sync: usize },
    #[error(
        "this server follows a bucket and is read-only; write to the cluster that it follows, or promote it with \
         `daybook cluster promote`"
    )]
    ReadOnly,
    #[error("the change was not made, because its session has lost its advisory locks; connect and take them again")]
    LocksLost,
}

impl ProposeError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Closed => FaultKind::Closed,
            Self::Poisoned { .. }
            | Self::DiskFull
            | Self::Unknown
            | Self::Backlog { .. }
            | Self::TooFewReplicas { .. } => FaultKind::RetryLater,
            Self::NotLeader => FaultKind::Redirect,
            Self::ReadOnly | Self::LocksLost => FaultKind::Reject,
        }
    }
}

impl ProposalSender {
    /// Creates a channel that allows at most `in_flight_bytes_max` bytes of accepted but unanswered commands.
    pub fn new(in_flight_bytes_max: usize) -> (Self, Inbox) {
        let (sender, receiver) = mpsc::channel(PROPOSALS_WAITING_MAX);
        let room_bytes = in_flight_bytes_max.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        (
            Self { proposals: sender, room: Arc::new(Semaphore::new(room_bytes)), room_bytes },
            Inbox { proposals: receiver },
        )
    }

    /// Queues `commands` as one proposal, waiting while too many bytes are in flight. `term` is described at
    /// [`Proposal::term`]. `unpack` converts the outcomes into the answer.
    pub async fn send<A>(
        &self,
        commands: Vec<Command>,
        term: Option<Term>,
        unpack: fn(Vec<Outcome>) -> Option<A>,
    ) -> Result<Pending<A>, ProposeError> {
        self.send_with(commands, Terms { term, ..Terms::default() }, unpack).await
    }

    /// Like [`Self::send`], with all conditions.
    pub async fn send_with<A>(
        &self,
        commands: Vec<Command>,
        terms: Terms,
        unpack: fn(Vec<Outcome>) -> Option<A>,
    ) -> Result<Pending<A>, ProposeError> {
        let Pending { answer, written, lowest, .. } = self.enqueue(commands, terms, false).await?;
        Ok(Pending { unpack, answer, written, lowest })
    }

    /// Waits until this member has applied every write that any member confirmed before the call, and returns an LSN
    /// that includes them. It writes nothing. Fails if no leader with a quorum is reached in time.
    pub async fn read_barrier(&self) -> Result<Lsn, ProposeError> {
        match self.enqueue(Vec::new(), Terms::default(), true).await?.await {
            // The shard has stopped meanwhile. A barrier has no effect that could be unknown.
            Err(ProposeError::Unknown) => Err(ProposeError::NotLeader),
            result => result.map(|applied| applied.lsn),
        }
    }

    async fn enqueue(
        &self,
        mut commands: Vec<Command>,
        terms: Terms,
        is_barrier: bool,
    ) -> Result<Pending, ProposeError> {
        let Terms { term, replicas, reports_written, syncs, lowest } = terms;
        commands.extend((syncs || lowest == Some(Stage::Durable)).then(|| SyncLog.into()));
        let written = (reports_written || lowest == Some(Stage::Written)).then(Arc::default);

        let bytes: usize = commands.iter().map(Command::bytes).sum();
        // A proposal larger than the limit takes all permits.
        let permits = u32::try_from(bytes.min(self.room_bytes)).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.room).acquire_many_owned(permits).await.map_err(|_| ProposeError::Closed)?;

        let (sender, receiver) = oneshot::channel();
        let proposal =
            Proposal { commands, bytes, term, replicas, is_barrier, written: written.clone(), answer: sender, room };
        self.proposals.send(proposal).await.map_err(|_| ProposeError::Closed)?;
        Ok(Pending { unpack: Some, answer: receiver, written, lowest })
    }
}

impl Proposal {
    /// Separates the commands from the waiter, which answers the caller and then releases the capacity.
    pub fn split(self) -> (Vec<Command>, Waiter) {
        let Self { commands, replicas, answer, room, .. } = self;
        let count = commands.len();
        (commands, Waiter { count, replicas, answer, _room: room })
    }

    pub fn refuse(self, error: ProposeError) {
        self.split().1.fail(error);
    }
}

/// The caller waiting for a proposal. Dropping it answers `Unknown`.
#[derive(Debug)]
pub struct Waiter {
    /// How many outcomes it waits for.
    pub count: usize,
    /// See [`Terms::replicas`].
    pub replicas: usize,
    answer: oneshot::Sender<Reply>,
    _room: OwnedSemaphorePermit,
}

impl Waiter {
    /// Sends the outcomes of the commands from index `first` of the entry at `lsn`. The caller may have stopped waiting.
    pub fn applied(self, lsn: Lsn, first: usize, outcomes: Vec<Outcome>) {
        let _ = self.answer.send(Ok((lsn, first, outcomes)));
    }

    pub fn fail(self, error: ProposeError) {
        let _ = self.answer.send(Err(error));
    }
}

impl<A> Pending<A> {
    /// Waits until the proposal has reached at least `stage`.
    ///
    /// `Written` is reported only on the leader, and only with [`Terms::reports_written`]. Otherwise, and for all later
    /// stages, this waits for apply, which directly follows the commit and decides whether a command is refused.
    /// Cancel-safe.
    pub async fn reached(&mut self, stage: Stage) -> Result<Acknowledged<A>, ProposeError> {
        let stage = self.lowest.map_or(stage, |lowest| stage.and(lowest));
        match (stage, self.written.clone()) {
            (Stage::Accepted, None) => Ok(Acknowledged::Early(stage)),
            (Stage::Accepted | Stage::Written, Some(written)) => tokio::select! {
                biased;
                () = written.notified() => Ok(Acknowledged::Early(stage)),
                applied = self => applied.map(Acknowledged::Applied),
            },
            _ => self.await.map(Acknowledged::Applied),
        }
    }

    /// For a fenced proposal, waits for its LSN and the index of its first command in that entry.
    pub async fn position(self) -> Result<(Lsn, usize), ProposeError> {
        self.answer.await.unwrap_or(Err(ProposeError::Unknown)).map(|(lsn, first, _)| (lsn, first))
    }
}

impl<A> Future for Pending<A> {
    type Output = Result<Applied<A>, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let (lsn, _, mut answer) =
            ready!(Pin::new(&mut self.answer).poll(context)).unwrap_or(Err(ProposeError::Unknown))?;
        let stage =
            // `enqueue` appends `SyncLog` to force an fsync. Its outcome is not part of the caller's answer.
            answer.pop_if(|last| matches!(last, Outcome::SyncLog(()))).map_or(Stage::Applied, |_| Stage::Durable);
        // Apply returns one outcome of the right kind per command. Without it, the result is not known.
        let answer = (self.unpack)(answer).ok_or(ProposeError::Unknown)?;
        Poll::Ready(Ok(Applied { lsn, stage, answer }))
    }
}
