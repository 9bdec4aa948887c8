//! What each member reports about itself: its free space, its replicas, its views, and how far it has compacted and
//! erased its files.
//!
//! Members apply the same log, but do this work at their own pace, so the log cannot show it. Each sends a report to
//! the leader several times a second, and gets those of all others. Retention, the placement of replicas and the status
//! of the cluster read them here. A report can be old, and apply never uses one.
//!
//! The methods extend `ShardHandle` (`handle.rs`), a member's access to one replicated log, whose `log` field keeps the
//! reports in memory. A *data shard* is a further Raft group that stores the records of some partitions. Each new
//! *replica* of it gets another number, its *incarnation*. A table, a view or a sink is *placed* on the members that
//! are chosen to run it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::MemberStatus;
use daybook_types::{Lsn, NodeId, Offset, PartitionId, ShardId};
use serde::{Deserialize, Serialize};

use crate::erasures::LocationReport;
use crate::handle::ShardHandle;
use crate::{Ability, DefinitionId, Work};

/// Begins the keys of sinks in [`MemberReport::sources`]. No name of a source can contain it.
const SINK_PREFIX: char = '\0';

/// The last report of one member, and the leader's view of that member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// As in [`MemberStatus`].
    pub in_sync: bool,
    pub silent_for: Duration,
    /// The last entry that it has applied. `None` until it has reported.
    pub applied: Option<Lsn>,
    /// The time since the leader applied the first entry that this member has not reported as applied.
    pub lag_ms: Option<u64>,
    pub is_disk_full: bool,
    /// The replicas that a full member must delete: their incarnations by the number of the data shard.
    pub obsolete_replicas: BTreeMap<u32, u32>,
    /// How far its files are compacted. Only the leader receives this, and only for partitions with aborted transactions.
    pub compacted: BTreeMap<PartitionId, Offset>,
    pub scavenged: Scavenged,
    /// By the name of the view's directory.
    pub views: BTreeMap<String, ViewReport>,
    /// The status of each source that runs on it, as JSON, by `NAME-LSN` of its definition.
    /// It also carries [`Self::sink_lag_ms`].
    pub sources: BTreeMap<String, String>,
    /// The results of its checks of work that fails, or that has failed on some member.
    pub abilities: BTreeMap<Work, Ability>,
    /// The progress of erasures.
    pub places: Vec<LocationReport>,
    /// `None` until it has reported.
    pub disk_free_bytes: Option<u64>,
    /// Its replicas of data shards.
    pub replicas: BTreeMap<ShardId, ReplicaReport>,
    /// The connection on which it reported has ended. If its process has died, this is known before `in_sync` changes.
    pub is_disconnected: bool,
}

/// One replica of a data shard on one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The size of its records, including those that are only in a bucket.
    pub record_bytes: u64,
    /// The size of its local files, including its log and a snapshot that it is pulling.
    pub disk_bytes: u64,
    pub has_leader: bool,
}

/// The requests for a *scavenge*, which removes deleted events from the disk, named by their LSNs, that a member has
/// handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scavenged {
    /// The last one whose run has ended in any way.
    pub ended: Lsn,
    /// The last one whose run has erased all that it can.
    pub finished: Lsn,
}

/// One materialized view on one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewReport {
    /// A hash of the definition and the state layout. Only states with equal fingerprints can replace each other.
    pub fingerprint: u64,
    pub missed: MissedOffsets,
    /// It is readable, and other members can copy it.
    pub is_live: bool,
    /// It does not advance on this member, so no other member should wait for it. That includes [`Presence::Elsewhere`].
    pub is_stalled: bool,
    /// It is stalled because input that it needs was removed.
    pub has_lost_input: bool,
    /// Some of its rows cannot be read, because its query or one of its inputs has failing rows.
    pub has_failing_rows: bool,
    /// Its query has failing rows, and its result can be read without them.
    pub omits_failing_rows: bool,
    pub presence: Presence,
    /// For the new version of a view that feeds an appending sink: the LSN up to which the sink has delivered, if the
    /// sink can continue from there with this version.
    pub continues_at: Option<Lsn>,
    /// The records in the member's log that it has not processed, and the age of the oldest of them.
    pub lag_records: u64,
    pub lag_ms: u64,
}

/// Whether a member keeps a table or a materialized view. The numbers are sent between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    #[default]
    Kept = 0,
    /// It is placed on the member, which has not caught up with it and stored it yet.
    Arriving = 1,
    /// It is no longer placed on the member, which keeps it until its new members have it.
    Leaving = 2,
    /// Its new members have it. It remains only for the statements that have begun.
    HandedOver = 3,
    /// The member has its plan, but no state.
    Elsewhere = 4,
}

impl Presence {
    /// The reverse of `as u32`. Nothing relies on a member that sends an unknown number.
    pub fn from_number(number: u32) -> Self {
        let with_state = [Self::Kept, Self::Arriving, Self::Leaving, Self::HandedOver];
        with_state.into_iter().find(|known| *known as u32 == number).unwrap_or(Self::Elsewhere)
    }
}

/// Identifies the offsets whose records were already removed when a reader reached them. Fewer offsets sort first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MissedOffsets {
    pub count: u64,
    /// Does not depend on the order of the reads, or on how they were divided.
    pub checksum: u64,
}

impl MemberReport {
    /// Whether some work of a leader avoids this member.
    pub fn is_avoided_as_leader(&self) -> bool {
        self.abilities.iter().any(|(work, ability)| work.kind.is_for_leader() && *ability == Ability::Avoided)
    }

    /// The lag of a placed sink, if this member has its input.
    pub fn sink_lag_ms(&self, sink: DefinitionId) -> Option<u64> {
        self.sources.get(&format!("{SINK_PREFIX}{sink}"))?.parse().ok()
    }
}

impl MissedOffsets {
    /// The offsets `start..end`. The checksum is a difference of two hashes, so those of adjacent ranges add up to that
    /// of their union.
    pub(crate) fn between(partition: PartitionId, start: Offset, end: Offset) -> Self {
        let mix = |value: u64| (value ^ (value >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let seed = mix(partition.topic.0.as_u64_pair().1 ^ partition.index.0 as u64);
        let at = |offset: Offset| mix(mix(seed ^ offset.0 as u64));
        Self { count: end.0.abs_diff(start.0), checksum: at(end).wrapping_sub(at(start)) }
    }
}

impl std::ops::AddAssign for MissedOffsets {
    fn add_assign(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.checksum = self.checksum.wrapping_add(other.checksum);
    }
}

impl ShardHandle {
    /// The last report of each member. The map is empty on a single node, and until a leader has sent the reports.
    pub fn member_reports(&self) -> Arc<BTreeMap<NodeId, MemberReport>> {
        Arc::clone(&self.log.reports.borrow())
    }

    /// Replaces the reports for all clones of this handle.
    pub fn set_member_reports(&self, reports: BTreeMap<NodeId, MemberReport>) {
        self.log.reports.send_replace(Arc::new(reports));
    }

    /// What this member reports as [`MemberReport::sources`].
    pub fn own_source_reports(&self) -> BTreeMap<String, String> {
        self.log.own_sources.borrow().clone()
    }

    /// Replaces the sources in [`Self::own_source_reports`] for all clones of this handle.
    pub fn report_sources(&self, sources: BTreeMap<String, String>) {
        self.log.own_sources.send_modify(|all| {
            all.retain(|key, _| key.starts_with(SINK_PREFIX));
            all.extend(sources);
        });
    }

    /// Replaces what this member reports as [`MemberReport::sink_lag_ms`].
    pub fn report_sink_lags(&self, lags: Vec<(DefinitionId, u64)>) {
        self.log.own_sources.send_modify(|all| {
            all.retain(|key, _| !key.starts_with(SINK_PREFIX));
            all.extend(lags.into_iter().map(|(sink, lag_ms)| (format!("{SINK_PREFIX}{sink}"), lag_ms.to_string())));
        });
    }

    /// Like [`Self::members`], but a follower adds what a leader last reported. Without a report, a member counts as in sync.
    pub fn members_with_health(&self) -> Vec<MemberStatus> {
        let mut members = self.members();
        let reports = self.member_reports();
        let leader = self.leader();
        // Only a leader measures `silent_for` itself, so the other members take it from the reports.
        for member in members.iter_mut().filter(|member| member.silent_for.is_none()) {
            let report = reports.get(&member.id.node).filter(|_| leader != Some(member.id));
            member.in_sync = report.is_none_or(|report| report.in_sync);
            member.silent_for = report.map(|report| report.silent_for);
        }
        members
    }

    /// On the leader, the offset up to which all members have compacted `partition`, if this one has reached `own`.
    pub fn compacted_by_all(&self, partition: PartitionId, own: Offset) -> Offset {
        let reports = self.member_reports();
        let reported = |node| reports.get(&node).and_then(|report| report.compacted.get(&partition).copied());
        let nodes: Vec<_> = match self.is_data_shard() {
            true => self.members().iter().map(|member| member.id.node).collect(),
            false => self.member_infos().iter().map(|member| member.node).collect(),
        };
        nodes.into_iter().map(|node| reported(node).unwrap_or(Offset(0))).fold(own, Offset::min)
    }
}
