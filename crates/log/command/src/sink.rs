//! The command with which a sink stores its state in the log, so that it can continue after a restart or on another
//! member. A *sink* writes the rows of a view, table or topic to a *target*, usually another system.
//!
//! That state is its progress, its last report, and its *parked rows*, which are the rows that the target has refused.
//! Each run of a sink first claims a higher *epoch*. Apply refuses the progress of an older epoch, so a run that was
//! replaced cannot overwrite it. A sink into a topic of this cluster writes its records with the same command.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use bytes::Bytes;
use daybook_types::codec::{Codec, Each};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::append::SizedBatch;
use crate::declare::EstimatedSize;
use crate::{AppendBatch, AppendEvents, EventsRefusal};

/// Changes the stored state of a sink. The change is applied completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct UpdateSink {
    pub sink: String,
    /// The entry that created the sink.
    pub created: Lsn,
    pub change: SinkChange,
}

/// A change to the stored state of a sink. Its progress, positions and reports are bytes that only the runtime of sinks
/// interprets.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum SinkChange {
    /// Begins an epoch that is higher than the current one and at least this. The answer is that epoch.
    #[codec(tag = 1)]
    Claim { epoch_min: u32 },
    /// Replaces the progress, and stores or removes parked rows by their ids.
    #[codec(tag = 2)]
    Advance { epoch: u32, progress: Bytes, needed: Option<NeededRecords>, parked: Vec<(u64, Option<Bytes>)> },
    /// The output of a sink into a topic, with its position.
    #[codec(tag = 3)]
    Append {
        epoch: u32,
        position: Bytes,
        #[codec(with = Each<SizedBatch>)]
        batches: Vec<AppendBatch>,
    },
    /// Replaces the state and the error that users see.
    #[codec(tag = 4)]
    Report { report: Bytes },
    /// Asks the sink to commit everything up to this entry.
    #[codec(tag = 5)]
    Flush,
    /// Asks the sink to send one parked row again, or all. The answer is their number.
    #[codec(tag = 6)]
    Retry { id: Option<u64> },
    /// Removes one parked row, or all. The answer is their number.
    #[codec(tag = 7)]
    Skip { id: Option<u64> },
    /// Makes the views of the sink end an update exactly at this entry, on every member. A sink that appends the rows
    /// of a join or a window thus gets the same batches after a failover. The answer is the LSN of the entry.
    #[codec(tag = 8)]
    Mark { epoch: u32 },
    /// The output of a sink that appends events, with its position. The sink has omitted the events whose causes were
    /// erased up to `read_at`. If a later erasure concerns the topic of the events, the change is refused. The *cause*
    /// of an event is the input record that has led to it, and an *erasure* removes the data of a person.
    #[codec(tag = 9)]
    AppendEvents { epoch: u32, position: Bytes, read_at: Lsn, events: AppendEvents },
}

/// The records that a sink has not delivered yet. They do not expire by age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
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
    #[error("an erasure has begun while the events were prepared")]
    Erased,
    #[error("the events were refused: {0}")]
    Events(EventsRefusal),
}

impl UpdateSink {
    /// The records that it appends.
    pub fn batches(&self) -> &[AppendBatch] {
        if let SinkChange::Append { batches, .. } = &self.change { batches } else { &[] }
    }

    /// The events that it appends. The list has at most one item.
    pub fn events(&self) -> &[AppendEvents] {
        if let SinkChange::AppendEvents { events, .. } = &self.change { std::slice::from_ref(events) } else { &[] }
    }
}

impl EstimatedSize for UpdateSink {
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
            SinkChange::AppendEvents { position, events, .. } => position.len() + events.bytes(),
            SinkChange::Report { report } => report.len(),
            _ => 0,
        };
        self.sink.len() + change
    }
}
