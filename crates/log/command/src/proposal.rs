//! The write path: sends commands to the shard's proposer and returns their answers once they are applied.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use daybook_types::{FaultKind, Lsn, Term};
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::{Command, Outcome};

/// Maximum proposals queued for the proposer; each may hold many commands. Bytes have a separate limit.
const PROPOSALS_WAITING_MAX: usize = 4096;

/// The progress of a write. Each stage implies those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// In this process.
    Accepted,
    /// In the operating system.
    Written,
    /// Fsynced here.
    Durable,
    /// Durable on other members.
    Replicated,
    /// A quorum has it; this LSN can't change.
    Committed,
    /// Applied to the state and visible to readers.
    Applied,
}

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
    pub answer: oneshot::Sender<Result<Applied, ProposeError>>,
    room: OwnedSemaphorePermit,
}

/// The result of a proposal. `A` is the answer of its command, or one answer per command.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    answer: oneshot::Receiver<Result<Applied, ProposeError>>,
}

/// Why a proposal has no answer.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ProposeError {
    #[error("the shard is shutting down")]
    Closed,
    #[error("the shard does not accept writes: {cause}. Reads continue; free space or replace the disk, then restart")]
    Poisoned { cause: Arc<str> },
    #[error("this node does not lead the shard")]
    NotLeader,
    #[error("the shard stopped before this proposal was committed; it may or may not take effect")]
    Unknown,
}

impl ProposeError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Closed => FaultKind::Closed,
            Self::Poisoned { .. } | Self::Unknown => FaultKind::RetryLater,
            Self::NotLeader => FaultKind::Redirect,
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
        Ok(Pending { unpack, answer: self.enqueue(commands, term).await? })
    }

    async fn enqueue(
        &self,
        commands: Vec<Command>,
        term: Option<Term>,
    ) -> Result<oneshot::Receiver<Result<Applied, ProposeError>>, ProposeError> {
        let bytes: usize = commands.iter().map(Command::bytes).sum();
        // A proposal larger than the limit takes all permits.
        let permits = u32::try_from(bytes.min(self.room_bytes)).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.room).acquire_many_owned(permits).await.map_err(|_| ProposeError::Closed)?;
        let (sender, receiver) = oneshot::channel();
        let proposal = Proposal { commands, bytes, term, answer: sender, room };
        self.proposals.send(proposal).await.map_err(|_| ProposeError::Closed)?;
        Ok(receiver)
    }
}

impl Proposal {
    /// Separates the commands from the waiter, which answers the caller and then releases the capacity.
    pub fn split(self) -> (Vec<Command>, Waiter) {
        let Self { commands, bytes: _, term: _, answer, room } = self;
        let count = commands.len();
        (commands, Waiter { count, answer, _room: room })
    }
}

/// The caller waiting for a proposal.
#[derive(Debug)]
pub struct Waiter {
    /// How many outcomes it waits for.
    pub count: usize,
    answer: oneshot::Sender<Result<Applied, ProposeError>>,
    _room: OwnedSemaphorePermit,
}

impl Waiter {
    /// Sends the result. It is not an error if the caller has stopped waiting.
    pub fn answer(self, result: Result<Applied, ProposeError>) {
        let _ = self.answer.send(result);
    }
}

impl<A> Future for Pending<A> {
    type Output = Result<Applied<A>, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Applied { lsn, stage, answer } =
            ready!(Pin::new(&mut self.answer).poll(context)).unwrap_or(Err(ProposeError::Unknown))?;
        // Apply returns one outcome of the right kind per command. Without it, the result is not known.
        let answer = (self.unpack)(answer).ok_or(ProposeError::Unknown)?;
        Poll::Ready(Ok(Applied { lsn, stage, answer }))
    }
}
