//! The three commands of a write to a *spread* partition, whose records are stored in a data shard instead of on all
//! members. Only the main shard may assign offsets, so such a write involves two logs.
//!
//! The *main shard* is the log that all members have. Batches and decisions are numbered, so a repeated or late command
//! changes nothing. The steps are:
//!
//! 1. [`StageBatch`] stores the batch in the data shard, without offsets.
//! 2. [`OrderBatches`] brings its header to the main shard, which assigns offsets or refuses it. The result is a
//!    *decision*, such as "append the oldest staged batch at offset 100".
//! 3. [`PlaceDecisions`] carries out that decision in the data shard, after which consumers can read the batch.
//!
//! A *data shard* is a further Raft group, which only some members have. It cannot refuse a decision.

use bytes::Bytes;
use daybook_types::codec::{Codec, Rest};
use daybook_types::{BatchNumber, DecisionNumber, Lsn, PartitionId, ShardId, TransactionalId};
use serde::{Deserialize, Serialize};

use crate::declare::EstimatedSize;
use crate::{AppendRefusal, Appended, Decision};

/// Stores a batch in a data shard, without offsets. The protocol layer has checked it.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct StageBatch {
    pub partition: PartitionId,
    pub transaction: Option<StagedTransaction>,
    #[codec(with = Rest)]
    pub batch: Bytes,
}

/// The transaction to which a staged batch belongs.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct StagedTransaction {
    pub id: TransactionalId,
    /// Whether the batch adds its partition to the transaction (KIP-890). Otherwise it must have been added before.
    pub joins: bool,
    /// The LSN of the main shard when the batch arrived. It is refused if a transaction of `id` has ended since then.
    pub seen: Lsn,
}

/// What the main shard needs to decide a staged batch.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct StagedHeader {
    pub partition: PartitionId,
    pub transaction: Option<StagedTransaction>,
    /// The first 61 bytes; empty if they do not describe the batch.
    pub header: Bytes,
}

/// Decides staged batches in the main shard. It reports only committed facts, so any replica may propose it.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct OrderBatches {
    pub shard: ShardId,
    /// The number of the first header.
    pub from: BatchNumber,
    /// An entry of the data shard after which all these batches were staged.
    pub at: Lsn,
    /// The decision that the data shard expected next after that entry.
    pub placed: DecisionNumber,
    pub headers: Vec<StagedHeader>,
}

/// The answers for the batches that no earlier command has ordered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ordered {
    /// The number of the batch that the first answer belongs to.
    pub from: BatchNumber,
    pub answers: Vec<Result<Appended, AppendRefusal>>,
}

/// Carries out decisions in a data shard. Has no effect if an earlier decision is missing.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PlaceDecisions {
    pub from: DecisionNumber,
    pub decisions: Vec<Decision>,
}

impl StagedHeader {
    /// The size in an entry.
    pub fn bytes(&self) -> usize {
        25 + transaction_bytes(self.transaction.as_ref()) + self.header.len()
    }
}

impl EstimatedSize for StageBatch {
    fn bytes(&self) -> usize {
        transaction_bytes(self.transaction.as_ref()) + self.batch.len()
    }
}

impl EstimatedSize for OrderBatches {
    fn bytes(&self) -> usize {
        self.headers.iter().map(StagedHeader::bytes).sum()
    }
}

impl EstimatedSize for PlaceDecisions {
    fn bytes(&self) -> usize {
        self.decisions.iter().map(Decision::bytes).sum()
    }
}

fn transaction_bytes(transaction: Option<&StagedTransaction>) -> usize {
    transaction.map_or(0, |transaction| transaction.id.as_str().len() + 13)
}
