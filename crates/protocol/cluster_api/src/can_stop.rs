//! Answers whether a member can be stopped now, for `daybook cluster can-stop` and for removals, and whether this
//! member is ready, for `/readyz`.
//!
//! A member can stop if every shard keeps a majority with all its data without it, no shard of the member is changing
//! its voters, and its views and its work can continue on other members. Shard 0 records the voters, but only
//! the members know whether their replicas work at this moment. So this file asks all of them, and passes their answers
//! to [`Safety`], which has the rule.
//!
//! Shard 0 is the log that all members have. A *data shard* is a further Raft group on three members, each of which has
//! a *replica* of it. A *serving member* only answers queries, and never votes. `awaits_copies` is set when a member
//! joins with an empty directory or loses a replica, until it is ready.
//!
//! `Local` (`local.rs`) is this member with all its shards. `main.shard` reads the state of shard 0, and its `catch_up`
//! waits until that includes all acknowledged writes. `file` is the member's own file of facts that are not in the log.
//! A `Description` is a member's answer about itself and its replicas. A member is *draining* while its replicas move
//! away before its removal.

use std::time::Duration;

use daybook_command::{MemberStatus, REPLICAS};
use daybook_membership::{ChangeError, Refusal, ReplicaAnswer, Risk, Safety};
use daybook_types::{Lsn, NodeId, NodeRole, PartitionId, ShardId};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

use crate::local::Local;
use crate::peer::wire::{Description, ReplicaDescription};
use crate::shard_status::Descriptions;

/// A replica that is in sync applies a committed entry within this time.
const LAG_MAX: Duration = Duration::from_millis(500);
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The document of `GET /cluster/members/{node}/can-stop`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct CanStop {
    /// Whether every shard keeps a majority, with all its data, without the member.
    pub can_stop: bool,
    pub risks: Vec<StopRisk>,
    /// How many topics refuse writes without the member, because their `min.insync.replicas` is above a majority.
    /// They do not change the answer, because a topic that needs all replicas would prevent every restart.
    pub blocked_topics: u32,
}

/// A reason why a member must not be stopped now.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct StopRisk {
    pub shard: u32,
    pub reason: String,
}

impl Local {
    /// Says why this member is not ready although shard 0 runs, or `None` if it is ready. Does not block.
    pub fn awaited(&self) -> Option<String> {
        let own_replica = |shard| replica_answer(self.describe_replica(shard).as_ref());
        self.readiness.awaited(&self.main.shard, &self.file, own_replica)
    }

    /// Records that a new member has become ready, also if no client asks for that. Never returns.
    pub async fn note_first_readiness(&self) {
        loop {
            if self.file.get().awaits_copies
                && self.awaited().is_none()
                && let Err(error) = self.file.update(|file| file.awaits_copies = false)
                && daybook_handle::is_new_error(&error)
            {
                tracing::warn!(%error, "cannot record that this member is ready");
            }
            sleep(READY_CHECK_INTERVAL).await;
        }
    }

    /// Asks all `members`, and compares their answers with what this member's copy of shard 0 has recorded.
    pub(crate) async fn survey(&self, members: &[MemberStatus]) -> (Safety, Descriptions) {
        let mut safety = Safety::recorded(&self.main.shard);
        let mut descriptions = Descriptions::new();
        let mut asked: Vec<_> = members.iter().collect();
        let mut deadline = None;

        loop {
            let answers = join_all(asked.iter().map(|member| self.description_of(member))).await;
            for (member, described) in asked.iter().zip(answers) {
                safety.hear(member.id.node, |shard| answer_of(&described, shard));
                descriptions.insert(member.id.node, described);
            }

            // A working replica can be a moment behind. Ask such members again for up to `LAG_MAX`, before they count
            // as a risk.
            asked.retain(|member| safety.is_lagging(member.id.node));
            if asked.is_empty() || Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + LAG_MAX) {
                return (safety, descriptions);
            }
            sleep(LAG_CHECK_INTERVAL).await;
        }
    }

    /// Judges whether the cluster keeps working if `node` stops. Fails only if `node` is not a member. Without a
    /// leader, the answer is no, except for a serving member, which is judged by the last reports.
    pub(crate) async fn can_stop(&self, node: NodeId) -> Result<CanStop, ChangeError> {
        if self.main.shard.member_roles().role(node) == NodeRole::Serving {
            let risks = stop_risks(&Safety::recorded(&self.main.shard), node);
            return Ok(CanStop { can_stop: risks.is_empty(), risks, blocked_topics: 0 });
        }

        let mut blocked_topics = 0;
        let risks = match self.current_survey().await {
            Ok((_, descriptions)) if !descriptions.contains_key(&node) => {
                return Err(ChangeError::Refused(Refusal::NotMember { node }));
            }
            Ok((safety, _)) => {
                blocked_topics = self.blocked_topics(&safety, node);
                stop_risks(&safety, node)
            }
            Err(error) => vec![StopRisk { shard: 0, reason: format!("shard 0 cannot confirm its state: {error}") }],
        };
        Ok(CanStop { can_stop: risks.is_empty(), risks, blocked_topics })
    }

    /// Fails if a shard would have no majority after the removal of `node`. A removal that has begun is not judged again.
    pub(crate) async fn require_safe_removal(&self, node: NodeId) -> Result<(), ChangeError> {
        let has_begun = self.main.shard.shard_map().borrow().draining.contains(&node);
        if has_begun {
            return Ok(());
        }

        let (safety, _) = self.current_survey().await?;
        match safety.removal_risks(node).first() {
            None => Ok(()),
            // The cause can be an election, so the caller tries again for some time.
            Some(Risk { reason, .. }) => Err(ChangeError::Retry(format!(
                "node {node} cannot be removed now, because {reason}; start the missing members or remove them first, \
                 and recover or abandon a data shard that has lost its majority"
            ))),
        }
    }

    /// Fails if a majority of the replicas of `shard` runs, whether or not it has a leader at the moment.
    pub(crate) async fn require_lost(&self, shard: ShardId) -> Result<(), ChangeError> {
        let (safety, descriptions) = self.current_survey().await?;
        let mut replicas = descriptions.values().flatten().flat_map(|described| &described.replicas);
        // A shard whose log contradicts shard 0 takes no writes, so it counts as lost even if a majority runs.
        let is_unusable = replicas.any(|replica| replica.shard == shard.0 && replica.contradicts_main_shard);

        match safety.running_majority(shard).filter(|_| !is_unusable) {
            None => Ok(()),
            Some(nodes) => Err(ChangeError::Refused(Refusal::NotLost { shard, nodes })),
        }
    }

    fn blocked_topics(&self, safety: &Safety, node: NodeId) -> u32 {
        let main = &self.main.shard;
        let shard_of = |id: PartitionId| main.placement(id).map_or(main.id(), |placement| placement.shard);
        let catalog = main.catalog();
        let blocked = catalog.topics().filter(|topic| {
            let wanted = topic.settings.min_insync_replicas;
            wanted >= REPLICAS && topic.partition_ids().any(|id| safety.falls_below(shard_of(id), node, wanted))
        });
        blocked.count() as u32
    }

    async fn current_survey(&self) -> Result<(Safety, Descriptions), ChangeError> {
        self.main.shard.catch_up().await?;
        Ok(self.survey(&self.main.shard.members()).await)
    }
}

pub(crate) fn stop_risks(safety: &Safety, node: NodeId) -> Vec<StopRisk> {
    safety.stop_risks(node).into_iter().map(|Risk { shard, reason }| StopRisk { shard: shard.0, reason }).collect()
}

pub(crate) fn answer_of(described: &Result<Description, String>, shard: ShardId) -> ReplicaAnswer {
    match described {
        Err(cause) => ReplicaAnswer::Absent(cause.clone()),
        Ok(member) if shard == ShardId(0) => {
            ReplicaAnswer::Running { applied: Some(Lsn(member.applied_lsn)), problem: member.problem.clone() }
        }
        Ok(member) => replica_answer(member.replicas.iter().find(|replica| replica.shard == shard.0)),
    }
}

fn replica_answer(replica: Option<&ReplicaDescription>) -> ReplicaAnswer {
    match replica.filter(|replica| replica.applied_lsn != Some(0)) {
        None => ReplicaAnswer::Absent("it has no data of this shard".to_owned()),
        Some(replica) => {
            ReplicaAnswer::Running { applied: replica.applied_lsn.map(Lsn), problem: replica.problem.clone() }
        }
    }
}
