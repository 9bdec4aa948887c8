//! `PartitionLog`, the side of a partition that readers share. Apply, which executes committed log entries, changes it
//! (`decide.rs`). The flusher also does, but only to drop the batches that it has written.
//!
//! It has the start and end offsets, the aborted transactions, and the *tail*: the newest batches, which are not in a
//! segment file yet. A consumer that keeps up reads only from the tail, and waits here for the next append. When a
//! flush or a checkpoint has written the batches to a file, they are dropped from memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use daybook_command::CompactionBounds;
use daybook_record::{STAMP_BYTES, stamp};
use daybook_types::{LeaderEpoch, Offset, PartitionId, ProducerId, TimestampMs};
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::Notify;

use crate::partition::abort_index::{AbortedIndex, AbortedTransaction};
use crate::partition::idempotent_producer::ProducerWindow;
use crate::partition::spread::Placement;

/// Start, end and in-memory tail of a partition. Apply and the flusher write it, and many readers share it.
#[derive(Debug)]
pub struct PartitionLog {
    pub id: PartitionId,
    tail: RwLock<Tail>,
    /// The latest batches of each producer. Shared because administrators can query them; only apply changes them.
    pub(crate) producers: Mutex<BTreeMap<ProducerId, ProducerWindow>>,
    waiting: Mutex<Vec<Weak<Notify>>>,
}

/// The offset range of a partition, and the batches that are only in memory.
#[derive(Debug)]
pub struct Tail {
    /// First offset that may be read.
    pub start: Offset,
    /// Offset that the next record gets; Kafka's high watermark.
    pub end: Offset,
    /// Below it every transaction has ended; Kafka's last stable offset.
    pub stable: Offset,
    /// Where `batches` begins. Below it, records are in files.
    pub memory_start: Offset,
    pub batches: VecDeque<TailBatch>,
    /// Largest timestamp seen, and the base offset of the first batch that has it.
    pub max_timestamp: Option<(TimestampMs, Offset)>,
    /// How far the files are to be compacted.
    pub compaction: CompactionBounds,
    /// Transactions that were aborted, as far as the log still has them.
    pub aborted: AbortedIndex,
    /// Set in the main shard if the partition is *spread*, which means that a separate Raft group stores its later
    /// records. Its files and `batches` then end at [`Placement::from`].
    pub placement: Option<Placement>,
}

/// The outcome of the transaction that a record belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    Committed,
    Aborted,
    /// It isn't decided yet.
    Open,
}

/// A batch as it was sent, with the values that the log assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailBatch {
    pub base_offset: Offset,
    pub next_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub max_timestamp: TimestampMs,
    /// The whole batch; its first bytes are still the sender's, see `head`.
    pub bytes: Bytes,
}

/// Resolves when a watched partition changes.
#[derive(Debug)]
pub struct Appearance {
    notify: Arc<Notify>,
}

impl TailBatch {
    /// The bytes that replace the batch's first ones: base offset and leader epoch, which its CRC does not cover.
    pub fn head(&self) -> [u8; STAMP_BYTES] {
        stamp(self.base_offset, self.leader_epoch, self.bytes.len())
    }
}

impl PartitionLog {
    pub(crate) fn new(id: PartitionId, tail: Tail, producers: BTreeMap<ProducerId, ProducerWindow>) -> Arc<Self> {
        Arc::new(Self { id, tail: RwLock::new(tail), producers: Mutex::new(producers), waiting: Mutex::default() })
    }

    /// Calls `look` with the tail. Apply is blocked meanwhile, so keep it short.
    pub fn look<T>(&self, look: impl FnOnce(&Tail) -> T) -> T {
        look(&self.tail.read())
    }

    /// Wakes `appearance` at the next change.
    pub fn watch(&self, appearance: &Appearance) {
        let mut waiting = self.waiting.lock();
        if waiting.len() == waiting.capacity() {
            // Remove dropped waiters before the list grows.
            waiting.retain(|notify| notify.strong_count() > 0);
        }
        waiting.push(Arc::downgrade(&appearance.notify));
    }

    /// The files hold everything below `offset` now.
    pub fn forget_below(&self, offset: Offset) {
        let mut tail = self.tail.write();
        let offset = tail.placement.map_or(offset, |placement| offset.min(placement.from));
        let gone = tail.batches.partition_point(|batch| batch.next_offset <= offset);
        let dropped: Vec<TailBatch> = tail.batches.drain(..gone).collect();
        tail.memory_start = tail.memory_start.max(offset);
        if tail.batches.is_empty() {
            tail.batches.shrink_to_fit();
        }
        drop(tail);
        // Freeing thousands of batches takes time that readers and apply must not wait for.
        drop(dropped);
    }

    /// The aborted transactions with records or a marker in `offsets`.
    pub fn aborted(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        self.look(|tail| if tail.aborted.is_empty() { Vec::new() } else { tail.aborted.overlapping(offsets) })
    }

    /// The outcome of `producer`'s transactional record at `offset`, which must not be below the partition's start. For
    /// example, compaction needs it: aborted records may be removed, and open ones may neither be removed nor supersede
    /// others. Everything below `Tail::stable` is decided. Do not call this for non-transactional records.
    pub fn fate(&self, producer: ProducerId, offset: Offset) -> TransactionOutcome {
        self.look(|tail| {
            if tail.aborted.of_record(producer, offset).is_some() {
                TransactionOutcome::Aborted
            } else if offset >= tail.stable && self.is_open(producer, offset) {
                TransactionOutcome::Open
            } else {
                TransactionOutcome::Committed
            }
        })
    }

    /// Every producer that is remembered, with its window, by id.
    pub fn producers(&self) -> Vec<(ProducerId, ProducerWindow)> {
        self.producers.lock().iter().map(|(id, window)| (*id, window.clone())).collect()
    }

    /// Whether `producer` has an open transaction that began at or before `offset`.
    pub fn is_open(&self, producer: ProducerId, offset: Offset) -> bool {
        let first = self.producers.lock().get(&producer).and_then(ProducerWindow::open_from);
        first.is_some_and(|first| first <= offset)
    }

    pub(crate) fn forget_aborted_below(&self, start: Offset) -> Vec<Offset> {
        self.tail.write().aborted.forget_below(start)
    }

    pub(crate) fn push(&self, batch: TailBatch, stable: Offset) {
        self.hold().push(batch, stable);
    }

    /// Blocks readers while the guard is held.
    pub(crate) fn hold(&self) -> RwLockWriteGuard<'_, Tail> {
        self.tail.write()
    }

    /// The end offset, unless the log is locked.
    #[cfg(test)]
    pub(crate) fn try_end(&self) -> Option<Offset> {
        self.tail.try_read().map(|tail| tail.end)
    }

    pub(crate) fn begin_at(&self, start: Offset) {
        let mut tail = self.tail.write();
        assert!(tail.start <= start, "the start goes back from {} to {start}", tail.start);
        assert!(start <= tail.end, "the start {start} is after the end {}", tail.end);

        tail.start = start;
        tail.stable = tail.stable.max(start);
    }

    pub(crate) fn show_compaction(&self, bounds: CompactionBounds) {
        self.tail.write().compaction = bounds;
    }

    /// Wakes all waiters after an append or the partition's deletion. Call only once all state derived from the records
    /// is updated; otherwise a reader could miss them and wait for the next append.
    pub fn wake(&self) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for notify in waiting.iter().filter_map(Weak::upgrade) {
            notify.notify_one();
        }
    }
}

impl Tail {
    /// Appends a batch and sets the last stable offset to `stable`.
    pub(crate) fn push(&mut self, batch: TailBatch, stable: Offset) {
        // A mirrored partition can begin inside its first batch.
        let begins_inside = self.start == self.end && batch.base_offset < self.end;
        assert!(batch.base_offset == self.end || begins_inside, "offset {} follows {}", batch.base_offset, self.end);
        assert!(batch.next_offset > self.end, "a batch ends at {}, which is not after {}", batch.next_offset, self.end);

        let stable = stable.max(self.start);
        assert!(stable >= self.stable, "the last stable offset goes back from {} to {stable}", self.stable);
        assert!(stable <= batch.next_offset, "the last stable offset {stable} is after the end");

        self.end = batch.next_offset;
        self.stable = stable;
        if self.max_timestamp.is_none_or(|(latest, _)| batch.max_timestamp > latest) {
            self.max_timestamp = Some((batch.max_timestamp, batch.base_offset));
        }
        if self.placement.is_none() {
            self.batches.push_back(batch);
        }
    }

    /// Index of the batch in memory that holds `offset`, or of the first one after it.
    pub fn batch_at(&self, offset: Offset) -> usize {
        self.batches.partition_point(|batch| batch.next_offset <= offset)
    }
}

impl Default for Appearance {
    fn default() -> Self {
        Self { notify: Arc::new(Notify::new()) }
    }
}

impl Appearance {
    /// Waits for the next change of a watched partition; returns at once if one came since the watch began.
    pub async fn appeared(&self) {
        self.notify.notified().await;
    }
}
