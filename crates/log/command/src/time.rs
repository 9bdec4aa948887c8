//! The commands that advance the log's clock and the watermarks of tables.

use std::ops::Range;

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{Lsn, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::declare::Body;

/// Advances the clock to the time of its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tick;

/// Says that the system clock was at `system_time` when this entry was proposed, which is later than the entry's time.
///
/// The proposer adds it as the last command while it does not trust that clock. It delays expiry (decision 148).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockAhead {
    pub system_time: TimestampMs,
}

/// Identifies the watermark of a table, also after the table is renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvanceWatermark {
    pub table: String,
    pub id: WatermarkId,
    /// Microseconds since 1970. Apply limits it to the time of the entry.
    pub time_us: i64,
    /// No late record became visible in these entries.
    pub timely: Range<Lsn>,
}

impl Body for Tick {
    fn write(&self, _: &mut Writer) {}

    fn read(_: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Body for ClockAhead {
    fn write(&self, out: &mut Writer) {
        out.i64(self.system_time.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { system_time: TimestampMs(from.i64()?) })
    }
}

impl Body for AdvanceWatermark {
    fn bytes(&self) -> usize {
        self.table.len()
    }

    fn write(&self, out: &mut Writer) {
        out.text(&self.table);
        out.u64(self.id.created.0);
        out.topic(self.id.topic);
        out.u64(self.id.clause);
        out.i64(self.time_us);
        out.u64(self.timely.start.0);
        out.u64(self.timely.end.0);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            table: from.text()?,
            id: WatermarkId { created: Lsn(from.u64()?), topic: from.topic()?, clause: from.u64()? },
            time_us: from.i64()?,
            timely: Lsn(from.u64()?)..Lsn(from.u64()?),
        })
    }
}
