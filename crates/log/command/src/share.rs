//! Per-partition state of share groups (KIP-932), and group configs.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{GroupId, Lsn, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::AppendBatch;
use crate::declare::Body;

/// Stores the progress of a share group in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutSharePartition {
    pub group: GroupId,
    pub partition: PartitionId,
    /// The expected stored state epoch; `None` means that no state may exist yet.
    pub only_if: Option<i32>,
    pub state: SharePartitionState,
}

/// Appends undeliverable records to a dead-letter topic (KIP-1191) and stores the state in which they are finished.
/// Applied completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteDeadLetters {
    pub put: PutSharePartition,
    /// The records were read after this entry was applied. After a later erasure in their topic, the command is refused.
    pub read_at: Lsn,
    pub letters: AppendBatch,
}

/// The durable state of a share-partition. All records below `start` are finished. Later records are listed only if
/// their state differs from "never delivered".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharePartitionState {
    /// Incremented when an administrator sets the start. Within one epoch the start never decreases.
    pub epoch: i32,
    pub start: Offset,
    /// Ascending, not overlapping, not below `start`.
    pub runs: Vec<ShareRun>,
}

/// Consecutive records, both ends included, that are in one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRun {
    pub first: Offset,
    pub last: Offset,
    /// Accepted, rejected, delivered too often, or deleted: the records are not delivered again.
    pub is_done: bool,
    /// How often it was delivered.
    pub deliveries: u16,
}

/// Deletes the state of a share group, for some partitions or all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteShareState {
    pub group: GroupId,
    /// None: all.
    pub partitions: Option<Vec<PartitionId>>,
}

/// Sets configs of a group of any type. The group need not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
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

impl Body for PutSharePartition {
    fn bytes(&self) -> usize {
        const HEAD_BYTES: usize = 60;
        const RUN_BYTES: usize = 19;
        HEAD_BYTES + self.group.as_str().len() + self.state.runs.len() * RUN_BYTES
    }

    fn write(&self, out: &mut Writer) {
        out.text(self.group.as_str());
        out.partition(self.partition);
        out.u8(self.only_if.is_some().into());
        out.i32(self.only_if.unwrap_or_default());
        out.i32(self.state.epoch);
        out.i64(self.state.start.0);
        out.count(self.state.runs.len());
        for run in &self.state.runs {
            out.i64(run.first.0);
            out.i64(run.last.0);
            out.u8(run.is_done.into());
            out.u32(run.deliveries.into());
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let group = GroupId::new(&from.text()?);
        let partition = from.partition()?;
        let is_expected = flag(from)?;
        let epoch = from.i32()?;
        let only_if = is_expected.then_some(epoch);
        let (epoch, start) = (from.i32()?, Offset(from.i64()?));
        let runs = from.list(|from| {
            Ok(ShareRun {
                first: Offset(from.i64()?),
                last: Offset(from.i64()?),
                is_done: flag(from)?,
                deliveries: u16::try_from(from.u32()?).map_err(|_| DecodeError::Malformed)?,
            })
        })?;
        Ok(Self { group, partition, only_if, state: SharePartitionState { epoch, start, runs } })
    }
}

impl Body for WriteDeadLetters {
    fn bytes(&self) -> usize {
        self.put.bytes() + self.letters.bytes()
    }

    fn write(&self, out: &mut Writer) {
        self.put.write(out);
        out.u64(self.read_at.0);
        self.letters.write(out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { put: PutSharePartition::read(from)?, read_at: Lsn(from.u64()?), letters: AppendBatch::read(from)? })
    }
}

impl Body for DeleteShareState {
    fn bytes(&self) -> usize {
        self.group.as_str().len() + self.partitions.as_ref().map_or(0, Vec::len) * 20
    }

    fn write(&self, out: &mut Writer) {
        out.text(self.group.as_str());
        out.u8(self.partitions.is_some().into());
        let partitions = self.partitions.as_deref().unwrap_or_default();
        out.count(partitions.len());
        partitions.iter().for_each(|partition| out.partition(*partition));
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let group = GroupId::new(&from.text()?);
        let names_some = flag(from)?;
        let partitions = from.list(Reader::partition)?;
        match (names_some, partitions.is_empty()) {
            (true, _) => Ok(Self { group, partitions: Some(partitions) }),
            (false, true) => Ok(Self { group, partitions: None }),
            (false, false) => Err(DecodeError::Malformed),
        }
    }
}

impl Body for AlterGroupConfigs {
    fn bytes(&self) -> usize {
        let change = |(name, value): &(String, Option<String>)| name.len() + value.as_ref().map_or(0, String::len);
        self.group.as_str().len() + self.changes.iter().map(change).sum::<usize>()
    }

    fn write(&self, out: &mut Writer) {
        out.text(self.group.as_str());
        out.count(self.changes.len());
        for (name, value) in &self.changes {
            out.text(name);
            out.optional_text(value.as_deref());
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let group = GroupId::new(&from.text()?);
        let changes = from.list(|from| Ok((from.text()?, from.optional_text()?)))?;
        Ok(Self { group, changes })
    }
}

fn flag(from: &mut Reader) -> Result<bool, DecodeError> {
    match from.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Malformed),
    }
}
