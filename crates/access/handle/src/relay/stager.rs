//! The first step of a write to a data shard, which the Kafka API calls for a Produce request.
//!
//! It *stages* the batches: the data shard stores each under a number, without offsets. The relay then has the main
//! shard *order* them, and broadcasts the answers. The stager picks those with its numbers, and returns them to the
//! producer. If too many bytes are waiting, it makes the producer wait, because a refusal could reorder its batches.
//!
//! A *data shard* is a Raft group that stores the records of some partitions. Only the *main shard*, the group of all
//! members, may assign offsets, which is called ordering. The data shard then *places* the batch, by appending it to
//! its partition or discarding it. The *relay* is the service on the leader of the data shard that proposes these two
//! steps.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{AppendRefusal, Appended, Ordered, ProposeError, StageBatch};
use daybook_types::{BatchNumber, Term};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{OwnedRwLockReadGuard, OwnedSemaphorePermit, RwLock, Semaphore, broadcast, watch};
use tokio::time::timeout;

use crate::{Proposed, ShardHandle};

/// Batches that are proposed and not yet staged. A larger request is admitted alone.
const QUEUED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Batches that are staged and not yet placed, including those of earlier leaders. Queued batches can exceed it.
const STAGED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longer than an election in the main shard, and shorter than the request timeout of Kafka's clients.
const ORDER_WAIT_MAX: Duration = Duration::from_secs(15);
const PAUSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// One answer per batch. After `Unknown` the batches may be appended; after any other error they are not.
/// Dropping it cancels nothing.
pub type Staging = Proposed<Answers>;

type Answers = Vec<Result<Appended, AppendRefusal>>;

/// Accepts batches for one data shard in one term. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Stager(Arc<StagerInner>);

#[derive(Debug)]
struct StagerInner {
    replica: ShardHandle,
    queue: Arc<Semaphore>,
    /// Shared by the requests that are not answered yet, and exclusive during a pause.
    active: Arc<RwLock<()>>,
    answers: broadcast::WeakSender<Arc<Ordered>>,
    /// Becomes true once, and closes when the term ends.
    is_open: watch::Receiver<bool>,
}

impl Stager {
    pub(super) fn new(
        replica: ShardHandle,
        answers: broadcast::WeakSender<Arc<Ordered>>,
        is_open: watch::Receiver<bool>,
    ) -> Self {
        let queue = Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
        Self(Arc::new(StagerInner { replica, queue, active: Arc::default(), answers, is_open }))
    }

    /// The term of the data shard.
    pub fn term(&self) -> Term {
        self.0.replica.terms.term.unwrap_or_default()
    }

    /// Whether the two logs were found to agree in this term. If one has lost entries, this stays false.
    pub fn is_open(&self) -> bool {
        *self.0.is_open.borrow()
    }

    /// Whether the relay has ended without opening, because the two logs do not agree.
    pub fn has_refused(&self) -> bool {
        self.0.is_open.has_changed().is_err() && !self.is_open()
    }

    /// Queues batches, which are ordered as these calls return. Their answer also waits until `replicas` voters have them.
    ///
    /// Without room it waits until the term ends. A timeout would let a producer's next batch overtake this one.
    pub async fn submit(&self, batches: Vec<StageBatch>, replicas: usize) -> Result<Staging, ProposeError> {
        let bytes = batches.iter().map(|staged| staged.batch.len()).sum();
        let (room, active) = self.admit(bytes).await.ok_or(ProposeError::NotLeader)?;

        // Subscribe first, because the order can be answered before the numbers of the batches are known here.
        let orders = self.0.answers.upgrade().ok_or(ProposeError::NotLeader)?.subscribe();
        let staged = self.0.replica.with_replicas(replicas).submit_all(batches).await?;

        // In its own task, so that a slow client holds neither the room nor the answers of others.
        let answers = tokio::spawn(async move {
            let _active = active;
            let numbers = staged.await?.answer;
            drop(room);
            timeout(ORDER_WAIT_MAX, find_answers(orders, &numbers)).await.ok().flatten().ok_or(ProposeError::Unknown)
        });
        Ok(Box::pin(async { answers.await.unwrap_or(Err(ProposeError::Unknown)) }))
    }

    /// Prepares a handover: waits until all queued batches are answered, and makes new ones wait while the result lives.
    /// Has no effect if the answers take more than a second.
    pub async fn pause(&self) -> impl Send + use<> {
        timeout(PAUSE_WAIT_MAX, Arc::clone(&self.0.active).write_owned()).await.ok()
    }

    /// `None` if the relay has ended.
    async fn admit(&self, bytes: usize) -> Option<(OwnedSemaphorePermit, OwnedRwLockReadGuard<()>)> {
        let mut is_open = self.0.is_open.clone();
        let mut progress = self.0.replica.stage_progress();
        is_open.wait_for(|is_open| *is_open).await.ok()?;

        let room = async {
            let room = Arc::clone(&self.0.queue).acquire_many_owned(bytes.min(QUEUED_BYTES_MAX) as u32).await.ok()?;
            progress.wait_for(|progress| progress.staged_bytes < STAGED_BYTES_MAX).await.ok()?;
            Some((room, Arc::clone(&self.0.active).read_owned().await))
        };
        tokio::select! {
            biased;
            _ = is_open.changed() => None,
            room = room => room,
        }
    }
}

/// `None` if the answer to one of the ascending `numbers` was lost.
async fn find_answers(mut orders: broadcast::Receiver<Arc<Ordered>>, numbers: &[BatchNumber]) -> Option<Answers> {
    assert!(numbers.is_sorted_by(|earlier, later| earlier < later), "batches are staged in the order of their request");

    let mut found = Vec::with_capacity(numbers.len());
    while found.len() < numbers.len() {
        let ordered = match orders.recv().await {
            Ok(ordered) => ordered,
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return None,
        };

        for number in &numbers[found.len()..] {
            let Some(answer) = ordered.answers.get(number.0.checked_sub(ordered.from.0)? as usize) else { break };
            found.push(answer.clone());
        }
    }
    Some(found)
}
