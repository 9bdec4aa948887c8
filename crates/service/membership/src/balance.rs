//! The service that decides which members hold the replicas of each data shard, and the operator's commands that create
//! and abandon data shards.
//!
//! It runs on the leader of shard 0. Four times a second, it collects the state of the members, asks
//! `shard_placement.rs` for the next moves, and writes them to the log as *plans*. It copies nothing itself: the leader
//! of each data shard carries out its plan (`replicas.rs`).
//!
//! Shard 0 is the main log, which all members have. A *data shard* is a further Raft group on three members, with the
//! records of some partitions. Its `generation` counts its plans. It is *forming* until its first plan is completed,
//! and has no data until then, so it can be *founded* again on other members. A *draining* member is being removed.
//!
//! A `Layout` (in `shard_placement.rs`) is the planner's copy of the members (`hosts`) and the data shards. It is built
//! from the `ShardInfo` that shard 0 stores for each shard: the `wanted` replicas of its plan, and the last `report` of
//! its leader. A `MemberReport` has the disk usage that a member has reported.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_catalog::DATA_SHARDS_MAX;
use daybook_command::{AbandonShard, LostOffsets, MemberStatus, PlanShard, Role, ShardRefusal};
use daybook_handle::{MemberReport, Service, ShardHandle, ShardInfo, StopSignal};
use daybook_types::{NodeId, NodeRole, ShardId, TimestampMs};
use tokio::time::{Instant, sleep};

use crate::change::ChangeError::{self, Refused, Retry};
use crate::change::Refusal;
use crate::jobs::supervise;
use crate::replicas::{is_moving, replicas};
use crate::shard_health::record_health;
use crate::shard_placement::{Host, Layout, Phase, PlacedShard};

const PLAN_INTERVAL: Duration = Duration::from_millis(250);
/// A shard that has not formed in this time is founded again.
const FORMING_TIME_MAX: Duration = Duration::from_secs(30);

/// The service that decides which members hold the replicas of data shards. It runs on the leader of shard 0.
pub struct BalanceService {
    /// The replicas of a member that is silent for this long are replaced, and so is a replica that is behind for this long.
    pub replace_after: Duration,
    /// A move or a removal that makes no progress for this long is stopped.
    pub job_timeout: Duration,
}

/// Since when each shard, in one generation, has been forming or has had a certain failed replica.
type Troubles = BTreeMap<(ShardId, u64, Option<NodeId>), Instant>;

impl Service for BalanceService {
    const NAME: &'static str = "balance";
    type Api = ();

    fn start(&self, main: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        let planning = balance(main.clone(), self.replace_after, self.job_timeout);
        let both = async move {
            // Without `biased`, the order would be random, and a simulation could not be repeated.
            tokio::select! {
                biased;
                () = record_health(main) => {}
                () = planning => {}
            }
        };
        ((), stop.cancel(both))
    }
}

/// Gives up the records of a shard that is permanently lost, and returns their offsets. Its partitions continue on a new
/// shard, or on an existing one if none can be created. Any member can call this.
pub async fn abandon_shard(main: &ShardHandle, shard: ShardId) -> Result<LostOffsets, ChangeError> {
    main.catch_up().await?;
    let mut layout = observe(main, Duration::MAX);
    let at = layout.shards.iter().position(|known| known.id == shard).ok_or(Refused(Refusal::NotShard { shard }))?;
    layout.shards.remove(at);

    let successor = match unused_ids(main).next().and_then(|id| layout.create(id)) {
        Some(plan) => propose(main, vec![plan.clone()]).await.map(|()| plan.shard)?,
        None => layout.changeable().next().ok_or_else(too_few_members)?.id,
    };

    let lost = main.propose(AbandonShard { shard, successor }).await?.map_err(refused)?;
    for (partition, offsets) in &lost {
        tracing::warn!(shard = shard.0, %partition, from = offsets.start.0, to = offsets.end.0, "abandoned records");
    }
    Ok(lost)
}

/// Raises the number of data shards to `count`.
pub(crate) async fn create_shards(main: &ShardHandle, count: u32) -> Result<(), ChangeError> {
    let mut layout = observe(main, Duration::MAX);
    let existing = layout.shards.len();
    let ids = Vec::from_iter(unused_ids(main));
    let added = (count as usize).checked_sub(existing).and_then(|added| ids.get(..added));
    let added = added.ok_or(Refused(Refusal::ShardCount { count, min: existing, max: existing + ids.len() }))?;

    let plans: Option<Vec<_>> = added.iter().map(|id| layout.create(*id)).collect();
    propose(main, plans.ok_or_else(too_few_members)?).await
}

/// Refuses to start the removal of a member whose replicas do not fit on the others.
pub(crate) fn check_room(main: &ShardHandle, node: NodeId) -> Result<(), ChangeError> {
    observe(main, Duration::MAX).check_removal(node)
}

/// Says for each member that should get a replica now why it does not. Any member can call this.
pub fn placement_problems(main: &ShardHandle) -> Vec<String> {
    let layout = observe(main, Duration::MAX);
    layout.hosts.keys().filter_map(|node| layout.why_no_replica(*node)).collect()
}

/// The space that a new replica of a shard needs. `None` if no voter has reported on it.
pub(crate) fn shard_bytes(id: ShardId, info: &ShardInfo, reports: &BTreeMap<NodeId, MemberReport>) -> Option<u64> {
    let voters = info.report.iter().flat_map(|report| &report.voters);
    let replicas = voters.filter_map(|node| reports.get(node)?.replicas.get(&id));
    // A new replica receives neither the records that are only in a bucket, nor the log.
    replicas.map(|replica| replica.record_bytes.min(replica.disk_bytes)).max()
}

async fn balance(main: ShardHandle, replace_after: Duration, job_timeout: Duration) {
    let leads_since = Instant::now();
    let mut map = main.shard_map();
    let mut troubles = Troubles::new();
    while map.wait_for(|map| !map.shards.is_empty()).await.is_ok() {
        sleep(PLAN_INTERVAL).await;

        let mut layout = observe(&main, replace_after);
        troubles = mark_overdue(&mut layout, &troubles, replace_after);
        // A *switchover* moves the cluster to another region. While shards must move for it, no other plan is made.
        let plans = layout.switchover_plans(&main.member_roles()).unwrap_or_else(|| layout.next_plans());
        // `supervise` stops a move or a removal that has made no progress for `job_timeout`. It runs only if there is
        // no new plan, because a removal whose last move was stopped can still succeed if another move can start.
        let result = match plans.is_empty() {
            true => supervise(&main, job_timeout, leads_since.elapsed()).await,
            false => propose(&main, plans).await,
        };
        if let Err(error) = result {
            tracing::debug!(%error, "cannot plan a data shard yet");
        }
    }
}

/// Builds the planner's input. A member counts as lost after `replace_after` of silence, so with `Duration::MAX` none
/// does.
fn observe(main: &ShardHandle, replace_after: Duration) -> Layout {
    let map = main.shard_map().borrow().clone();
    let infos = main.member_infos();
    let reports = main.member_reports();
    let paused: Vec<_> = map.jobs.paused_moves(TimestampMs(main.clock().now_ms())).collect();
    // A single node has no reports. Everything then counts as fitting.
    let awaits_sizes = !reports.is_empty();

    let host = |member: &MemberStatus| {
        let node = member.id.node;
        let info = infos.get(member.id.node);
        // A *standby* is a member in another region without a vote. It is in a plan only after the primary region has
        // changed, or after a recovery, and must then leave it.
        let may_vote = infos.roles().role(node) == NodeRole::Voter;
        if !may_vote && !map.shards.values().flat_map(replicas).any(|replica| replica.node == node) {
            return None;
        }

        let report = reports.get(&node);
        let replicas = report.iter().flat_map(|report| &report.replicas);
        let host = Host {
            rack: info.and_then(|info| info.rack.clone()),
            is_voter: member.role == Role::Voter,
            works: member.in_sync && info.is_none_or(|info| info.listeners.is_some()),
            is_lost: !member.in_sync && member.silent_for >= Some(replace_after),
            is_draining: map.draining.contains(&node) || !may_vote,
            prefers_to_lead: infos.roles().prefers_to_lead(node),
            is_disk_full: report.is_some_and(|report| report.is_disk_full),
            free_bytes: report.and_then(|report| report.disk_free_bytes).or((!awaits_sizes).then_some(u64::MAX)),
            stored_bytes: replicas.map(|(id, replica)| (*id, replica.disk_bytes)).collect(),
            paused: paused.iter().filter(|paused| paused.targets.contains(&node)).map(|paused| paused.shard).collect(),
        };
        (!infos.is_removed(node)).then_some((node, host))
    };

    let bytes =
        |id, info: &ShardInfo| shard_bytes(id, info, &reports).or((!awaits_sizes || !info.is_formed).then_some(0));
    let shards = map.active().map(|(id, info)| placed(id, info, bytes(id, info)));
    Layout { hosts: main.members_with_health().iter().filter_map(host).collect(), shards: shards.collect() }
}

fn placed(id: ShardId, info: &ShardInfo, bytes: Option<u64>) -> PlacedShard {
    let (voters, in_sync) = info.report.clone().map(|report| (report.voters, report.in_sync)).unwrap_or_default();
    let phase = match (info.is_formed, is_moving(info)) {
        (false, _) => Phase::Forming,
        (true, true) => Phase::Moving,
        (true, false) => Phase::Settled,
    };

    let wanted = info.wanted.iter().map(|replica| replica.node).collect();
    PlacedShard { id, generation: info.generation, wanted, voters, in_sync, phase, is_overdue: false, bytes }
}

/// Marks the shards that have been forming, or have had the same failed replica, for too long. `before` is the result
/// of the previous call, by which this knows when each trouble began.
fn mark_overdue(layout: &mut Layout, before: &Troubles, replace_after: Duration) -> Troubles {
    let failed: Vec<_> = layout.shards.iter().map(|shard| layout.failed_replica(shard)).collect();
    let mut troubles = Troubles::new();

    for (shard, failed) in layout.shards.iter_mut().zip(failed) {
        let limit = match (shard.phase, failed) {
            (Phase::Forming, _) => FORMING_TIME_MAX,
            (_, Some(_)) => replace_after,
            (_, None) => continue,
        };
        let trouble = (shard.id, shard.generation, failed);
        let since = before.get(&trouble).copied().unwrap_or_else(Instant::now);
        shard.is_overdue = since.elapsed() >= limit;
        troubles.insert(trouble, since);
    }
    troubles
}

async fn propose(main: &ShardHandle, plans: Vec<PlanShard>) -> Result<(), ChangeError> {
    if plans.is_empty() {
        return Ok(());
    }

    for (answer, plan) in main.propose_all(plans.clone()).await?.into_iter().zip(plans) {
        answer.map_err(refused)?;
        let nodes: Vec<_> = plan.nodes.iter().map(|node| node.0).collect();
        tracing::info!(shard = plan.shard.0, ?nodes, "planned the replicas of a data shard");
    }
    Ok(())
}

/// The id of an abandoned shard is not used again.
fn unused_ids(main: &ShardHandle) -> impl Iterator<Item = ShardId> {
    let map = main.shard_map().borrow().clone();
    (1..=DATA_SHARDS_MAX).map(ShardId).filter(move |id| !map.shards.contains_key(id))
}

fn refused(refusal: ShardRefusal) -> ChangeError {
    match refusal {
        ShardRefusal::Stale => Retry(refusal.to_string()),
        _ => Refused(Refusal::Reported(refusal.to_string())),
    }
}

fn too_few_members() -> ChangeError {
    Retry("a new data shard needs three members that are in sync and have free space; start or add members".to_owned())
}
