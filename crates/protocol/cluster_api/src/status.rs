//! Builds the answer of `daybook cluster status` and `GET /cluster`, and the metrics about the cluster.
//!
//! The member that gets the request asks all others to describe themselves, and waits at most two seconds. It needs no
//! leader, because operators need the status most when the cluster does not work.
//!
//! A *shard* is one replicated log with the state that is built from it. The main shard has the metadata, and *data
//! shards* have the records of further topics. A *standby* is a member in a second region that does not vote.
//!
//! `Local` (`local.rs`) is this member, with shard 0 in `main`, its own addresses and version in `info`, and its own
//! `file` of facts outside the log. `LocalShard` is one of its shards. A `Description` is a member's answer about
//! itself. `survey` (`can_stop.rs`) collects those, and also returns a `Safety`, which judges whether each shard can do
//! without a member. `follower` is set only on a server that follows the bucket of another cluster. A *serving* member
//! only answers queries.

use std::time::Duration;

use daybook_command::{MemberStatus, Role};
use daybook_membership::{Safety, switching_shards};
use daybook_types::{NodeId, NodeRole};
use daybook_world::{Disk, RealDisk};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::can_stop::{StopRisk, stop_risks};
use crate::job_status::{JobRow, job_rows};
use crate::local::Local;
use crate::local_shard::LocalShard;
use crate::peer::wire::{Description, Empty};
use crate::placement_status::PlacementRow;
use crate::requests::ToMember;
use crate::secret_keys::missing_key_hint;
use crate::shard_status::ShardRow;
use crate::status_hints::{ability_hints, hints};

const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A standby can receive shard 0 in time, and yet be unable to apply it because one of its data shards is behind.
const STANDBY_BEHIND_MS: u64 = 10_000;

/// The document of `GET /cluster`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct ClusterStatus {
    pub cluster_id: String,
    /// The member that answered. Roles are as this member knows them.
    pub node: u32,
    pub leader: Option<u32>,
    /// The region whose members vote.
    pub primary_region: String,
    pub term: u64,
    /// The version of the apply rules that is in force.
    pub rules: u32,
    /// Whether a change of members has not been committed yet.
    pub changing: bool,
    /// Set on the read-only server of `daybook restore --follow`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub following: Option<crate::FollowStatus>,
    /// Ordered by node id.
    pub members: Vec<MemberRow>,
    /// The data shards, ordered by id.
    pub shards: Vec<ShardRow>,
    /// The members whose replicas are moving away before their removal.
    pub draining: Vec<u32>,
    /// The moves and removals that are running, and the last 100 that have ended, ordered by id.
    pub jobs: Vec<JobRow>,
    /// The shards that a switchover still has to move to the primary region, including shard 0.
    pub switching_shards: Vec<u32>,
    /// What has the option `members`, as far as the client may see it. `None` if the SQL process does not answer.
    pub placements: Option<Vec<PlacementRow>>,
    /// Why data is not divided evenly among the members, which members lack a key or cannot do some work, and what to do.
    pub hints: Vec<String>,
}

/// One member. What only the member itself knows is `None` if it does not answer.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct MemberRow {
    pub node: u32,
    pub role: MemberRole,
    /// Why the member is not ready, if it is not.
    pub problem: Option<String>,
    /// What it needs before its `/readyz` succeeds, although it has no problem: its vote, a replica or a view.
    pub waiting_for: Option<String>,
    /// Empty if the cluster can do without this member at the moment.
    pub stop_risks: Vec<StopRisk>,
    /// The last applied entry.
    pub lsn: Option<u64>,
    /// Entries behind the most advanced member.
    pub lag: Option<u64>,
    /// The age of the oldest entry that it has not applied, as the leader knows it. Also set if it does not answer.
    pub lag_seconds: Option<f64>,
    pub disk_free_bytes: Option<u64>,
    pub version: Option<String>,
    /// The newest apply rules that its program supports.
    pub rules_max: Option<u32>,
    pub rack: Option<String>,
    pub region: String,
    pub labels: Vec<String>,
    /// Advertised addresses, as `HOST:PORT`.
    pub cluster: String,
    pub kafka: Option<String>,
    pub http: Option<String>,
    pub sql: Option<String>,
}

/// Leaders and followers vote; the others only receive the log. A learner can get a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    Leader,
    Follower,
    Learner,
    Serving,
    Standby,
}

impl MemberRole {
    pub fn votes(self) -> bool {
        matches!(self, Self::Leader | Self::Follower)
    }
}

impl Local {
    pub async fn cluster_status(&self) -> ClusterStatus {
        let status = self.main.shard.status().borrow().clone();
        let (safety, descriptions) = self.survey(&status.members).await;
        let row = |member: &MemberStatus| {
            self.row(member, status.leader == Some(member.id), &descriptions[&member.id.node], &safety)
        };
        let mut members: Vec<_> = status.members.iter().map(row).collect();
        members.sort_by_key(|member| member.node);
        let last = members.iter().filter_map(|member| member.lsn).max().unwrap_or(0);
        members.iter_mut().for_each(|member| member.lag = member.lsn.map(|lsn| last - lsn));

        let mut hints = [ability_hints(&self.main.shard), hints(&self.main.shard)].concat();
        for (node, described) in &descriptions {
            hints.extend(described.as_ref().ok().and_then(|answer| missing_key_hint(node.0, &answer.missing_keys)));
        }

        let draining = self.main.shard.shard_map().borrow().draining.iter().map(|node| node.0).collect();
        ClusterStatus {
            cluster_id: self.main.network.credentials().cluster_id.clone(),
            node: self.main.member.id.node.0,
            leader: status.leader.map(|leader| leader.node.0),
            primary_region: self.primary_region(),
            term: status.term.0,
            rules: self.main.shard.rules().0,
            changing: status.changing_members,
            following: self.follower.get().map(|follower| follower.status()),
            members,
            // The replicas of the followed cluster are unknown here, and would be shown as down.
            shards: if self.main.shard.follows_bucket() { Vec::new() } else { self.shard_rows(&descriptions, &safety) },
            draining,
            jobs: job_rows(&self.main.shard),
            switching_shards: switching_shards(&self.main.shard).iter().map(|shard| shard.0).collect(),
            placements: None,
            hints,
        }
    }

    /// A single node has not recorded its region yet.
    fn primary_region(&self) -> String {
        match self.main.shard.is_replicated() {
            true => self.main.shard.member_roles().primary_region().to_owned(),
            false => self.info().profile.region,
        }
    }

    pub(crate) fn describe(&self) -> Description {
        let is_starting = self.info().listeners.is_none();
        Description {
            disk_free_bytes: RealDisk::open(&self.main.snapshots.data_dir).and_then(|disk| disk.bytes_free()).ok(),
            problem: self.main.problem().or_else(|| is_starting.then(|| "starting".to_owned())),
            is_unsynced: self.file.get().unsynced_boot.is_some(),
            replicas: self.describe_replicas(),
            waiting_for: self.awaited().or_else(|| self.awaited_for_promotion()),
            missing_keys: Vec::from_iter(self.unreadable_secrets().key_ids),
            ..self.main.describe()
        }
    }

    pub(crate) async fn description_of(&self, member: &MemberStatus) -> Result<Description, String> {
        if member.id == self.main.member.id { Ok(self.describe()) } else { self.main.ask_description(member).await }
    }

    fn row(
        &self,
        member: &MemberStatus,
        leads: bool,
        described: &Result<Description, String>,
        safety: &Safety,
    ) -> MemberRow {
        let cluster = self.main.address_of(member);
        let info = match member.id == self.main.member.id {
            true => Some(self.info()),
            false => self.main.shard.member_infos().get(member.id.node).cloned(),
        };
        let info = info.as_ref();
        let answer = described.as_ref().ok();
        let listeners = info.and_then(|info| info.listeners.as_ref());
        MemberRow {
            node: member.id.node.0,
            role: match member.role {
                _ if leads => MemberRole::Leader,
                Role::Voter => MemberRole::Follower,
                Role::Learner => match self.main.shard.member_roles().role(member.id.node) {
                    NodeRole::Voter => MemberRole::Learner,
                    NodeRole::Serving => MemberRole::Serving,
                    NodeRole::Standby => MemberRole::Standby,
                },
            },
            lsn: answer.map(|answer| answer.applied_lsn),
            lag: None,
            lag_seconds: self.lag_seconds(member.id.node),
            disk_free_bytes: answer.and_then(|answer| answer.disk_free_bytes),
            problem: described.as_ref().map_or_else(|cause| Some(cause.clone()), |answer| answer.problem.clone()),
            waiting_for: answer.and_then(|answer| answer.waiting_for.clone()),
            stop_risks: stop_risks(safety, member.id.node),
            version: info.map(|info| info.version.clone()),
            rules_max: info.map(|info| info.rules_max.0),
            rack: info.and_then(|info| info.rack.clone()),
            region: info.map(|info| info.profile.region.clone()).unwrap_or_default(),
            labels: info.iter().flat_map(|info| &info.profile.labels).cloned().collect(),
            cluster,
            kafka: listeners.map(|all| all.kafka.to_string()),
            http: listeners.map(|all| all.http.to_string()),
            sql: listeners.map(|all| all.sql.to_string()),
        }
    }

    /// `None` without a leader, because the last report is then out of date.
    fn lag_seconds(&self, node: NodeId) -> Option<f64> {
        self.main.shard.leader()?;
        Some(self.main.shard.member_reports().get(&node)?.lag_ms? as f64 / 1e3)
    }

    fn set_standby_gauges(&self, leads: bool) {
        let roles = self.main.shard.member_roles();
        let reports = self.main.shard.member_reports();
        let standbys = || roles.nodes_with(NodeRole::Standby).filter(|_| leads);
        let least_lag = standbys().filter_map(|node| self.lag_seconds(node)).reduce(f64::min);
        let is_current = |node: &NodeId| {
            reports.get(node).is_some_and(|report| report.in_sync && report.lag_ms < Some(STANDBY_BEHIND_MS))
        };

        metrics::gauge!("daybook_cluster_standby_lag_seconds").set(least_lag.unwrap_or(0.0));
        metrics::gauge!("daybook_cluster_standbys_behind")
            .set(standbys().filter(|node| !is_current(node)).count() as f64);
    }

    /// Updates the gauges until the shard stops.
    pub async fn report_metrics(&self) {
        let mut watch = self.main.shard.status();
        loop {
            let status = watch.borrow_and_update().clone();
            let leads = status.leadership.is_some();
            let voters = || status.members.iter().filter(|member| member.role == Role::Voter);
            let slowest = voters().filter_map(|voter| voter.matched).min().unwrap_or(status.applied);
            metrics::gauge!("daybook_cluster_is_leader").set(u8::from(leads));
            metrics::gauge!("daybook_cluster_has_leader").set(u8::from(status.leader.is_some()));
            metrics::gauge!("daybook_cluster_term").set(status.term.0 as f64);
            metrics::gauge!("daybook_cluster_members").set(status.members.len() as f64);
            metrics::gauge!("daybook_cluster_voters").set(voters().count() as f64);
            metrics::gauge!("daybook_cluster_voters_behind")
                .set(voters().filter(|voter| leads && !voter.in_sync).count() as f64);
            metrics::gauge!("daybook_cluster_lag_entries").set(status.applied.0.saturating_sub(slowest.0) as f64);
            self.set_standby_gauges(leads);
            if watch.changed().await.is_err() {
                return;
            }
        }
    }
}

impl LocalShard {
    pub(crate) fn describe(&self) -> Description {
        let member = self.member.id.to_u64();
        let applied_lsn = self.shard.applied().0;
        Description { member, applied_lsn, digest: self.last_digest(), ..Description::default() }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let status = self.shard.status().borrow().clone();
        let shortage = self.snapshots.shortage();
        let problem = status
            .failure
            .as_deref()
            .or(self.is_deleted().then_some("its directory was deleted"))
            .or(shortage.as_deref())
            .or(status.is_disk_full.then_some("disk full"))
            .or(status.waiting_for())
            .or(self.is_damaged().then_some("repairing damage"));
        problem.map(str::to_owned)
    }

    /// The error is a few words for the status table.
    pub(crate) async fn ask_description(&self, member: &MemberStatus) -> Result<Description, String> {
        let call = ToMember::describe(Empty {});
        match self.network.credentials().ask(&self.address_of(member), self.shard.id(), call, DESCRIBE_TIMEOUT).await {
            Ok(described) if described.member == member.id.to_u64() => Ok(described),
            Ok(_) => Err("another node has its address".to_owned()),
            Err(error) if error.is_retriable() => Err("unreachable".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }
}
