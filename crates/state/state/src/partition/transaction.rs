//! The part of a Kafka transaction that happens in one partition.
//!
//! Its batches are appended at once, but `read_committed` consumers stop at the first offset of the oldest open
//! transaction. The end appends a *marker*, which says whether it has committed. A reader must not see the commit in
//! one partition and miss it in another. So the markers of all partitions are prepared first, and then shown together.
//!
//! `Partition` (`decide.rs`) is the side of a partition that only the state machine changes. Its `log` is shared with
//! readers, and has the `Tail`: the start, end and last stable offsets, and the batches that are not in a file yet.
//! `changed` says what the next checkpoint must store. `open` has the first offset of each open transaction. A
//! producer's *window* has its last batches and that offset. `decide_batch` passes a batch on if another Raft group
//! stores this partition's records. `count_in` adds a batch to the hash of the partition's contents and returns the new
//! last stable offset, but shows nothing to readers.

use std::sync::Arc;

use daybook_command::{AppendRefusal, Appended, Decision, TransactionRefusal};
use daybook_record::{BatchHeader, Marker, MarkerKind};
use daybook_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use crate::partition::abort_index::AbortedTransaction;
use crate::partition::decide::{AppendContext, Partition, stable};
use crate::partition::log::{PartitionLog, TailBatch};
use crate::partition::spread::Offered;

/// The end of a transaction in one partition, which no reader has seen yet.
#[derive(Debug)]
#[must_use = "readers wait for it"]
pub struct UnseenEnd {
    log: Arc<PartitionLog>,
    marker: TailBatch,
    stable: Offset,
    aborted: Option<AbortedTransaction>,
}

/// Makes the ends of a transaction, each in a different partition, visible atomically. A reader that sees the end in
/// one partition then sees it in all others. The caller must then call `PartitionLog::wake`.
pub fn show(ends: &[UnseenEnd]) {
    // No other code holds more than one of these locks, so this cannot deadlock.
    let mut held: Vec<_> = ends.iter().map(|end| end.log.hold()).collect();
    for (tail, end) in held.iter_mut().zip(ends) {
        tail.push(end.marker.clone(), end.stable);
        if let Some(aborted) = end.aborted {
            tail.aborted.push(aborted);
        }
    }
}

impl Partition {
    /// Appends a transactional batch. The caller must check that the transaction is open and belongs to the producer.
    pub fn append_in_transaction<'a>(
        &mut self,
        batch: impl Into<Offered<'a>>,
        at: AppendContext,
    ) -> Result<(Appended, u64), AppendRefusal> {
        let batch = batch.into();
        let header = batch.header()?;
        if !header.is_transactional() || !header.has_producer_id() {
            return Err(TransactionRefusal::NoTransactionalId.into());
        }
        self.append_checked(batch, &header, at)
    }

    /// Ends the producer's transaction with a marker, even if it wrote nothing here. The caller must make the marker
    /// visible before any other change to the partition.
    pub fn end_transaction(
        &mut self,
        producer: ProducerId,
        epoch: ProducerEpoch,
        commits: bool,
        at: AppendContext,
    ) -> UnseenEnd {
        let partition = self.log.id;
        let at = self.decide_batch(at, |stamp| Decision::Marker { partition, producer, epoch, commits, stamp });

        let kind = if commits { MarkerKind::Commit } else { MarkerKind::Abort };
        let LeaderEpoch(coordinator_epoch) = at.leader_epoch;
        let marker = Marker { kind, producer_id: producer, producer_epoch: epoch, coordinator_epoch };
        let bytes = marker.to_batch(at.time);
        let header = BatchHeader::read(&bytes).expect("it was built just now");
        let (base_offset, next_offset) = self.next_offsets(&header);
        let mut producers = self.log.producers.lock();
        let mut first = None;
        if let Some(window) = producers.get_mut(&producer) {
            first = window.end_transaction(epoch, at.time);
            self.changed.producers.insert(producer);
        }
        drop(producers);
        let mut aborted = None;
        if let Some(first_offset) = first {
            self.open.remove(&(first_offset, producer));
            if !commits {
                let stable = stable(&self.open, next_offset);
                let transaction = AbortedTransaction { producer, first_offset, last_offset: base_offset, stable };
                self.changed.aborted.insert(base_offset, Some(transaction.encode()));
                aborted = Some(transaction);
            }
        }
        let marker = TailBatch {
            base_offset,
            next_offset,
            leader_epoch: at.leader_epoch,
            max_timestamp: header.max_timestamp,
            bytes,
        };
        let stable = self.count_in(&marker, header.batch_bytes, header.crc.into());
        UnseenEnd { log: Arc::clone(&self.log), marker, stable, aborted }
    }

    /// Epoch of a producer that is remembered here, and whether it has a transaction open.
    pub fn producer(&self, producer: ProducerId) -> Option<(ProducerEpoch, bool)> {
        let producers = self.log.producers.lock();
        producers.get(&producer).map(|window| (window.epoch(), window.open_from().is_some()))
    }

    /// The first offset has moved: transactions that ended before it are forgotten.
    pub(crate) fn forget_aborted_below(&mut self, start: Offset) {
        for marker in self.log.forget_aborted_below(start) {
            self.changed.aborted.insert(marker, None);
            self.changed.partition = true;
        }
    }
}
