//! The queue through which the group coordinator writes to the log.
//!
//! The coordinator of Kafka's groups decides in memory which member reads which partition. It writes two kinds of
//! commands: *changes of membership*, which record those decisions, and *requests of clients*, such as offset commits.
//! Their order matters. Suppose that member A commits offset 120 for a partition, and a rebalance then gives that
//! partition to B. If B learned of its assignment before A's commit was applied, it would read an old offset and
//! process records twice. A's commit could even overwrite a later one of B.
//!
//! So all commands of a coordinator pass through this one queue:
//!
//! 1. A request is checked, and its command is queued, under the lock of its group. The command gets the next
//!    [`Sequence`] number.
//! 2. One task proposes the oldest commands as one entry, and waits until that is applied. Only one proposal is in
//!    flight, so the log has the order of the queue.
//! 3. The commands leave the queue, and their sequence numbers are *released*. A response that contains an assignment
//!    waits for the release of its group's last change. So B hears of the partition only after A's commit is applied.
//!
//! If a proposal fails, the two kinds are treated differently. All queued requests of clients fail, and the clients
//! repeat them. Changes of membership have already happened in memory, so they stay in the queue and are proposed again
//! until this member stops being the leader.
//!
//! Invariant: a request of a client is never applied before a change of membership that was queued earlier.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{Command, Outcome, Proposable, ProposeError};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

use crate::error::GroupError;

/// A proposal takes no further commands once it has this size.
const PROPOSAL_BYTES_MAX: usize = 1024 * 1024;
/// Requests are refused while more than this is queued.
const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Appends commands to the log as one entry, in the coordinator's term only, and returns their outcomes once they are applied.
pub type Propose =
    Box<dyn Fn(Vec<Command>) -> Pin<Box<dyn Future<Output = Result<Vec<Outcome>, ProposeError>> + Send>> + Send>;

/// The position of a command in the order of the queue. The default is before the first command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sequence(u64);

#[derive(Default)]
pub(super) struct WriteQueue {
    queued: Mutex<Queued>,
    wake: Notify,
    progress: watch::Sender<QueueProgress>,
}

#[derive(Default)]
struct Queued {
    writes: VecDeque<Write>,
    bytes: usize,
    last: Sequence,
    is_closed: bool,
}

struct Write {
    sequence: Sequence,
    command: Command,
    /// Receives the outcome of a client's request. It is `None` for a change of membership.
    answer: Option<oneshot::Sender<Result<Outcome, GroupError>>>,
}

/// How far the queue has been written. Responses that contain an assignment wait for this.
#[derive(Default)]
struct QueueProgress {
    /// Members may be sent the results of all changes with at most this sequence number.
    released: Sequence,
    /// The last attempt to write the changes with at most this sequence number has failed, so their responses fail too.
    failed: Sequence,
}

impl WriteQueue {
    /// Queues a change of membership. Pass the result to [`Self::released`] before a member is told of the change.
    pub fn store(&self, command: impl Into<Command>) -> Sequence {
        self.push(command.into(), None)
    }

    /// Queues the request of a client during this call, so the caller can still hold the lock of the group. The
    /// returned future waits for the answer of apply.
    pub fn propose<C: Proposable>(&self, command: C) -> impl Future<Output = Result<C::Answer, GroupError>> + use<C> {
        let (sender, answer) = oneshot::channel();
        self.push(command.into(), Some(sender));
        async move {
            let outcome = answer.await.unwrap_or(Err(GroupError::CoordinatorNotAvailable))?;
            C::answer(outcome).ok_or(GroupError::CoordinatorNotAvailable)
        }
    }

    /// Waits until the changes up to `sequence` may be sent to members. Normally that is when they are applied. Fails
    /// if they may never be stored, as after a loss of leadership.
    pub async fn released(&self, sequence: Sequence) -> Result<(), GroupError> {
        let mut progress = self.progress.subscribe();
        match progress.wait_for(|progress| progress.released.max(progress.failed) >= sequence).await {
            Ok(progress) if progress.released >= sequence => Ok(()),
            _ => Err(GroupError::CoordinatorNotAvailable),
        }
    }

    pub fn is_full(&self) -> bool {
        self.queued.lock().bytes > QUEUED_BYTES_MAX
    }

    /// Discards what is queued and fails all waiting requests. No member has learned of a discarded change.
    pub fn close(&self) {
        *self.queued.lock() = Queued { is_closed: true, ..Queued::default() };
        self.progress.send_modify(|progress| progress.failed = Sequence(u64::MAX));
        self.wake.notify_one();
    }

    /// Proposes the queued commands until the queue is closed.
    pub async fn run(self: Arc<Self>, propose: Propose) {
        while let Some(commands) = self.next_proposal() {
            if commands.is_empty() {
                self.wake.notified().await;
                continue;
            }
            let proposal = propose(commands);
            match proposal.await {
                Ok(outcomes) => self.complete(outcomes),
                Err(error) => {
                    self.fail(&error);
                    // A new command ends the wait, so that its request is answered promptly.
                    let _ = tokio::time::timeout(RETRY_INTERVAL, self.wake.notified()).await;
                }
            }
        }
    }

    fn push(&self, command: Command, answer: Option<oneshot::Sender<Result<Outcome, GroupError>>>) -> Sequence {
        let mut queued = self.queued.lock();
        if queued.is_closed {
            return Sequence(u64::MAX);
        }
        queued.last.0 += 1;
        let write = Write { sequence: queued.last, command, answer };
        queued.bytes += write.bytes();
        queued.writes.push_back(write);
        self.wake.notify_one();
        queued.last
    }

    /// Copies the oldest commands, which stay in the queue until they are applied. Returns `None` if the queue is
    /// closed.
    fn next_proposal(&self) -> Option<Vec<Command>> {
        let queued = self.queued.lock();
        let mut commands = Vec::new();
        let mut bytes = 0;
        for write in &queued.writes {
            commands.push(write.command.clone());
            bytes += write.bytes();
            if bytes >= PROPOSAL_BYTES_MAX {
                break;
            }
        }
        (!queued.is_closed).then_some(commands)
    }

    /// Removes the commands of an applied proposal, one for each outcome, and answers their requests.
    fn complete(&self, outcomes: Vec<Outcome>) {
        let mut queued = self.queued.lock();
        let mut last = Sequence::default();
        for outcome in outcomes {
            let Some(write) = queued.writes.pop_front() else { break };
            queued.bytes -= write.bytes();
            last = write.sequence;
            if let Some(answer) = write.answer {
                let _ = answer.send(Ok(outcome));
            }
        }
        self.progress.send_modify(|progress| progress.released = progress.released.max(last));
    }

    /// Handles a failed proposal: fails all queued requests of clients, and keeps the changes of membership for a
    /// retry.
    fn fail(&self, error: &ProposeError) {
        let reported = match error {
            ProposeError::NotLeader => GroupError::NotCoordinator,
            _ => GroupError::CoordinatorNotAvailable,
        };
        let mut queued = self.queued.lock();
        queued
            .writes
            .retain_mut(|write| write.answer.take().map(|answer| answer.send(Err(reported)).is_ok()).is_none());
        queued.bytes = queued.writes.iter().map(Write::bytes).sum();
        self.progress.send_modify(|progress| match error {
            ProposeError::NotLeader | ProposeError::Closed | ProposeError::Unknown => {
                progress.failed = progress.failed.max(queued.last);
            }
            // The disk is full or has failed. Reads continue, so groups must still form. This is safe because they cannot commit
            // before their membership is stored.
            _ => progress.released = progress.released.max(queued.last),
        });
    }
}

impl Write {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.command.bytes()
    }
}
