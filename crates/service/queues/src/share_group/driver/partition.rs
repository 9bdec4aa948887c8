//! Keeps the progress of one share group in one partition (a *share-partition*), and writes it to the log.
//!
//! The state in memory is the *window*: the unfinished records with their locks and delivery counts. It is loaded at
//! the first fetch. Only one write is in flight at a time, and the requests that arrive meanwhile share the next one.
//!
//! Each write stores the whole state, so it includes all earlier changes. A request is answered once a state that
//! includes its change is applied. The window is ahead of the stored state: if a write fails, the member receives an
//! error, and the change is stored with the next write or lost in a restart.
//!
//! A share-partition belongs to one term of the partition's leader. Its writes are refused in every other term.
//!
//! `Inner` (in `share_group/driver.rs`) is the state of the delivery for all share groups on this node. Its `shard` is
//! the main log, and `partitions` has the share-partitions in memory. A *data shard* is a further Raft group that
//! stores the records of some partitions. The `revision` of a window counts its changes. The `epoch` of a state changes
//! when an administrator resets it, and a write names the epoch that it expects (`only_if`). *Dead letters* are the
//! records that report undeliverable records in another topic.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use daybook_command::{
    AppendBatch, ProposeError, PutSharePartition, PutSpreadShare, SharePartitionState, ShareRefusal,
    SpreadShareRefusal, WriteDeadLetters,
};
use daybook_handle::LeadingTerm;
use daybook_types::{GroupId, Lsn, Offset, PartitionId, TimestampMs};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::Inner;
use crate::delivery::MonotonicMs;
use crate::share_group::config::Reset;
use crate::share_group::core::Window;
use crate::share_group::error::ShareError;

pub(super) struct SharePartition {
    pub group: GroupId,
    pub partition: PartitionId,
    leading: LeadingTerm,
    /// `None` until loaded from the stored state, and again after that state was changed directly.
    window: Mutex<Option<Window>>,
    /// Counts discarded windows, because each window has its own revisions.
    discarded: AtomicU64,
    /// The lock is held during a write.
    written: tokio::sync::Mutex<Stored>,
}

/// The revision of the window that was last loaded or written.
#[derive(Default)]
pub(super) struct Stored {
    pub revision: u64,
    pub state: SharePartitionState,
}

/// The write lock, which also permits changing the stored state without the window.
pub(super) type Writing<'a> = tokio::sync::MutexGuard<'a, Stored>;

impl SharePartition {
    fn new(group: GroupId, partition: PartitionId, leading: LeadingTerm) -> Self {
        Self {
            group,
            partition,
            leading,
            window: Mutex::default(),
            discarded: AtomicU64::new(0),
            written: tokio::sync::Mutex::default(),
        }
    }

    pub fn check_leads(&self, inner: &Inner) -> Result<(), ProposeError> {
        if inner.shard.leads_partition(self.partition)? == self.leading { Ok(()) } else { Err(ProposeError::NotLeader) }
    }

    /// Applies `change` to the window, if it is loaded.
    pub fn change(&self, change: impl FnOnce(&mut Window) -> bool) -> bool {
        self.window.lock().as_mut().is_some_and(change)
    }

    /// Like `change`, for an operation that returns a value.
    pub fn with<T>(&self, event: impl FnOnce(&mut Window) -> T) -> Result<T, ShareError> {
        self.window.lock().as_mut().map(event).ok_or(ShareError::Fenced)
    }

    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.window.lock().as_ref().and_then(Window::next_deadline)
    }

    pub fn has_undeliverable(&self) -> bool {
        self.window.lock().as_ref().is_some_and(|window| window.undeliverable().next().is_some())
    }

    pub fn is_writing(&self) -> bool {
        self.written.try_lock().is_err()
    }

    pub async fn writing(&self) -> Writing<'_> {
        self.written.lock().await
    }

    /// Discards the window after the holder of the write lock changed the stored state.
    pub fn forget(&self, writing: &mut Writing<'_>) {
        **writing = Stored::default();
        *self.window.lock() = None;
        self.discarded.fetch_add(1, Ordering::Relaxed);
    }

    /// Discards the window if the stored state differs from what this node last wrote. That happens when an
    /// administrator resets or deletes it through the coordinator, which can be another node.
    pub fn forget_if_changed(&self, inner: &Inner, writing: &mut Writing<'_>) {
        if inner.shard.share_partition(&self.group, self.partition).as_ref() != Some(&writing.state) {
            self.forget(writing);
        }
    }

    /// Loads the window from the stored state. If there is none, first determines and stores the start offset.
    pub async fn load(&self, inner: &Inner) -> Result<(), ShareError> {
        if let Ok(mut writing) = self.written.try_lock() {
            self.forget_if_changed(inner, &mut writing);
        }
        if self.window.lock().is_some() {
            return Ok(());
        }

        let mut writing = self.writing().await;
        if self.window.lock().is_some() {
            return Ok(());
        }

        inner.shard.catch_up().await?;
        let state = match inner.shard.share_partition(&self.group, self.partition) {
            Some(state) => state,
            None => {
                let state = SharePartitionState { start: self.first_offset(inner).await?, ..Default::default() };
                self.propose(inner, None, state.clone(), None).await?;
                state
            }
        };

        *self.window.lock() = Some(Window::restore(&state));
        *writing = Stored { revision: 0, state };
        Ok(())
    }

    /// Stores the current or a later state of the window. It uses a task, because a cancelled request must not separate a
    /// write from its effect in memory.
    pub fn store(self: Arc<Self>, inner: &Arc<Inner>) -> JoinHandle<Result<(), ShareError>> {
        let discarded = self.discarded.load(Ordering::Relaxed);
        let inner = Arc::clone(inner);
        let asked = self.with(|window| window.revision());
        tokio::spawn(async move {
            inner.write_dead_letters(&self).await;

            let mut writing = self.writing().await;
            self.forget_if_changed(&inner, &mut writing);
            if self.discarded.load(Ordering::Relaxed) != discarded {
                return Err(ShareError::Fenced);
            }
            if writing.revision >= asked? {
                return Ok(());
            }

            let next = self.with(|window| Stored { revision: window.revision(), state: window.state() })?;
            self.write(&inner, &mut writing, next, None).await
        })
    }

    /// Stores the state `next`, together with any dead `letters`. These come with the LSN that was applied before their
    /// records were read, so that the log can refuse them if personal data was erased since. After a failure, the
    /// window is discarded if the stored state may differ from what it expects. A refusal of only the letters has
    /// changed nothing.
    pub async fn write(
        &self,
        inner: &Inner,
        writing: &mut Writing<'_>,
        next: Stored,
        letters: Option<(Lsn, AppendBatch)>,
    ) -> Result<(), ShareError> {
        let result = self.propose(inner, Some(next.state.epoch), next.state.clone(), letters).await;
        match &result {
            Ok(()) => **writing = next,
            Err(ShareError::Refused(ShareRefusal::DeadLetters { .. } | ShareRefusal::Erased)) => {}
            Err(ShareError::Refused(_) | ShareError::Propose(ProposeError::Unknown)) => self.forget(writing),
            Err(_) => {}
        }
        result
    }

    async fn propose(
        &self,
        inner: &Inner,
        only_if: Option<i32>,
        state: SharePartitionState,
        letters: Option<(Lsn, AppendBatch)>,
    ) -> Result<(), ShareError> {
        self.check_leads(inner)?;

        let main = &inner.shard;
        let LeadingTerm { shard, term } = self.leading;
        let put = PutSharePartition { group: self.group.clone(), partition: self.partition, only_if, state };
        let (read_at, letters) = letters.unzip();
        let read_at = read_at.unwrap_or_default();
        // The state is always stored in the main shard. If a data shard leads the partition, the command carries the
        // term of that shard, for apply to check. Otherwise `fenced` refuses the write in any other term.
        let answer = match letters {
            _ if shard != main.id() => match main.propose(PutSpreadShare { shard, term, put, read_at, letters }).await?
            {
                Ok(()) => Ok(()),
                Err(SpreadShareRefusal::Share(refusal)) => Err(refusal),
                Err(SpreadShareRefusal::Shard(_)) => return Err(ProposeError::NotLeader.into()),
            },
            Some(letters) => main.fenced(term).propose(WriteDeadLetters { put, read_at, letters }).await?,
            None => main.fenced(term).propose(put).await?,
        };
        Ok(answer?)
    }

    async fn first_offset(&self, inner: &Inner) -> Result<Offset, ShareError> {
        let ends = inner.shard.partition(self.partition).ok_or(ShareError::UnknownPartition)?;
        match inner.group_settings(&self.group).reset {
            Reset::Earliest => Ok(ends.start_offset),
            Reset::Latest => Ok(ends.end_offset),
            Reset::ByDuration(before_ms) => {
                let at = inner.shard.clock().now_ms().saturating_sub(i64::try_from(before_ms).unwrap_or(i64::MAX));
                let shard = inner.shard.clone();
                let partition = self.partition;
                let look = move || shard.offset_for_timestamp(partition, TimestampMs(at.max(0)));
                let found = tokio::task::spawn_blocking(look).await.map_err(|_| ShareError::Lost)??;
                Ok(found.map_or(ends.end_offset, |(offset, _)| offset))
            }
        }
    }
}

impl Inner {
    /// The share-partition, made if it isn't in memory. Fails unless this node leads the partition.
    pub(super) fn share_partition(
        &self,
        group: &GroupId,
        partition: PartitionId,
    ) -> Result<Arc<SharePartition>, ShareError> {
        if self.shard.partition(partition).is_none() {
            return Err(ShareError::UnknownPartition);
        }

        let mut partitions = self.partitions.lock();
        let key = (group.clone(), partition);
        let leading = self.shard.leads_partition(partition)?;
        if let Some(found) = partitions.get(&key).filter(|found| found.leading == leading) {
            return Ok(Arc::clone(found));
        }

        if partitions.len() >= self.settings.share_partitions_max {
            // A share-partition is idle if only this map refers to it and it has no acquired records.
            partitions.retain(|_, idle| {
                Arc::strong_count(idle) > 1 || idle.next_deadline().is_some() || idle.has_undeliverable()
            });
            if partitions.len() >= self.settings.share_partitions_max {
                return Err(ShareError::Full);
            }
        }
        let made = Arc::new(SharePartition::new(group.clone(), partition, leading));
        partitions.insert(key, Arc::clone(&made));
        Ok(made)
    }
}
