//! Changes to the progress and the parked rows of a sink (decision 94).

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::AppendBatch;
use crate::declare::Body;

/// Applied completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateSink {
    pub sink: String,
    /// The entry that created the sink.
    pub created: Lsn,
    pub change: SinkChange,
}

/// Only the runtime of sinks interprets the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkChange {
    /// Begins an epoch that is higher than the current one and at least this. The answer is that epoch.
    Claim { epoch_min: u32 },
    /// Replaces the progress, and stores or removes parked rows by their ids.
    Advance { epoch: u32, progress: Bytes, needed: Option<NeededRecords>, parked: Vec<(u64, Option<Bytes>)> },
    /// The output of a sink into a topic, with its position.
    Append { epoch: u32, position: Bytes, batches: Vec<AppendBatch> },
    /// Replaces the state and the error that users see.
    Report { report: Bytes },
    /// Asks the sink to commit everything up to this entry.
    Flush,
    /// Asks the sink to send one parked row again, or all. The answer is their number.
    Retry { id: Option<u64> },
    /// Removes one parked row, or all. The answer is their number.
    Skip { id: Option<u64> },
}

/// The records that a sink has not delivered yet. They do not expire by age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeededRecords {
    pub topic: TopicId,
    /// By partition. All records of further partitions are needed.
    pub from: Vec<Offset>,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum SinkRefusal {
    #[error("the sink was dropped")]
    UnknownSink,
    #[error("the sink has a newer writer")]
    Fenced,
    #[error("the sink has too many parked rows")]
    TooManyParked,
    #[error("partition {partition} does not exist, or belongs to an event topic or an internal topic")]
    NotWritable { partition: PartitionId },
    #[error(transparent)]
    ReadOnly(#[from] crate::ReadOnlyTopic),
}

impl UpdateSink {
    /// The records that it appends.
    pub fn batches(&self) -> &[AppendBatch] {
        if let SinkChange::Append { batches, .. } = &self.change { batches } else { &[] }
    }
}

impl NeededRecords {
    pub fn write(needed: Option<&Self>, out: &mut Writer) {
        out.bool(needed.is_some());
        if let Some(Self { topic, from }) = needed {
            out.topic(*topic);
            out.count(from.len());
            from.iter().for_each(|offset| out.i64(offset.0));
        }
    }

    pub fn read(from: &mut Reader) -> Result<Option<Self>, DecodeError> {
        optional(from, |from| Ok(Self { topic: from.topic()?, from: from.list(|from| from.i64().map(Offset))? }))
    }
}

impl Body for UpdateSink {
    fn write(&self, out: &mut Writer) {
        out.text(&self.sink);
        out.u64(self.created.0);

        match &self.change {
            SinkChange::Claim { epoch_min } => {
                out.u8(1);
                out.u32(*epoch_min);
            }
            SinkChange::Advance { epoch, progress, needed, parked } => {
                out.u8(2);
                out.u32(*epoch);
                out.bytes(progress);
                NeededRecords::write(needed.as_ref(), out);
                out.count(parked.len());
                for (id, row) in parked {
                    out.u64(*id);
                    out.bool(row.is_some());
                    row.iter().for_each(|row| out.bytes(row));
                }
            }
            SinkChange::Append { epoch, position, batches } => {
                out.u8(3);
                out.u32(*epoch);
                out.bytes(position);
                out.count(batches.len());
                for append in batches {
                    out.partition(append.partition);
                    out.count(append.batch.len());
                    out.rest(append.batch.clone());
                }
            }
            SinkChange::Report { report } => {
                out.u8(4);
                out.bytes(report);
            }
            SinkChange::Flush => out.u8(5),
            SinkChange::Retry { id } | SinkChange::Skip { id } => {
                out.u8(if matches!(self.change, SinkChange::Retry { .. }) { 6 } else { 7 });
                out.bool(id.is_some());
                id.iter().for_each(|id| out.u64(*id));
            }
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (sink, created) = (from.text()?, Lsn(from.u64()?));
        let change = match from.u8()? {
            1 => SinkChange::Claim { epoch_min: from.u32()? },
            2 => SinkChange::Advance {
                epoch: from.u32()?,
                progress: from.slice()?,
                needed: NeededRecords::read(from)?,
                parked: from.list(|from| Ok((from.u64()?, optional(from, Reader::slice)?)))?,
            },
            3 => SinkChange::Append {
                epoch: from.u32()?,
                position: from.slice()?,
                batches: from.list(|from| Ok(AppendBatch { partition: from.partition()?, batch: from.slice()? }))?,
            },
            4 => SinkChange::Report { report: from.slice()? },
            5 => SinkChange::Flush,
            6 => SinkChange::Retry { id: optional(from, Reader::u64)? },
            7 => SinkChange::Skip { id: optional(from, Reader::u64)? },
            _ => return Err(DecodeError::Malformed),
        };
        Ok(Self { sink, created, change })
    }

    fn bytes(&self) -> usize {
        const ITEM_HEAD_BYTES: usize = 24;
        let change = match &self.change {
            SinkChange::Advance { progress, needed, parked, .. } => {
                let rows = parked.iter().map(|(_, row)| ITEM_HEAD_BYTES + row.as_ref().map_or(0, Bytes::len));
                progress.len() + needed.as_ref().map_or(0, |needed| 8 * needed.from.len()) + rows.sum::<usize>()
            }
            SinkChange::Append { position, batches, .. } => {
                position.len() + batches.iter().map(|append| ITEM_HEAD_BYTES + append.batch.len()).sum::<usize>()
            }
            SinkChange::Report { report } => report.len(),
            _ => 0,
        };
        self.sink.len() + change
    }
}

fn optional<T>(
    from: &mut Reader,
    read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Option<T>, DecodeError> {
    from.bool()?.then(|| read(from)).transpose()
}
