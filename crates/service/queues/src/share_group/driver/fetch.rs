//! Handles ShareFetch. The members of a share group read a partition as a queue, so each record goes to one of them at
//! a time. A fetch finds records that no member holds, and *acquires* them, which locks them for its sender.
//!
//! For each group and partition, a `SharePartition` (called `target` here) has the *window*: the unfinished records
//! with their locks. Suppose that it covers the offsets 10 to 19, and that all are locked except for 12 and 13:
//!
//! 1. The window returns its available ranges (*spans*): 12 to 13, and the open range from 20 on.
//! 2. `read_available` reads the batches with these offsets, without locking any record.
//! 3. `acquire` locks their records, unless another member has acquired them meanwhile. Batches without an acquired
//!    record are dropped. Records of aborted transactions are *archived* instead if the group reads only committed
//!    ones, which finishes them without a delivery.
//!
//! If there is too little to return, `fetch` waits until records are appended or released, and repeats these steps.
//! `Inner` (in `share_group/driver.rs`) is the state of the delivery for all share groups on this node.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::ProposeError;
use daybook_handle::{Piece, ReadError, ShardHandle};
use daybook_record::{BatchHeader, HEADER_BYTES};
use daybook_state::partition::{PartitionLog, TransactionOutcome};
use daybook_types::{GroupId, Offset, PartitionId};
use daybook_world::scan_step;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::partition::SharePartition;
use super::{Inner, ShareDelivery};
use crate::share_group::config::GroupSettings;
use crate::share_group::core::{AcquireRequest, Acquired, DeliverySize, SessionAsk, SessionKey, Span};
use crate::share_group::error::ShareError;
use crate::share_group::ident::MemberId;

#[derive(Clone, Debug)]
pub struct FetchAsk {
    pub group: GroupId,
    pub member: MemberId,
    /// In the order in which they are looked at.
    pub partitions: Vec<PartitionId>,
    pub wait_max: Duration,
    pub bytes_min: usize,
    pub bytes_max: usize,
    pub records_max: u64,
    /// Whether batches may be acquired in part, so that `records_max` holds exactly.
    pub exact: bool,
}

/// The result of a fetch for one partition.
#[derive(Debug)]
pub struct Fetched {
    pub partition: PartitionId,
    pub outcome: Result<(), ShareError>,
    /// Whole batches; the member holds only the records listed in `acquired`.
    pub pieces: Vec<Piece>,
    pub bytes: usize,
    pub acquired: Vec<Acquired>,
}

/// Batches as they were read: the first offset that was asked of each, its end, and its bytes.
#[derive(Default)]
struct ReadBatches {
    batches: Vec<(u64, u64)>,
    pieces: Vec<(Vec<Piece>, usize)>,
    bytes: usize,
    /// Records of aborted transactions, where only committed ones are wanted.
    aborted: Vec<RangeInclusive<u64>>,
    /// Whether a limit has ended the read, so that it is useless to wait for more bytes.
    is_limited: bool,
}

impl ShareDelivery {
    /// The partitions of the member's session, after this request.
    pub fn begin_fetch(&self, key: &SessionKey, ask: SessionAsk) -> Result<Vec<PartitionId>, ShareError> {
        let is_new = ask.epoch == 0;
        let partitions = self.inner.sessions.lock().fetch(key, ask)?;
        if is_new {
            // A member that opens a new session no longer knows its acquired records.
            self.inner.release(key);
        }
        Ok(partitions)
    }

    /// Acquires available records or waits for some. Returns the partitions that have records or an error.
    pub async fn fetch(&self, ask: &FetchAsk, mut stopping: watch::Receiver<bool>) -> Vec<Fetched> {
        let inner = &self.inner;
        let deadline = Instant::now() + ask.wait_max;
        let mut failed = Vec::new();
        let mut targets = Vec::new();
        for partition in &ask.partitions {
            match inner.load_window(&ask.group, *partition).await {
                Ok(target) => targets.push(target),
                Err(error) => failed.push(Fetched::failed(*partition, error)),
            }
        }

        // The member must learn at once that a partition has another leader.
        let has_moved =
            failed.iter().any(|one| matches!(one.outcome, Err(ShareError::Propose(ProposeError::NotLeader))));
        let existing: Vec<PartitionId> = targets.iter().map(|target| target.partition).collect();
        let mut released = inner.released_in(&ask.group);
        loop {
            // Register both before reading, so that any later change ends the wait.
            released.borrow_and_update();
            let mut watch = inner.shard.watch_holders(&existing);
            let is_last = has_moved || Instant::now() >= deadline;
            let (fetched, has_archived) = inner.read_and_acquire(ask, &targets, is_last).await;
            if has_archived && fetched.is_empty() && !is_last {
                // Records after the aborted ones may already be available.
                continue;
            }
            if is_last || fetched.iter().any(|one| one.bytes > 0 || one.outcome.is_err()) {
                return failed.into_iter().chain(fetched).collect();
            }
            tokio::select! {
                _ = timeout_at(deadline, watch.changed()) => {}
                _ = released.changed() => {}
                _ = stopping.wait_for(|stopping| *stopping) => return failed,
            }
        }
    }
}

impl Inner {
    async fn load_window(&self, group: &GroupId, partition: PartitionId) -> Result<Arc<SharePartition>, ShareError> {
        let target = self.share_partition(group, partition)?;
        target.load(self).await?;
        Ok(target)
    }

    fn released_in(&self, group: &GroupId) -> watch::Receiver<u64> {
        let mut all = self.released.lock();
        // Remove entries without receivers before the map grows.
        if all.len() == all.capacity() {
            all.retain(|_, released| released.receiver_count() > 0);
        }
        all.entry(group.clone()).or_insert_with(|| watch::Sender::new(0)).subscribe()
    }

    /// Makes one attempt over all partitions. It acquires nothing if fewer than `bytes_min` are available and waiting
    /// can help. `is_last` says that the request will not wait again. Also returns whether records were archived.
    async fn read_and_acquire(
        self: &Arc<Self>,
        ask: &FetchAsk,
        targets: &[Arc<SharePartition>],
        is_last: bool,
    ) -> (Vec<Fetched>, bool) {
        let settings = self.group_settings(&ask.group);
        let mut available = Vec::with_capacity(targets.len());
        let mut left = ask.bytes_max;
        let mut is_first = true;
        for target in targets {
            let one = self.read_available(target, ask, &settings, left, is_first).await;
            let bytes = one.as_ref().map_or(0, |available| available.bytes);
            left = left.saturating_sub(bytes);
            is_first &= bytes == 0;
            available.push((target, one));
        }
        let bytes: usize = available.iter().map(|(_, one)| one.as_ref().map_or(0, |available| available.bytes)).sum();
        let has_error = available.iter().any(|(_, one)| one.is_err());
        let is_limited = available.iter().any(|(_, one)| one.as_ref().is_ok_and(|available| available.is_limited));
        if bytes < ask.bytes_min && !is_limited && !is_last && !has_error {
            return (Vec::new(), false);
        }
        let mut has_archived = false;
        let mut records_left = ask.records_max;
        let mut size = DeliverySize::default();
        let mut reported = Vec::new();
        for (target, one) in available {
            let fetched = match one {
                Ok(available) => {
                    has_archived |= !available.aborted.is_empty() && self.archive(target, &available.aborted);
                    self.acquire(target, available, ask, &settings, &mut records_left, &mut size)
                }
                Err(error) => Some(Fetched::failed(target.partition, error)),
            };
            reported.extend(fetched);
        }
        (reported, has_archived)
    }

    /// Archives records of aborted transactions, which are never delivered.
    fn archive(self: &Arc<Self>, target: &Arc<SharePartition>, aborted: &[RangeInclusive<u64>]) -> bool {
        let before = target.with(|window| window.revision()).unwrap_or(0);
        let has_archived = target.change(|window| {
            aborted.iter().for_each(|range| window.archive(range.clone()));
            window.revision() != before
        });
        if has_archived {
            self.store_later(Arc::clone(target));
        }
        has_archived
    }

    /// Reads the batches of one partition that have available records, without locking any.
    async fn read_available(
        self: &Arc<Self>,
        target: &Arc<SharePartition>,
        ask: &FetchAsk,
        settings: &GroupSettings,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<ReadBatches, ShareError> {
        if bytes_max == 0 && !at_least_one {
            return Ok(ReadBatches { is_limited: true, ..ReadBatches::default() });
        }

        let partition = target.partition;
        let start = number(self.shard.partition(partition).ok_or(ShareError::UnknownPartition)?.start_offset);
        target.check_leads(self)?;

        let now = self.timer.now();
        let (spans, has_moved) = target.with(|window| {
            // Drop the records that retention has removed, and end the locks whose time is over.
            let has_moved = window.advance(start) | window.expire(&settings.rules, now);
            (window.spans(ask.records_max, &settings.rules), has_moved)
        })?;
        if has_moved {
            self.store_later(Arc::clone(target));
        }

        let Some(first) = spans.first() else { return Ok(ReadBatches::default()) };
        let first = Offset(i64::try_from(first.first).unwrap_or(i64::MAX));
        // The *holder* is the replicated log (shard) that stores these records.
        let holder = self.shard.holder(partition, first).ok_or(ProposeError::NotLeader)?;
        let Some(log) = holder.log(partition) else { return Ok(ReadBatches::default()) };
        let end = log.look(|tail| {
            let end = if settings.read_committed { tail.stable } else { tail.end };
            // If the partition has moved to a data shard, the main shard has only the records before `placement.from`.
            tail.placement.map_or(end, |placement| placement.from.min(end))
        });
        if first >= end {
            return Ok(ReadBatches::default());
        }

        // Records that are in memory (*hot*) are read on this thread.
        let is_hot = holder.is_hot(partition, first);
        let committed_in = settings.read_committed.then_some(log);
        let limits = Limits { end: number(end), records_max: ask.records_max, bytes_max, at_least_one };
        let read = move || read_spans(&holder, partition, &spans, limits, committed_in.as_deref());
        let available = if is_hot {
            read()
        } else {
            tokio::task::spawn_blocking(move || scan_step(read)).await.map_err(|_| ShareError::Lost)?
        };
        Ok(available?)
    }

    /// Locks the available records of the batches that were read, and subtracts them from `records_left`. Returns the
    /// batches that have such a record, or `None` if there is none.
    fn acquire(
        &self,
        target: &SharePartition,
        available: ReadBatches,
        ask: &FetchAsk,
        settings: &GroupSettings,
        records_left: &mut u64,
        size: &mut DeliverySize,
    ) -> Option<Fetched> {
        if available.batches.is_empty() || *records_left == 0 {
            return None;
        }
        let now = self.timer.now();
        let requested = AcquireRequest { records_max: *records_left, exact: ask.exact };
        let acquired = target
            .with(|window| window.acquire(&ask.member, &available.batches, requested, size, &settings.rules, now));
        let acquired = match acquired {
            Ok(acquired) => acquired,
            Err(error) => return Some(Fetched::failed(target.partition, error)),
        };
        if acquired.is_empty() {
            return None;
        }
        self.timer.wake_for(now.plus(settings.rules.lock_ms));
        let count: u64 = acquired.iter().map(|run| run.last - run.first + 1).sum();
        *records_left = records_left.saturating_sub(count);
        let mut fetched =
            Fetched { partition: target.partition, outcome: Ok(()), pieces: Vec::new(), bytes: 0, acquired };
        for ((first, end), (pieces, bytes)) in available.batches.iter().zip(available.pieces) {
            if fetched.acquired.iter().any(|run| run.first < *end && run.last >= *first) {
                fetched.pieces.extend(pieces);
                fetched.bytes += bytes;
            }
        }
        Some(fetched)
    }
}

impl Fetched {
    fn failed(partition: PartitionId, error: ShareError) -> Self {
        Self { partition, outcome: Err(error), pieces: Vec::new(), bytes: 0, acquired: Vec::new() }
    }
}

/// How far to read.
#[derive(Clone, Copy)]
struct Limits {
    /// Exclusive: high watermark, or last stable offset.
    end: u64,
    records_max: u64,
    bytes_max: usize,
    at_least_one: bool,
}

/// Reads the batches that cover `spans`, one at a time, up to the limits. `committed_in` knows the outcomes of
/// transactions, and is set if only committed records are wanted.
fn read_spans(
    shard: &ShardHandle,
    partition: PartitionId,
    spans: &[Span],
    limits: Limits,
    committed_in: Option<&PartitionLog>,
) -> Result<ReadBatches, ReadError> {
    let Limits { end, records_max, bytes_max, at_least_one } = limits;
    let mut available = ReadBatches::default();
    let mut records = 0;
    // Up to where the last batch reached: a span that begins in it is read already.
    let mut read_to = 0;
    for span in spans {
        let mut at = span.first.max(read_to);
        while at < end && span.last.is_none_or(|last| at <= last) {
            let is_first = available.bytes == 0;
            if records >= records_max || (available.bytes >= bytes_max && !(is_first && at_least_one)) {
                return Ok(ReadBatches { is_limited: true, ..available });
            }
            // With a limit of one byte and at least one batch, this reads exactly one batch.
            let fetched = shard.read(partition, Offset(i64::try_from(at).unwrap_or(i64::MAX)), 1, true)?;
            let next = number(fetched.next_offset);
            let is_too_much = available.bytes + fetched.bytes > bytes_max && !(is_first && at_least_one);
            if fetched.bytes == 0 || next <= at || is_too_much {
                return Ok(ReadBatches { is_limited: is_too_much, ..available });
            }
            if let Some(aborted) = last_undeliverable_offset(committed_in, &fetched.pieces)? {
                available.aborted.push(at..=aborted);
                at = next;
                read_to = next;
                continue;
            }
            records += span.last.map_or(next, |last| next.min(last + 1)) - at;
            available.batches.push((at, next));
            available.pieces.push((fetched.pieces, fetched.bytes));
            available.bytes += fetched.bytes;
            at = next;
            read_to = next;
        }
    }

    // Without an open span, the window has no room for new records.
    let takes_new_records = records < records_max && spans.iter().any(|span| span.last.is_none());
    Ok(ReadBatches { is_limited: !takes_new_records, ..available })
}

/// The last offset of a batch that must not be delivered: one of an aborted transaction, or a *filler*, a control batch
/// that only stands for missing offsets. A consumer would acknowledge those one by one.
fn last_undeliverable_offset(committed_in: Option<&PartitionLog>, pieces: &[Piece]) -> Result<Option<u64>, ReadError> {
    let mut head = Vec::with_capacity(HEADER_BYTES);
    for piece in pieces {
        let wanted = HEADER_BYTES - head.len();
        let bytes = match piece {
            Piece::Memory(bytes) => bytes,
            Piece::File(slice) => &slice.to_bytes()?,
        };
        head.extend_from_slice(&bytes[..bytes.len().min(wanted)]);
    }
    let header = BatchHeader::read(&head)?;
    let is_aborted = header.is_transactional()
        && !header.is_control()
        && committed_in
            .is_some_and(|log| log.fate(header.producer_id, header.base_offset) == TransactionOutcome::Aborted);
    let is_filler = header.is_control() && !header.has_producer_id();
    Ok((is_aborted || is_filler).then(|| number(header.last_offset())))
}

fn number(offset: Offset) -> u64 {
    u64::try_from(offset.0).unwrap_or(0)
}
