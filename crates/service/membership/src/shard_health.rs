//! Records in shard 0 which data shards are down, so that new partitions are assigned to the others.
//!
//! Apply makes that assignment, and can use only what is in the log. A data shard without a leader cannot report its
//! own failure. So the leader of shard 0 watches the reports of the members, and proposes the list whenever it changes.
//!
//! Shard 0 is the main log of the cluster. A *data shard* is a further Raft group, with the records of some partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use daybook_command::{MemberStatus, Role, SetDownShards};
use daybook_handle::{MemberReport, ShardHandle, ShardInfo, ShardMap};
use daybook_types::{NodeId, ShardId};
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A shard whose members run is down when it has had no leader for this long. An election takes less time.
const LEADERLESS_TIME_MAX: Duration = Duration::from_secs(10);

type Reports = BTreeMap<NodeId, MemberReport>;

/// Runs on the leader of shard 0, until that shard stops.
pub(crate) async fn record_health(main: ShardHandle) {
    let mut watch = main.shard_map();
    let mut leaderless_since = BTreeMap::new();

    while watch.wait_for(|map| !map.shards.is_empty()).await.is_ok() {
        let map = watch.borrow().clone();
        if let Some(down) = down_shards(&map, &main.members(), &main.member_reports(), &mut leaderless_since)
            && down != map.down
        {
            let ids: Vec<_> = down.iter().map(|shard| shard.0).collect();
            match main.propose(SetDownShards { shards: down.into_iter().collect() }).await {
                Ok(()) => tracing::info!(shards = ?ids, "recorded which data shards are down"),
                Err(error) => tracing::debug!(%error, "cannot record which data shards are down"),
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// `None` if the leader has not heard from a majority of its own voters, because its view is then incomplete.
fn down_shards(
    map: &ShardMap,
    members: &[MemberStatus],
    reports: &Reports,
    leaderless_since: &mut BTreeMap<ShardId, Instant>,
) -> Option<BTreeSet<ShardId>> {
    let runs = |node: &NodeId| {
        let is_in_sync = members.iter().any(|member| member.id.node == *node && member.in_sync);
        is_in_sync && reports.get(node).is_none_or(|report| !report.is_disconnected)
    };
    let has_majority = |voters: &[NodeId]| 2 * voters.iter().filter(|node| runs(node)).count() > voters.len();

    let main_voters = members.iter().filter(|member| member.role == Role::Voter).map(|member| member.id.node);
    if !has_majority(&Vec::from_iter(main_voters)) {
        return None;
    }

    let mut down = BTreeSet::new();
    for (id, info) in map.active() {
        let voters = voters(info);
        let knows_leader = |node: &NodeId| {
            let report = reports.get(node);
            report.is_none_or(|report| report.replicas.get(&id).is_some_and(|replica| replica.has_leader))
        };

        let since = leaderless_since.entry(id).or_insert_with(Instant::now);
        let has_leader = voters.iter().any(|node| runs(node) && knows_leader(node));
        if has_leader {
            *since = Instant::now();
        }

        let stays_down = !has_leader && map.down.contains(&id);
        if !has_majority(&voters) || stays_down || since.elapsed() >= LEADERLESS_TIME_MAX {
            down.insert(id);
        }
    }
    Some(down)
}

/// The members whose majority the shard needs. These are the voters that its leader has last reported. A new shard is
/// not *formed* until it has all its planned (`wanted`) replicas for the first time, and until then those count.
fn voters(info: &ShardInfo) -> Vec<NodeId> {
    match info.report.as_ref().filter(|_| info.is_formed) {
        Some(report) => report.voters.clone(),
        None => info.wanted.iter().map(|replica| replica.node).collect(),
    }
}
