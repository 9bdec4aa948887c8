//! Reads the records for a Kafka Fetch request: one pass over its partitions, within the limits on bytes. The handler
//! repeats the pass while the request waits for more records.
//!
//! The records are not decoded. They are returned as references to memory or to ranges of files, with each partition's
//! end offsets and aborted transactions. A partition is *spread* if a data shard stores its records. Its offsets are
//! still decided by the main shard, so the two can briefly disagree.
//!
//! The *main shard* is the log that all members have, and the `holder` of an offset is the local shard that has its
//! records. A read is *relayed* if this member fetches the records from any replica, for a client to which it pretends
//! to lead all partitions. Records are *hot* if they can be read without waiting for a disk. A *standby* is a member in
//! a second region.
//!
//! A `Target` (`route.rs`) is one requested partition, with the offset `from` which to read, or with the error that the
//! handler has already found. Its `nearer` is set if the client should fetch from a follower in its own rack instead.

use std::sync::Arc;
use std::time::Instant;

use daybook_auth::Operation;
use daybook_catalog::Catalog;
use daybook_handle::{FileSlice, Isolation, Piece, ReadError, ShardHandle};
use daybook_listen::{Callers, DescriptorPermit};
use daybook_types::{Offset, PartitionId, ProducerId};
use daybook_world::{read_ahead, scan_step};
use tokio::sync::oneshot;
use tracing::error;

use super::route::Target;
use crate::answer::AnswerPiece;
use crate::broker::Caller;
use crate::error_code::{self, ErrorCode};
use crate::fetch_session::{Found, PartitionFetch};
use crate::topic_ref::PartitionRef;
use crate::wire::messages::BrokerId;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Maximum bytes of records in the whole response.
    pub bytes_max: usize,
    pub isolation: Isolation,
}

/// The result of a fetch for one partition.
#[derive(Debug)]
pub(super) struct PartitionReadResult {
    pub error: Option<ErrorCode>,
    /// -1 on error, as in Kafka; the same applies to the next two fields.
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_start_offset: i64,
    pub bytes: usize,
    pub pieces: Vec<AnswerPiece>,
    /// Counts the files that the pieces keep open.
    pub descriptors: Vec<Arc<DescriptorPermit>>,
    /// The offset after the last of these records.
    next_offset: Offset,
    /// Whether the consumer can read further records now, which did not fit into the response.
    pub has_more: bool,
    /// For consumers that read only committed records: each producer whose records are aborted from an offset on.
    pub aborted: Option<Vec<(ProducerId, Offset)>>,
    /// The broker from which the client should fetch instead (KIP-392).
    pub preferred_replica: Option<BrokerId>,
}

impl PartitionReadResult {
    fn nothing(error: ErrorCode) -> Self {
        Self { error: Some(error), ..Self::empty() }
    }

    fn empty() -> Self {
        Self {
            error: None,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            bytes: 0,
            pieces: Vec::new(),
            descriptors: Vec::new(),
            next_offset: Offset(0),
            has_more: false,
            aborted: None,
            preferred_replica: None,
        }
    }

    /// The ends of the partition in the main shard, which alone decides that an offset is out of range.
    fn without_records(shard: &ShardHandle, target: &Target) -> Self {
        match target.partition.and_then(|id| shard.partition(id).ok_or(ErrorCode::UnknownTopicOrPartition)) {
            Ok(ends) if (ends.start_offset..=ends.end_offset).contains(&target.from) => Self {
                high_watermark: ends.end_offset.0,
                last_stable_offset: ends.stable_offset.0,
                log_start_offset: ends.start_offset.0,
                preferred_replica: target.nearer,
                ..Self::empty()
            },
            Ok(_) => Self::nothing(ErrorCode::OffsetOutOfRange),
            Err(error) => Self::nothing(error),
        }
    }

    /// Corrects what a replica has answered. It is usually behind the main shard, but can also be ahead on this member.
    fn with_ends_of_main(self, main: &ShardHandle, target: &Target) -> Self {
        let ends = Self::without_records(main, target);
        match (ends.error, self.error) {
            (Some(_), _) | (_, Some(ErrorCode::OffsetOutOfRange | ErrorCode::UnknownTopicOrPartition)) => ends,
            (None, Some(_)) => self,
            (None, None) => Self {
                high_watermark: self.high_watermark.max(ends.high_watermark),
                last_stable_offset: self.last_stable_offset.max(ends.last_stable_offset),
                log_start_offset: ends.log_start_offset,
                ..self
            },
        }
    }

    fn readable_end(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::Uncommitted => self.high_watermark,
            Isolation::Committed => self.last_stable_offset,
        }
    }

    /// `None` if the consumer has reached the records in memory.
    fn last_slice(&self) -> Option<FileSlice> {
        let AnswerPiece::File(slice) = self.pieces.last()? else { return None };
        Some(FileSlice::clone(slice))
    }

    pub fn found(&self) -> Found {
        Found {
            // Like an error, a redirection is reported even if the partition has not changed.
            is_error: self.error.is_some() || self.preferred_replica.is_some(),
            bytes: self.bytes,
            high_watermark: self.high_watermark,
            log_start_offset: self.log_start_offset,
        }
    }
}

/// Checks READ again, because a request can wait for minutes and must not get what was written after a revocation.
pub(super) fn withhold_revoked(
    caller: &Caller,
    catalog: &Catalog,
    partitions: &[(PartitionRef, PartitionFetch)],
    results: &mut [PartitionReadResult],
) {
    if caller.identity.is_administrator() {
        return;
    }
    for ((at, _), result) in partitions.iter().zip(results).filter(|(_, result)| result.bytes > 0) {
        if let Err(error) = at.topic.authorized(catalog, caller, Operation::Read) {
            *result = PartitionReadResult::nothing(error);
        }
    }
}

/// Reads all targets and returns them for the next pass. Uses a blocking thread if disk access may be needed.
pub(super) async fn gather(
    shard: &ShardHandle,
    targets: Vec<Target>,
    limits: Limits,
) -> (Vec<Target>, Vec<PartitionReadResult>) {
    let hot = |target: &Target| match target.partition {
        Ok(id) if target.is_relayed => shard.partition(id).is_none_or(|ends| target.from >= ends.end_offset),
        Ok(id) if target.is_spread => shard.holder(id, target.from).is_none_or(|holder| holder.is_hot(id, target.from)),
        Ok(id) => shard.is_hot(id, target.from),
        Err(_) => true,
    };
    if targets.iter().all(hot) {
        let gathered = read_all(shard, &targets, limits, false);
        return (targets, gathered);
    }
    let shard = shard.clone();
    let targets = Arc::new(targets);
    let wanted = Arc::clone(&targets);
    let (sender, result) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let gathered = scan_step(|| read_all(&shard, &wanted, limits, true));
        let slices: Vec<_> = gathered.iter().filter_map(PartitionReadResult::last_slice).collect();
        drop((shard, wanted));

        // A consumer that reads from files will ask for the following bytes next. So read and verify those while the
        // response is being sent.
        if sender.send(gathered).is_ok() {
            read_ahead(|| slices.iter().for_each(|slice| slice.verify_ahead(Instant::now())));
        }
    });

    let gathered = result.await.unwrap_or_else(|fault| {
        error!(%fault, "a read ended without a result");
        targets.iter().map(|_| PartitionReadResult::nothing(ErrorCode::UnknownServerError)).collect()
    });
    (Arc::unwrap_or_clone(targets), gathered)
}

fn read_all(shard: &ShardHandle, targets: &[Target], limits: Limits, may_block: bool) -> Vec<PartitionReadResult> {
    let mut bytes_left = limits.bytes_max;
    // The first batch of a response is sent regardless of its size; otherwise an oversized batch would block its
    // consumer permanently.
    let mut is_empty = true;
    let mut read = |target: &Target| {
        let bytes_max = target.bytes_max.min(bytes_left);
        let read_from = |holder: &ShardHandle, partition| {
            let mut gathered = read(holder, partition, target, limits.isolation, bytes_max, is_empty);
            // Look this up after the reads, so that all transactions in the returned records are already decided.
            if limits.isolation == Isolation::Committed && gathered.error.is_none() {
                let offsets = target.from..gathered.next_offset;
                let has_records = gathered.bytes > 0;
                let aborted = if has_records { holder.aborted(partition, offsets) } else { Vec::new() };
                gathered.aborted = Some(aborted.iter().map(|each| (each.producer, each.first_offset)).collect());
            }
            gathered
        };

        let gathered = match target.partition {
            Ok(id) if is_ahead_of_standby(shard, id, target.from) => {
                PartitionReadResult::nothing(ErrorCode::OffsetNotAvailable)
            }
            Ok(_) if target.nearer.is_some() => PartitionReadResult::without_records(shard, target),
            // Records that have arrived since `gather` chose this thread are read in the next pass.
            Ok(_) if target.is_relayed && !may_block => PartitionReadResult::without_records(shard, target),
            Ok(partition) if target.is_relayed => {
                read_relayed(shard, partition, target, limits.isolation, bytes_max, is_empty)
                    .unwrap_or_else(|fault| failed(shard, partition, target.from, &fault))
            }
            Ok(partition) if target.is_spread => match shard.holder(partition, target.from) {
                Some(holder) => read_from(&holder, partition).with_ends_of_main(shard, target),
                None => PartitionReadResult::nothing(ErrorCode::NotLeaderOrFollower),
            },
            Ok(partition) => read_from(shard, partition),
            Err(error) => PartitionReadResult::nothing(error),
        };
        bytes_left = bytes_left.saturating_sub(gathered.bytes);
        is_empty &= gathered.bytes == 0;
        gathered
    };
    targets.iter().map(&mut read).collect()
}

/// A standby without a leader cannot know whether later records exist. `OffsetOutOfRange` would make the consumer give up
/// its position, so it is asked to try again.
fn is_ahead_of_standby(main: &ShardHandle, partition: PartitionId, from: Offset) -> bool {
    main.serves_without_leader() && main.partition(partition).is_some_and(|ends| from > ends.end_offset)
}

/// A read may stop at the boundary between file and memory, so read again while there is room.
fn read(
    shard: &ShardHandle,
    partition: PartitionId,
    target: &Target,
    isolation: Isolation,
    bytes_max: usize,
    at_least_one: bool,
) -> PartitionReadResult {
    let mut gathered = PartitionReadResult::empty();
    let mut from = target.from;
    loop {
        let bytes_left = bytes_max.saturating_sub(gathered.bytes);
        match shard.read_isolated(partition, from, bytes_left, at_least_one && gathered.bytes == 0, isolation) {
            Ok(mut fetched) => {
                // A response keeps its files open until the client has read it. Its first records are sent in any case.
                let is_first = at_least_one && gathered.bytes == 0;
                let files = fetched.pieces.iter().filter(|piece| !is_first && matches!(piece, Piece::File(_)));
                let permits = files.map(|_| DescriptorPermit::acquire(Callers::EndUsers).map(Arc::new));
                match permits.collect::<Result<Vec<_>, _>>() {
                    Ok(permits) => gathered.descriptors.extend(permits),
                    Err(_) => {
                        fetched.pieces.clear();
                        fetched.bytes = 0;
                        fetched.next_offset = from;
                    }
                }

                gathered.high_watermark = fetched.end_offset.0;
                gathered.last_stable_offset = fetched.stable_offset.0;
                gathered.log_start_offset = fetched.start_offset.0;
                gathered.next_offset = fetched.next_offset;
                gathered.has_more = fetched.next_offset.0 < gathered.readable_end(isolation);
                gathered.bytes += fetched.bytes;
                gathered.pieces.extend(fetched.pieces.into_iter().map(AnswerPiece::from));
                if fetched.bytes == 0 || fetched.next_offset >= fetched.end_offset || gathered.bytes >= bytes_max {
                    return gathered;
                }
                from = fetched.next_offset;
            }
            // Return the records read so far; the consumer gets the error with its next fetch.
            Err(_) if gathered.bytes > 0 => return gathered,
            Err(fault) => return failed(shard, partition, from, &fault),
        }
    }
}

/// Reads a spread partition from any of its replicas. Can block for seconds.
fn read_relayed(
    main: &ShardHandle,
    partition: PartitionId,
    target: &Target,
    isolation: Isolation,
    bytes_max: usize,
    at_least_one: bool,
) -> Result<PartitionReadResult, ReadError> {
    let ends = PartitionReadResult::without_records(main, target);
    let end = Offset(ends.readable_end(isolation));
    if ends.error.is_some() || target.from >= end {
        return Ok(ends);
    }

    let range = main.read_batches(partition, target.from..end, bytes_max)?;
    let bytes = range.batches.len();
    if bytes > bytes_max && !at_least_one {
        return Ok(PartitionReadResult { has_more: true, ..ends });
    }

    // A replica reports aborted batches, not transactions. The consumer skips the producer until its next marker.
    let mut aborted = Vec::new();
    for batch in daybook_record::batches(range.batches.clone()) {
        let (header, _) = batch?;
        if !header.is_control() && range.aborted.binary_search(&header.base_offset).is_ok() {
            aborted.push((header.producer_id, header.base_offset));
        }
    }

    Ok(PartitionReadResult {
        bytes,
        pieces: vec![AnswerPiece::Memory(range.batches)],
        next_offset: range.next_offset,
        has_more: range.next_offset < end,
        aborted: (isolation == Isolation::Committed).then_some(aborted),
        ..ends
    })
}

fn failed(shard: &ShardHandle, partition: PartitionId, from: Offset, fault: &ReadError) -> PartitionReadResult {
    let is_expected = matches!(
        fault,
        ReadError::UnknownPartition { .. } | ReadError::OffsetOutOfRange { .. } | ReadError::Unavailable { .. }
    );
    if !is_expected && daybook_handle::is_new_error(fault) {
        error!(%partition, offset = from.0, %fault, "cannot read records for a fetch");
    }

    PartitionReadResult::nothing(match error_code::of_read(fault) {
        // The consumer retries, until this member has handed over or repaired the file.
        ErrorCode::CorruptMessage if shard.is_replicated() => ErrorCode::KafkaStorageError,
        code => code,
    })
}

impl From<Piece> for AnswerPiece {
    fn from(piece: Piece) -> Self {
        match piece {
            Piece::Memory(bytes) => Self::Memory(bytes),
            Piece::File(slice) => Self::File(slice.into()),
        }
    }
}
