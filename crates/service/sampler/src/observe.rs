//! Finds all readers of a node and their present positions, as the first step of a sample.
//!
//! Groups, persistent subscriptions, sources, views, sinks and followers each keep their position in another place.
//! They are all converted into an [`Observation`] here, so that the later steps treat them alike. Tables, views and
//! sinks run in the SQL process, which sends its observations in the same form.
//!
//! A *reader* is anything that follows a log, and a *sample* measures the lag of all readers at one time. A `Flow` is
//! an edge in the console's graph of who writes and reads what.

mod groups;
mod sources;
mod subscriptions;

use std::time::Duration;

use daybook_distance::{Flow, ReaderKind, Subject};
use daybook_handle::ShardHandle;
use daybook_types::{NodeRole, Offset, PartitionId, TimestampMs};
use serde::{Deserialize, Serialize};

pub(crate) use self::groups::{Subscribed, groups, share_groups};
pub(crate) use self::sources::sources;
pub(crate) use self::subscriptions::subscriptions;
use crate::model::{Activity, Hold};

/// A follower that has answered within this time is catching up, and has not failed.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A query waits this long for a view by default, so its queries fail if it is further behind.
const DELAY_SECONDS_MAX: f64 = 10.0;

/// The stored tables, views and sinks, as the SQL process reports them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SqlReaders {
    pub readers: Vec<Observation>,
    pub flows: Vec<Flow>,
}

/// Where a reader is now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Observation {
    pub kind: ReaderKind,
    pub name: String,
    /// What a user must be allowed to describe in order to see this reader.
    pub subject: Subject,
    pub activity: Activity,
    pub progress: ReaderProgress,
    pub protocol: Option<String>,
    /// The events or rows that could not be processed, and were set aside for an operator.
    pub parked: u64,
    /// What another system keeps for this reader.
    pub retained_bytes: Option<u64>,
    pub fault: Option<Fault>,
    /// The size of the changes that a table or a view keeps on disk for this reader.
    pub hold: Option<Hold>,
    /// The reader knows that it has lost records. Unlike a loss that a sample has seen, this remains after a restart.
    pub has_lost_records: bool,
    pub delay: Option<Delay>,
}

/// How far a table or a view is behind. Its offsets do not show this if it reads other views.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Delay {
    /// The age of the first write that it lacks.
    pub seconds: f64,
    /// Whether it is slow itself, and does not only wait for an input.
    pub is_own: bool,
}

/// A kind of failure that the activity does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// A view has rows that it could skip.
    FailingRows,
    /// The last refresh of a view on a schedule has failed. The reader is the table that stores its rows.
    RefreshError,
    /// The last attempt of a source has failed, so what it knows of the upstream log can be out of date.
    SourceError,
    /// A source runs, but some of its tables are not captured.
    StoppedTables,
    /// The last attempt of a sink has failed.
    SinkError,
    /// A sink runs, but does not send some tables of its source.
    OmittedTables,
}

/// The position of a reader: offsets in partitions, or a number in some other sequence.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReaderProgress {
    /// The partitions of a topic are adjacent and ascending.
    Offsets(Vec<ReaderPosition>),
    Counted(Counted),
}

/// How far a reader has read one partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReaderPosition {
    pub partition: PartitionId,
    /// `None` if the reader has not stored an offset yet.
    pub offset: Option<Offset>,
    pub committed_at: Option<TimestampMs>,
    /// Records after `offset` that are already processed.
    pub finished: u64,
    /// The group has an offset here, but none of its members subscribes to the topic.
    pub is_abandoned: bool,
    /// The reader gets these records as the rows of a table, so their removal is not a loss.
    pub is_stored: bool,
}

/// A position in a sequence other than a partition.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Counted {
    pub position: u64,
    /// The end of the sequence. It gives the lag in time if neither `lag_ms` nor `oldest` does.
    pub end: Option<u64>,
    /// A counter of the records that were read.
    pub total: Option<u64>,
    pub lag_records: Option<u64>,
    pub lag_bytes: Option<u64>,
    pub lag_ms: Option<u64>,
    /// Where the oldest unread record is stored.
    pub oldest: Option<(PartitionId, Offset)>,
    /// How far `end` can advance before unread data is removed.
    pub spare: Option<u64>,
}

impl Observation {
    pub fn new(kind: ReaderKind, name: String, subject: Subject, activity: Activity, progress: ReaderProgress) -> Self {
        Self {
            kind,
            name,
            subject,
            activity,
            progress,
            protocol: None,
            parked: 0,
            retained_bytes: None,
            fault: None,
            hold: None,
            has_lost_records: false,
            delay: None,
        }
    }
}

impl Delay {
    pub(crate) fn is_long(self) -> bool {
        self.seconds >= DELAY_SECONDS_MAX
    }
}

impl ReaderPosition {
    pub fn new(partition: PartitionId, offset: Option<Offset>) -> Self {
        Self { partition, offset, committed_at: None, finished: 0, is_abandoned: false, is_stored: false }
    }
}

/// Observes the other members as readers of the log, whose records are its entries. Only the leader knows what a
/// follower has stored. A standby is measured by what it has applied, because that includes the data shards.
pub(crate) fn followers(shard: &ShardHandle) -> Vec<Observation> {
    let Some(leader) = shard.leader() else { return Vec::new() };
    let applied = shard.status().borrow().applied.0;
    let roles = shard.member_roles();
    let reports = shard.member_reports();

    let followers = shard.members_with_health().into_iter().filter(|member| member.id != leader).map(|member| {
        let report = reports.get(&member.id.node);
        let (kind, position, lag_ms) = match roles.role(member.id.node) {
            NodeRole::Standby => {
                (ReaderKind::Standby, report.and_then(|report| report.applied), report.and_then(|report| report.lag_ms))
            }
            _ => (ReaderKind::Follower, member.matched.filter(|_| shard.leads().is_some()), None),
        };

        let matched = position.map(|lsn| lsn.0);
        let counted = Counted {
            position: matched.unwrap_or(0),
            end: matched.map(|_| applied),
            total: matched,
            lag_records: matched.map(|matched| applied.saturating_sub(matched)),
            lag_ms,
            ..Counted::default()
        };
        let answers = member.in_sync || member.silent_for.is_some_and(|time| time < SILENCE_MAX);
        let activity = if answers { Activity::Running } else { Activity::Retrying };
        let name = member.id.node.to_string();
        Observation::new(kind, name, Subject::Cluster, activity, ReaderProgress::Counted(counted))
    });
    followers.collect()
}
