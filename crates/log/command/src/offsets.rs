//! The commands that commit, delete and expire the offsets of consumer groups.
//!
//! A committed offset says where a group continues to read a partition. Kafka stores it as a record in
//! `__consumer_offsets`. Here it is state that these commands change directly. Offsets that are committed in a
//! transaction are in `transaction.rs`.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::codec::Codec;
use daybook_types::{GroupId, Offset, PartitionId, TimestampMs};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct CommitOffsets {
    pub group: GroupId,
    /// `consumer`, `connect`, …; empty for a commit without membership.
    pub protocol_type: String,
    pub offsets: Vec<OffsetToCommit>,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct OffsetToCommit {
    pub partition: PartitionId,
    pub offset: Offset,
    /// -1 where the client named none.
    pub leader_epoch: i32,
    pub metadata: String,
}

/// A group's committed offset for a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    pub offset: Offset,
    /// -1 where the client named none.
    pub leader_epoch: i32,
    pub metadata: String,
    /// The time of the log entry.
    pub committed_at: TimestampMs,
    /// Whether a source has copied it from another cluster.
    pub is_mirrored: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DeleteGroup {
    pub group: GroupId,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DeleteOffsets {
    pub group: GroupId,
    pub partitions: Vec<PartitionId>,
}

/// Deletes offsets whose retention has passed. An offset stays if it was committed after `committed_until`, or if an open
/// transaction will replace it.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ExpireOffsets {
    pub offsets: DeleteOffsets,
    pub committed_until: TimestampMs,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRefusal {
    #[error("group {group} has no committed offsets")]
    Unknown { group: GroupId },
}

impl OffsetToCommit {
    /// The stored form of this offset when committed at `time`.
    pub fn committed_at(&self, time: TimestampMs) -> CommittedOffset {
        CommittedOffset {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata.clone(),
            committed_at: time,
            is_mirrored: false,
        }
    }
}

impl EstimatedSize for CommitOffsets {
    /// About how many bytes it takes in an entry.
    fn bytes(&self) -> usize {
        let offsets: usize = self.offsets.iter().map(|offset| offset.metadata.len() + 40).sum();
        self.group.as_str().len() + self.protocol_type.len() + offsets
    }
}

impl EstimatedSize for DeleteGroup {
    fn bytes(&self) -> usize {
        self.group.as_str().len()
    }
}

impl EstimatedSize for DeleteOffsets {
    fn bytes(&self) -> usize {
        self.group.as_str().len() + self.partitions.len() * 20
    }
}

impl EstimatedSize for ExpireOffsets {
    fn bytes(&self) -> usize {
        self.offsets.bytes()
    }
}
