//! Directed runs for founding, moving and replacing replicas, while clients write.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{PlanShard, Role};
use daybook_membership::{Change, ChangeError, is_moving};
use daybook_types::{NodeId, ShardId};

use super::{NEVER, Sharded, destroy};
use crate::cluster::run::{check_once, pick, seeds, simulate, sleep_ms};
use crate::cluster::scenarios::write_for_a_moment;
use crate::cluster::workload::Workload;
use crate::cluster::world::{Crash, Link, Settings};

const SHARD: ShardId = ShardId(1);
/// With one shard and four members: its leader, one of its followers, and the member without a replica.
const SOURCE: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);
const TARGET: NodeId = NodeId(4);

/// How far a move has come.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Planned,
    Learner,
    Copying,
    JointChange,
    Voter,
    HandedOver,
    Completed,
}

impl Phase {
    const ALL: [Self; 7] = [
        Self::Planned,
        Self::Learner,
        Self::Copying,
        Self::JointChange,
        Self::Voter,
        Self::HandedOver,
        Self::Completed,
    ];

    fn is_reached(self, cluster: &Sharded) -> Option<bool> {
        let group = cluster.group(SHARD);
        let status = group.leader()?.up().shard.status().borrow().clone();
        let role = status.members.iter().find(|member| member.id.node == TARGET).map(|member| member.role);

        Some(match self {
            Self::Planned => is_moving(&cluster.info(SHARD)),
            Self::Learner => role.is_some(),
            Self::Copying => group.machine(TARGET)?.state.lock().is_pulling,
            Self::JointChange => status.changing_members,
            Self::Voter => role == Some(Role::Voter) && !status.changing_members,
            Self::HandedOver => status.member.node != SOURCE,
            Self::Completed => role.is_some() && !is_moving(&cluster.info(SHARD)),
        })
    }

    async fn wait(self, cluster: &Sharded) {
        let reached = async {
            while self.is_reached(cluster) != Some(true) {
                sleep_ms(2).await;
            }
        };
        cluster.main.expect(&format!("the move reaches {self:?}"), reached).await;
    }
}

async fn under_load(members: usize, shards: u32, replace_after: Duration) -> (Arc<Sharded>, Arc<Workload>) {
    let cluster = Sharded::start(Settings { voters: members, ..Settings::default() }, shards, replace_after).await;
    let workload = Workload::start(&cluster.main, 2000).await;
    write_for_a_moment(&workload).await;
    (cluster, workload)
}

async fn plan(cluster: &Sharded, nodes: [u32; 3]) {
    let plan = PlanShard { shard: SHARD, generation: cluster.info(SHARD).generation, nodes: nodes.map(NodeId).into() };
    cluster.handle().propose(plan).await.unwrap().unwrap();
}

fn holders(cluster: &Sharded, shard: ShardId) -> Vec<u32> {
    let mut nodes: Vec<_> = cluster.group(shard).nodes().iter().map(|node| node.0).collect();
    nodes.sort();
    nodes
}

#[test]
fn a_move_survives_a_crash_in_each_phase() {
    let run = async |phase: Phase, victim| {
        let (cluster, workload) = under_load(4, 1, NEVER).await;
        cluster.change(|| Change::Lead(FOLLOWER)).await.unwrap();
        cluster.change(|| Change::Remove(SOURCE)).await.unwrap();
        phase.wait(&cluster).await;

        cluster.crash(victim, pick(&[Crash::Kill, Crash::PowerCut]));
        write_for_a_moment(&workload).await;
        cluster.finish(&workload).await;
        assert_eq!(holders(&cluster, SHARD), [2, 3, 4]);
        assert!(cluster.handle().member_infos().is_removed(SOURCE));
    };

    for (phase, victim) in Phase::ALL.into_iter().flat_map(|phase| [SOURCE, FOLLOWER, TARGET].map(|node| (phase, node)))
    {
        for seed in seeds(1) {
            let report = simulate(seed, run(phase, victim));
            assert!(report.violation.is_none(), "{report}{phase:?}, node {victim}");
        }
    }
}

#[test]
fn a_move_is_reversed_in_each_phase() {
    check_once(async || {
        let (cluster, workload) = under_load(4, 1, NEVER).await;
        for phase in Phase::ALL {
            plan(&cluster, [4, 2, 3]).await;
            phase.wait(&cluster).await;
            plan(&cluster, [1, 2, 3]).await;

            cluster.balanced().await;
            assert_eq!(holders(&cluster, SHARD), [1, 2, 3]);
        }
        cluster.finish(&workload).await;
    });
}

#[test]
fn a_replica_that_moved_away_and_back_while_its_member_was_down_starts_empty() {
    check_once(async || {
        let (cluster, workload) = under_load(4, 1, NEVER).await;
        let before = cluster.group(SHARD).machine(FOLLOWER).unwrap().id;
        cluster.crash(FOLLOWER, Crash::Kill);
        plan(&cluster, [1, 4, 3]).await;
        Phase::Completed.wait(&cluster).await;

        plan(&cluster, [1, 2, 3]).await;
        cluster.finish(&workload).await;
        assert_ne!(cluster.group(SHARD).machine(FOLLOWER).unwrap().id, before);
    });
}

#[test]
fn a_planned_handover_leaves_no_write_unanswered() {
    check_once(async || {
        let cluster = Sharded::start(Settings { voters: 4, ..Settings::default() }, 1, NEVER).await;
        plan(&cluster, [4, 2, 3]).await;
        Phase::Copying.wait(&cluster).await;
        let workload = Workload::start(&cluster.main, 5).await;
        Phase::Completed.wait(&cluster).await;

        cluster.finish(&workload).await;
        assert_eq!(workload.unknown_records(), 0);
    });
}

#[test]
fn a_cluster_grows_from_one_member_to_six_and_shrinks_to_another_one() {
    check_once(async || {
        let (cluster, workload) = under_load(1, 2, NEVER).await;
        for _ in 2..=6 {
            cluster.join().await;
        }
        cluster.balanced().await;
        assert!(cluster.main.nodes().iter().all(|node| cluster.machines_of(*node).len() == 2), "{:?}", cluster.map());

        for node in (1..=5).map(NodeId) {
            cluster.change(|| Change::Remove(node)).await.unwrap();
        }
        assert!(matches!(cluster.change(|| Change::Remove(NodeId(6))).await, Err(ChangeError::Refused(_))));
        assert!(matches!(cluster.change(|| Change::Shards(1)).await, Err(ChangeError::Refused(_))));

        cluster.balanced().await;
        cluster.finish(&workload).await;
        assert_eq!(cluster.main.nodes(), [NodeId(6)]);
    });
}

#[test]
fn a_lost_member_is_replaced_and_then_removed() {
    check_once(async || {
        let (cluster, workload) = under_load(4, 2, Duration::from_secs(3)).await;
        cluster.crash(SOURCE, Crash::PowerCut);
        cluster.balanced().await;

        assert!(cluster.handle().member_infos().is_removed(SOURCE));
        assert_eq!([1, 2].map(|shard| holders(&cluster, ShardId(shard))), [[2, 3, 4]; 2]);
        cluster.finish(&workload).await;
    });
}

#[test]
fn a_replica_that_has_lost_its_files_returns_with_a_new_incarnation() {
    for node in [SOURCE, FOLLOWER] {
        check_once(async || {
            let (cluster, workload) = under_load(3, 1, NEVER).await;
            let group = cluster.group(SHARD);
            let lost = group.machine(node).unwrap();
            destroy(&group, &lost);

            cluster.finish(&workload).await;
            assert_ne!(group.machine(node).unwrap().id, lost.id);
        });
    }
}

#[test]
fn a_shard_whose_founder_is_cut_off_is_founded_again() {
    check_once(async || {
        let cluster = Sharded::start(Settings::default(), 0, NEVER).await;
        cluster.change(|| Change::Shards(1)).await.unwrap();
        while cluster.data_groups().is_empty() {
            sleep_ms(1).await;
        }
        cluster.group(SHARD).network.set_both_ways(&[SOURCE], &cluster.main.nodes(), Link::Cut);

        let workload = Workload::start(&cluster.main, 8000).await;
        cluster.balanced().await;
        write_for_a_moment(&workload).await;
        cluster.finish(&workload).await;
        assert_eq!(cluster.data_groups().iter().map(|group| group.machines().len()).collect::<Vec<_>>(), [0, 3]);
    });
}
