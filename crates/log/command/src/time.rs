//! The commands that advance time in SQL.
//!
//! A view must give the same result on every member and in every replay, so it cannot read a system clock. Its `now()`
//! is the *clock of the log*: the time of the last entry that wrote records, or of the last `Tick`. The *watermark* of
//! a table, which says up to which event time its records are complete, also advances only by a command.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use std::ops::Range;

use daybook_types::codec::Codec;
use daybook_types::{Lsn, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::declare::EstimatedSize;

/// Advances the clock to the time of its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct Tick;

/// Says that the system clock was at `system_time` when this entry was proposed, which is later than the entry's time.
///
/// The leader adds it as the last command while its system clock has jumped ahead and it does not accept that time yet.
/// The entry may then be newer than its time says, so its data must expire later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct ClockAhead {
    pub system_time: TimestampMs,
}

/// Identifies the watermark of a table, also after the table is renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct WatermarkId {
    /// The entry that created the table.
    pub created: Lsn,
    pub topic: TopicId,
    /// A hash of the `WATERMARK` clause, because one entry can create several tables over a topic.
    pub clause: u64,
}

/// A record that becomes visible after this entry is late if its event time is before `time_us`.
///
/// It is ignored if the table or the topic does not exist, or if it would not raise the watermark.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AdvanceWatermark {
    pub table: String,
    pub id: WatermarkId,
    /// Microseconds since 1970. Apply limits it to the time of the entry.
    pub time_us: i64,
    /// The entries in which the proposer has found no late record. Apply uses this to recognize the earlier watermarks
    /// that have excluded no record.
    pub timely: Range<Lsn>,
}

impl EstimatedSize for Tick {}

impl EstimatedSize for ClockAhead {}

impl EstimatedSize for AdvanceWatermark {
    fn bytes(&self) -> usize {
        self.table.len()
    }
}
