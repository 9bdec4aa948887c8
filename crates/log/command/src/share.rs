//! The commands that store the progress of share groups, and the configs of all kinds of groups.
//!
//! A share group (KIP-932) uses a topic as a queue: its consumers acknowledge single records, in any order. One
//! committed offset cannot describe that. So for each group and partition, called a *share-partition*, the log stores a
//! start offset and the state of the later records. A record that cannot be delivered can be written to a dead-letter
//! topic in the same command.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::codec::{Codec, DecodeError, Layout, Reader, Writer};
use daybook_types::{GroupId, Lsn, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::AppendBatch;
use crate::declare::EstimatedSize;

/// Stores the progress of a share group in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PutSharePartition {
    pub group: GroupId,
    pub partition: PartitionId,
    /// The expected stored state epoch; `None` means that no state may exist yet.
    #[codec(with = Padded)]
    pub only_if: Option<i32>,
    pub state: SharePartitionState,
}

/// Appends undeliverable records to a dead-letter topic (KIP-1191) and stores the state in which they are finished.
/// Applied completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct WriteDeadLetters {
    pub put: PutSharePartition,
    /// The records were read after this entry was applied. The command is refused after a later *erasure* in their
    /// topic, which removes the data of a person, because the dead letters could bring that data back.
    pub read_at: Lsn,
    pub letters: AppendBatch,
}

/// The durable state of a share-partition. All records below `start` are finished. Later records are listed only if
/// their state differs from "never delivered".
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct SharePartitionState {
    /// Incremented when an administrator sets the start. Within one epoch the start never decreases.
    pub epoch: i32,
    pub start: Offset,
    /// Ascending, not overlapping, not below `start`.
    pub runs: Vec<ShareRun>,
}

/// Consecutive records, both ends included, that are in one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct ShareRun {
    pub first: Offset,
    pub last: Offset,
    /// Accepted, rejected, delivered too often, or deleted: the records are not delivered again.
    pub is_done: bool,
    /// How often it was delivered.
    #[codec(with = WideCount)]
    pub deliveries: u16,
}

/// Deletes the state of a share group, for some partitions or all.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DeleteShareState {
    pub group: GroupId,
    /// None: all.
    #[codec(with = Padded)]
    pub partitions: Option<Vec<PartitionId>>,
}

/// Sets configs of a group of any type. The group need not exist yet.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AlterGroupConfigs {
    pub group: GroupId,
    /// By name: the new value, or none to return to the default.
    pub changes: Vec<(String, Option<String>)>,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareRefusal {
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error("share group {group} has state epoch {kept:?} for the partition, not {expected:?}; read the state again")]
    Fenced { group: GroupId, expected: Option<i32>, kept: Option<i32> },
    #[error("share group {group} is at offset {kept} of the partition and can't go back to {asked} in one state epoch")]
    Backwards { group: GroupId, kept: Offset, asked: Offset },
    #[error("share group {group} has no stored state")]
    UnknownGroup { group: GroupId },
    #[error("partition {partition} does not accept the dead letters")]
    DeadLetters { partition: PartitionId },
    #[error("an erasure has changed the topic since the dead letters were copied from it")]
    Erased,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupConfigsRefusal {
    #[error("the limit of {max} groups with configs is reached; reset some to their defaults first")]
    TooManyGroups { max: usize },
}

impl EstimatedSize for PutSharePartition {
    fn bytes(&self) -> usize {
        const HEAD_BYTES: usize = 60;
        const RUN_BYTES: usize = 19;
        HEAD_BYTES + self.group.as_str().len() + self.state.runs.len() * RUN_BYTES
    }
}

impl EstimatedSize for WriteDeadLetters {
    fn bytes(&self) -> usize {
        self.put.bytes() + self.letters.bytes()
    }
}

impl EstimatedSize for DeleteShareState {
    fn bytes(&self) -> usize {
        self.group.as_str().len() + self.partitions.as_ref().map_or(0, Vec::len) * 20
    }
}

impl EstimatedSize for AlterGroupConfigs {
    fn bytes(&self) -> usize {
        let change = |(name, value): &(String, Option<String>)| name.len() + value.as_ref().map_or(0, String::len);
        self.group.as_str().len() + self.changes.iter().map(change).sum::<usize>()
    }
}

/// An option whose flag is always followed by a value, which is 0 or empty for `None`.
struct Padded;

impl Layout<Option<i32>> for Padded {
    fn write(epoch: &Option<i32>, out: &mut Writer) {
        out.bool(epoch.is_some());
        out.i32(epoch.unwrap_or_default());
    }

    fn read(from: &mut Reader) -> Result<Option<i32>, DecodeError> {
        let (is_some, epoch): (bool, i32) = from.get()?;
        Ok(is_some.then_some(epoch))
    }
}

impl Layout<Option<Vec<PartitionId>>> for Padded {
    fn write(partitions: &Option<Vec<PartitionId>>, out: &mut Writer) {
        out.bool(partitions.is_some());
        out.list(partitions.as_deref().unwrap_or_default().iter());
    }

    fn read(from: &mut Reader) -> Result<Option<Vec<PartitionId>>, DecodeError> {
        let (is_some, partitions): (bool, Vec<PartitionId>) = from.get()?;
        if !is_some && !partitions.is_empty() {
            return Err(DecodeError::Malformed);
        }
        Ok(is_some.then_some(partitions))
    }
}

/// A `u16` as a `u32`.
struct WideCount;

impl Layout<u16> for WideCount {
    fn write(count: &u16, out: &mut Writer) {
        out.u32((*count).into());
    }

    fn read(from: &mut Reader) -> Result<u16, DecodeError> {
        u16::try_from(from.u32()?).map_err(|_| DecodeError::Malformed)
    }
}
