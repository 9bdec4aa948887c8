//! The measured state of one *reader*, which is anything that follows a log: a consumer group, a subscription, a
//! source, a table, a view, a sink or another member.
//!
//! Its [`Distance`] has its lag, its rates, the time until it catches up or loses records, and a status. The same type
//! describes one partition, one topic and the whole reader, and this file has the rules by which the parts are
//! combined.
//!
//! A *source* copies another system into topics, and a *sink* sends rows to another system. A *standby* is a member in
//! a second region. A reader *holds* records or changes if they are kept beyond their normal time because it has not
//! read them.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Something that follows a log. Its kind and name identify it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reader {
    pub kind: ReaderKind,
    pub name: String,
    /// The protocol type of a group.
    pub protocol: Option<String>,
    pub subject: crate::Subject,
    pub distance: Distance,
    /// Worst first. Empty if the reader has no offsets in topics.
    pub topics: Vec<ReaderTopic>,
}

/// A reader in one topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReaderTopic {
    pub topic: String,
    pub distance: Distance,
    /// Worst first.
    pub partitions: Vec<ReaderPartition>,
}

/// A reader in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReaderPartition {
    pub partition: i32,
    /// The next offset to read. `None` before the first commit.
    pub offset: Option<i64>,
    pub end_offset: i64,
    pub committed_at_ms: Option<i64>,
    pub distance: Distance,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReaderKind {
    Group,
    ShareGroup,
    Subscription,
    Table,
    View,
    Source,
    Sink,
    Follower,
    Standby,
}

/// From best to worst. `stalled`, `at_risk` and `lost` need attention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReaderStatus {
    /// There is nothing to read.
    #[default]
    Idle,
    /// It keeps up.
    Ok,
    CatchingUp,
    /// It has a backlog that does not shrink.
    Behind,
    /// It is paused, or it has unread records and no consumers.
    Stopped,
    /// It should advance, but does not.
    Stalled,
    /// It will soon lose records.
    AtRisk,
    /// Records were removed before it read them.
    Lost,
}

/// The topic config or the setting that removes the unread input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum LossCause {
    #[serde(rename = "retention.ms")]
    Age,
    #[serde(rename = "retention.bytes")]
    Size,
    #[serde(rename = "delete.retention.ms")]
    Tombstones,
    #[serde(rename = "daybook.sink.hold.ms")]
    Hold,
    #[serde(rename = "sql.held_changes_bytes_max")]
    HeldChanges,
}

/// Amounts and rates are sums over the partitions. Times and the status are those of the worst partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Distance {
    pub status: ReaderStatus,
    /// Unread records, without transaction markers and aborted, uncommitted or removed records.
    pub lag_records: Option<u64>,
    pub lag_bytes: Option<u64>,
    /// The time since the oldest unread record was written to the log.
    pub lag_seconds: Option<f64>,
    pub lost_records: u64,
    /// Records per second.
    pub read_rate: Option<f64>,
    /// Records per second that are added to its input.
    pub write_rate: Option<f64>,
    /// The read rate during its last backlog. Absent if it has not had one.
    pub capacity: Option<f64>,
    /// Absent if it never catches up at the present rates.
    pub catch_up_seconds: Option<f64>,
    /// Absent if no loss is expected at the present rates.
    pub until_loss_seconds: Option<f64>,
    pub loss_cause: Option<LossCause>,
    /// The changes that a table or a view keeps on disk for it, and their limit. Absent if it holds none.
    pub held_bytes: Option<u64>,
    pub held_bytes_max: Option<u64>,
}

impl Reader {
    /// The topic and the number of its worst partition.
    pub fn worst_partition(&self) -> Option<(&str, i32)> {
        let topic = self.topics.first()?;
        Some((&topic.topic, topic.partitions.first()?.partition))
    }
}

impl Distance {
    /// The distance of a reader that consists of `parts`.
    pub fn of_all(parts: impl IntoIterator<Item = Self>) -> Self {
        parts.into_iter().reduce(Self::and).unwrap_or_default()
    }

    pub fn worst_first(&self, other: &Self) -> Ordering {
        let until_loss = |distance: &Self| distance.until_loss_seconds.unwrap_or(f64::INFINITY);
        let age = |distance: &Self| distance.lag_seconds.unwrap_or(0.0);

        (other.status.cmp(&self.status))
            .then_with(|| until_loss(self).total_cmp(&until_loss(other)))
            .then_with(|| age(other).total_cmp(&age(self)))
            .then_with(|| other.lag_records.cmp(&self.lag_records))
    }

    fn and(self, other: Self) -> Self {
        fn either<T: Copy>(left: Option<T>, right: Option<T>, both: fn(T, T) -> T) -> Option<T> {
            left.zip(right).map(|(left, right)| both(left, right)).or(left).or(right)
        }
        let sum = |left: f64, right: f64| left + right;
        let until_loss_seconds = either(self.until_loss_seconds, other.until_loss_seconds, f64::min);

        // A part without a backlog can read at least as fast as it does now.
        let at_least = |part: Self| part.capacity.or(part.read_rate).unwrap_or(0.0);
        Self {
            status: self.status.max(other.status),
            lag_records: either(self.lag_records, other.lag_records, u64::saturating_add),
            lag_bytes: either(self.lag_bytes, other.lag_bytes, u64::saturating_add),
            lag_seconds: either(self.lag_seconds, other.lag_seconds, f64::max),
            lost_records: self.lost_records.saturating_add(other.lost_records),
            read_rate: either(self.read_rate, other.read_rate, sum),
            write_rate: either(self.write_rate, other.write_rate, sum),
            capacity: self.capacity.or(other.capacity).map(|_| at_least(self) + at_least(other)),
            catch_up_seconds: self.catch_up_seconds.zip(other.catch_up_seconds).map(|(left, right)| left.max(right)),
            until_loss_seconds,
            loss_cause: if until_loss_seconds == self.until_loss_seconds { self.loss_cause } else { other.loss_cause },
            held_bytes: self.held_bytes.max(other.held_bytes),
            held_bytes_max: self.held_bytes_max.max(other.held_bytes_max),
        }
    }
}

impl ReaderKind {
    /// Whether retention by age waits for it, up to `daybook.sink.hold.ms`.
    pub fn holds_retention(self) -> bool {
        matches!(self, Self::Table | Self::View | Self::Sink)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::ShareGroup => "share_group",
            Self::Subscription => "subscription",
            Self::Table => "table",
            Self::View => "view",
            Self::Source => "source",
            Self::Sink => "sink",
            Self::Follower => "follower",
            Self::Standby => "standby",
        }
    }
}

impl ReaderStatus {
    pub const ALL: [Self; 8] =
        [Self::Idle, Self::Ok, Self::CatchingUp, Self::Behind, Self::Stopped, Self::Stalled, Self::AtRisk, Self::Lost];

    pub fn needs_attention(self) -> bool {
        self >= Self::Stalled
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Ok => "ok",
            Self::CatchingUp => "catching_up",
            Self::Behind => "behind",
            Self::Stopped => "stopped",
            Self::Stalled => "stalled",
            Self::AtRisk => "at_risk",
            Self::Lost => "lost",
        }
    }
}

impl LossCause {
    pub fn name(self) -> &'static str {
        match self {
            Self::Age => "retention.ms",
            Self::Size => "retention.bytes",
            Self::Tombstones => "delete.retention.ms",
            Self::Hold => "daybook.sink.hold.ms",
            Self::HeldChanges => "sql.held_changes_bytes_max",
        }
    }
}
