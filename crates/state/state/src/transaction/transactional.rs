//! What the log stores about one *transactional id*, the name under which a Kafka application runs its transactions
//! across restarts.
//!
//! That is the producer id and the epoch of its current instance, and its open transaction with the partitions and
//! groups that it involves. Requests with an older epoch are from an instance that was replaced, and are refused.

use std::collections::BTreeSet;

use daybook_types::codec::Codec;
use daybook_types::{GroupId, Lsn, PartitionId, ProducerEpoch, ProducerId, TimestampMs};

const FORMAT_VERSION: u8 = 1;

/// The highest epoch that a producer can have.
pub(crate) const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// A transactional id's producer, and what it is doing.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct Transactional {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    /// The producer id used before its epochs were exhausted; `NONE` if they never were.
    pub(crate) previous_producer: ProducerId,
    /// The previous epoch, if its holder may retry the request for the current one (KIP-360).
    pub(crate) previous_epoch: ProducerEpoch,
    pub timeout_ms: i32,
    /// When anything last happened to it.
    pub updated: TimestampMs,
    pub phase: Phase,
    /// The entry that ended its last transaction, or repeated that end. It is updated only where a delayed request or
    /// batch is possible: for commands with `seen`, which is an LSN from before the request was sent, and for batches
    /// that pass through a data shard.
    pub(crate) ended: Lsn,
    /// The last entry in which its producer sent offsets with `seen`.
    pub(crate) sent_offsets: Lsn,
}

/// Between its transactions, or in one.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum Phase {
    /// Initialised, and no transaction since.
    #[codec(tag = 0)]
    Empty,
    #[codec(tag = 1)]
    Ongoing(Open),
    #[codec(tag = 2)]
    Committed,
    #[codec(tag = 3)]
    Aborted,
}

/// An open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Open {
    pub started: TimestampMs,
    pub partitions: BTreeSet<PartitionId>,
    pub groups: BTreeSet<GroupId>,
}

impl Transactional {
    pub fn open(&self) -> Option<&Open> {
        match &self.phase {
            Phase::Ongoing(open) => Some(open),
            Phase::Empty | Phase::Committed | Phase::Aborted => None,
        }
    }

    /// The time at which the open transaction times out.
    pub fn deadline(&self) -> Option<TimestampMs> {
        self.open().map(|open| TimestampMs(open.started.0.saturating_add(self.timeout_ms.into())))
    }

    /// As in Kafka, the highest epochs are reserved for markers, so a producer's epochs end before the maximum.
    pub(crate) fn is_exhausted(&self) -> bool {
        is_exhausted(self.epoch)
    }
}

pub(crate) fn is_exhausted(epoch: ProducerEpoch) -> bool {
    epoch >= LAST_EPOCH
}

impl Phase {
    /// The name that Kafka uses.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing(_) => "Ongoing",
            Self::Committed => "CompleteCommit",
            Self::Aborted => "CompleteAbort",
        }
    }
}

impl Open {
    pub(crate) fn at(time: TimestampMs) -> Self {
        Self { started: time, partitions: BTreeSet::new(), groups: BTreeSet::new() }
    }
}
