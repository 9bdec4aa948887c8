//! Kinds of faults that comparable systems have released, each named after its report. `docs/contributing/simulation.md` lists them.

use std::collections::BTreeSet;

use daybook_command::{AllocateProducerId, CommitOffsets, OffsetToCommit, RemoveMember};
use daybook_types::{GroupId, NodeId, Offset};
use daybook_wal::SyncPolicy;

use crate::cluster::operator::Cluster;
use crate::cluster::run::{check, random, sleep_ms, within};
use crate::cluster::scenarios::{under_load, write_for_a_moment};
use crate::cluster::workload::{Topic, Workload};
use crate::cluster::world::{Crash, Link, Settings};

/// Longer than several election timeouts.
const ELECTIONS_MS: u64 = 8000;

#[test]
fn nats_7567_one_power_cut_does_not_split_the_log() {
    check(async || {
        let cluster = Cluster::start(Settings { sync: SyncPolicy::Os, ..Settings::default() }).await;
        let workload = Workload::start(&cluster, 2000).await;
        let [leader, forgetful, stale] = cluster.roles().await;
        cluster.isolate(&stale, Link::Cut);
        cluster.progress().await;
        forgetful.crash(Crash::PowerCut).await;
        cluster.network.heal();
        cluster.isolate(&leader, Link::Cut);
        sleep_ms(10).await;
        forgetful.start(&cluster);
        sleep_ms(ELECTIONS_MS).await;
        assert!(cluster.leader().is_none(), "a member leads that may lack acknowledged writes");
        workload.finish().await;
    });
}

#[test]
fn nats_7545_a_change_of_members_with_a_partition_and_kills_loses_nothing() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [leader, second, third] = cluster.roles().await;
        let voters = vec![leader.clone(), cluster.add_machine(), cluster.add_machine()];
        let nodes: Vec<_> = voters.iter().map(|voter| voter.id.node).collect();
        for learner in &voters[1..] {
            leader.up().control.add_learner(learner.member()).await.unwrap();
        }
        // One side has all new voters, and the other a majority of the old ones.
        cluster.network.set_both_ways(&nodes, &[second.id.node, third.id.node], Link::Cut);
        assert!(leader.up().control.set_voters(voters.iter().map(|voter| voter.id).collect()).await.is_err());
        for machine in [&leader, &second] {
            machine.crash(Crash::Kill).await;
            machine.start(&cluster);
        }
        cluster.progress().await;
        assert!(!nodes.contains(&cluster.leader().unwrap().id.node));
        cluster.network.heal();
        cluster.expect("the change is completed", cluster.change_voters(voters)).await;
        workload.finish().await;
    });
}

#[test]
fn iggy_3824_a_new_leader_keeps_entries_that_it_did_not_know_to_be_committed() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [leader, current, stale] = cluster.roles().await;
        stale.crash(Crash::Kill).await;
        let first = leader.up().shard.submit(AllocateProducerId).await.unwrap().await.unwrap();
        assert!(current.up().shard.applied() < first.lsn);
        tokio::join!(leader.crash(Crash::PowerCut), current.crash(Crash::PowerCut));
        current.start(&cluster);
        stale.start(&cluster);
        let [next] = cluster.roles().await;
        assert!(next.up().shard.propose(AllocateProducerId).await.unwrap().id > first.answer.id);
    });
}

#[test]
fn databend_16175_a_stale_candidate_is_not_elected() {
    check(async || {
        let (cluster, workload) = under_load(Settings { log_keep_bytes: 0, ..Settings::default() }).await;
        let [leader, current, stale] = cluster.roles().await;
        cluster.isolate(&stale, Link::Cut);
        cluster.progress().await;
        // After this restart, the newer entries of the voter are only in its checkpoint.
        current.stop().await;
        leader.crash(Crash::Kill).await;
        cluster.network.heal();
        sleep_ms(ELECTIONS_MS).await;
        current.start(&cluster);
        let [next] = cluster.roles().await;
        assert_eq!(next.id, current.id);
        workload.finish().await;
    });
}

#[test]
fn openraft_1795_a_failed_read_of_the_log_does_not_damage_a_follower() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [first, second, lagging] = cluster.roles().await;
        lagging.crash(Crash::Kill).await;
        write_for_a_moment(&workload).await;
        // After a restart, the missing entries are only on disk.
        for machine in [&second, &first] {
            machine.stop().await;
            machine.start(&cluster);
        }
        cluster.progress().await;
        let [leader] = cluster.roles().await;
        let process = leader.up().process;
        leader.state.lock().may_fail = true;
        process.faults.lock().failing_reads = 1;
        lagging.start(&cluster);
        cluster.until("the read fails", || process.faults.lock().failing_reads == 0).await;
        cluster.progress().await;
        workload.finish().await;
    });
}

#[test]
fn openraft_1828_a_follower_catches_up_with_a_purged_and_idle_log() {
    check(async || {
        let (cluster, workload) = under_load(Settings { log_keep_bytes: 0, ..Settings::default() }).await;
        let [leader, lagging] = cluster.roles().await;
        lagging.crash(Crash::Kill).await;
        workload.stop().await;
        cluster.progress().await;
        leader.up().control.checkpoint().await.unwrap();
        sleep_ms(ELECTIONS_MS).await;
        lagging.start(&cluster);
        cluster.converge().await;
        assert!(lagging.state.lock().snapshots > 0);
        workload.finish().await;
    });
}

#[test]
fn openraft_1761_writes_continue_when_the_quorum_needs_a_snapshot() {
    check(async || {
        let (cluster, workload) = under_load(Settings { log_keep_bytes: 0, ..Settings::default() }).await;
        let [leader, current, lagging] = cluster.roles().await;
        cluster.isolate(&lagging, Link::Cut);
        cluster.progress().await;
        leader.up().control.checkpoint().await.unwrap();
        sleep_ms(ELECTIONS_MS).await;
        current.crash(Crash::Kill).await;
        cluster.network.heal();
        cluster.progress().await;
        assert!(lagging.state.lock().snapshots > 0);
        workload.finish().await;
    });
}

#[test]
fn redpanda_30815_pre_votes_of_lagging_members_do_not_prevent_an_election() {
    check(async || {
        let cluster = Cluster::start(Settings { voters: 5, ..Settings::default() }).await;
        let [leader, second, current, lagging, also_lagging] = cluster.roles().await;
        cluster.isolate(&lagging, Link::Cut);
        cluster.isolate(&also_lagging, Link::Cut);
        leader.up().control.transfer_leadership(Some(second.id)).await.unwrap();
        cluster.progress().await;
        sleep_ms(ELECTIONS_MS).await;
        tokio::join!(leader.crash(Crash::PowerCut), second.crash(Crash::PowerCut));
        let term = cluster.term();
        cluster.network.heal();
        cluster.progress().await;
        assert_eq!((cluster.leader().unwrap().id, cluster.term().0), (current.id, term.0 + 1));
    });
}

#[test]
fn hashicorp_raft_503_a_leader_whose_disk_hangs_is_replaced() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [leader] = cluster.roles().await;
        leader.delay_syncs(u64::MAX);
        cluster.until("another member leads", || cluster.leader().is_some_and(|next| next.id != leader.id)).await;
        cluster.progress().await;
        workload.finish().await;
    });
}

#[test]
fn redpanda_2606_leadership_is_transferred_under_load() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let workload = Workload::start(&cluster, 2).await;
        for _ in 0..3 {
            sleep_ms(30).await;
            let [leader, next] = cluster.roles().await;
            next.delay_syncs(20);
            within(500, leader.up().control.transfer_leadership(Some(next.id))).await.unwrap().unwrap();
            cluster.until("the chosen member leads", || next.up().shard.leads().is_some()).await;
        }
        workload.finish().await;
    });
}

#[test]
fn tikv_9239_a_read_after_a_transfer_is_not_stale() {
    check(async || {
        let cluster = Cluster::start(Settings { voters: 5, ..Settings::default() }).await;
        let [old, follower, new, fourth, fifth] = cluster.roles().await;
        sleep_ms(300).await;
        let control = old.up().control;
        let to = new.id;
        tokio::spawn(async move { control.transfer_leadership(Some(to)).await });
        // By then the successor has answered a heartbeat, which is all that the transfer waits for.
        sleep_ms(4).await;
        // The old leader and one follower do not learn that the transfer has succeeded.
        let majority = [new.id.node, fourth.id.node, fifth.id.node];
        cluster.network.set(&majority, &[old.id.node, follower.id.node], Link::Stalled);
        cluster.until("the chosen member leads", || new.up().shard.leads().is_some()).await;
        let written = new.up().shard.submit(AllocateProducerId).await.unwrap().await.unwrap().lsn;
        let reads = [old, follower].map(|machine| {
            let shard = machine.up().shard;
            tokio::spawn(async move {
                shard.read_barrier().await.unwrap();
                assert!(shard.applied() >= written, "the read is stale");
            })
        });
        sleep_ms(200).await;
        cluster.network.heal();
        for read in reads {
            read.await.unwrap();
        }
    });
}

#[test]
fn etcd_13967_state_and_applied_lsn_agree_after_a_crash_at_each_step_of_a_checkpoint() {
    check(async || {
        let (cluster, workload) = under_load(Settings { checkpoint_wal_bytes: 1 << 20, ..Settings::default() }).await;
        workload.stop().await;
        let [_, follower] = cluster.roles().await;
        for steps in 0.. {
            cluster.converge().await;
            let running = follower.up();
            running.process.faults.lock().crash_after = Some((steps, Crash::PowerCut));
            let completed = running.process.unless_crashed(running.control.checkpoint()).await;
            follower.crash(Crash::PowerCut).await;
            follower.start(&cluster);
            if completed.is_some() {
                assert!(steps > 5, "the checkpoint had only {steps} steps");
                break;
            }
        }
        workload.finish().await;
    });
}

#[test]
fn databend_19794_a_replay_and_a_checkpoint_give_the_same_state() {
    check(async || {
        let cluster = Cluster::start(Settings { checkpoint_wal_bytes: 1 << 20, ..Settings::default() }).await;
        let workload = Workload::start(&cluster, 2000).await;
        let [_, replaying, restoring] = cluster.roles().await;
        write_for_a_moment(&workload).await;
        restoring.stop().await;
        replaying.crash(Crash::Kill).await;
        workload.finish().await;
    });
}

#[test]
fn redpanda_12001_a_member_stops_at_an_entry_that_it_cannot_apply() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [_, outdated] = cluster.roles().await;
        outdated.state.lock().may_fail = true;
        outdated.up().state.local.lock().is_outdated = true;
        cluster.until("the member reports a failure", || outdated.state.lock().failure.is_some()).await;
        let failure = outdated.state.lock().failure.clone().unwrap();
        let applied = outdated.up().shard.applied();
        assert!(failure.contains("upgrade Daybook"), "{failure}");
        outdated.up().state.local.lock().is_outdated = false;
        cluster.progress().await;
        sleep_ms(500).await;
        assert_eq!(outdated.up().shard.applied(), applied);
        workload.finish().await;
    });
}

#[test]
fn redpanda_12001_a_member_stops_at_an_unknown_command() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [leader, outdated] = cluster.roles().await;
        outdated.state.lock().may_fail = true;
        // This member receives the following command with a tag that does not exist.
        cluster.network.replace(outdated.id.node, &[46, 0, 0, 0, 4, 0, 0, 0, 99], 250);
        let unknown = leader.up().shard.submit(RemoveMember { node: NodeId(99) }).await.unwrap().await.unwrap();
        cluster.until("the member reports a failure", || outdated.state.lock().failure.is_some()).await;
        let failure = outdated.state.lock().failure.clone().unwrap();
        assert!(failure.contains("unknown tag 250") && failure.contains("upgrade"), "{failure}");
        cluster.progress().await;
        sleep_ms(500).await;
        assert!(outdated.up().shard.applied() < unknown.lsn);
        workload.finish().await;
    });
}

#[test]
fn redpanda_31659_no_producer_id_is_given_twice() {
    check(async || {
        let cluster = Cluster::start(Settings { log_keep_bytes: 0, ..Settings::default() }).await;
        let mut given = BTreeSet::new();
        for _ in 0..4 {
            let [leader, follower] = cluster.roles().await;
            for machine in [&leader, &follower] {
                assert!(given.insert(machine.up().shard.propose(AllocateProducerId).await.unwrap().id));
                machine.up().control.checkpoint().await.unwrap();
            }
            let pending = follower.up().shard.submit(AllocateProducerId).await.unwrap();
            leader.crash_after(random(0..8), Crash::PowerCut).await;
            if let Ok(applied) = pending.await {
                assert!(given.insert(applied.answer.id));
            }
            leader.start(&cluster);
            cluster.converge().await;
        }
    });
}

#[test]
fn redpanda_5435_and_3732_a_new_leader_has_all_records_and_group_offsets_at_once() {
    check(async || {
        let (cluster, workload) = under_load(Settings::default()).await;
        let [leader, second, third] = cluster.roles().await;
        let group = GroupId::new("readers");
        let partition = Topic::Records.partition(0);
        let offset = leader.up().shard.partition(partition).unwrap().end_offset;
        assert!(offset > Offset(0));
        let offsets = vec![OffsetToCommit { partition, offset, leader_epoch: -1, metadata: String::new() }];
        let commit = CommitOffsets { group: group.clone(), protocol_type: "consumer".to_owned(), offsets };
        leader.up().shard.propose(commit).await.unwrap();
        // The others restart from older checkpoints, and commit their first entry slowly.
        tokio::join!(leader.crash(Crash::Kill), second.crash(Crash::Kill), third.crash(Crash::Kill));
        for machine in [second, third] {
            machine.delay_syncs(200);
            machine.start(&cluster);
        }
        let [next] = cluster.roles().await;
        assert!(next.up().shard.partition(partition).unwrap().end_offset >= offset);
        assert_eq!(next.up().shard.group_offsets(&group).unwrap().offsets[&partition].offset, offset);
        workload.finish().await;
    });
}

#[test]
fn kafka_20859_a_removed_voter_does_not_return_by_itself() {
    check(async || {
        let cluster = Cluster::start(Settings::default()).await;
        let [leader, removed] = cluster.roles().await;
        removed.crash(Crash::Kill).await;
        cluster.replace(&removed, cluster.add_machine()).await;
        let term = cluster.term();
        removed.start(&cluster);
        sleep_ms(ELECTIONS_MS).await;
        assert!(removed.up().shard.propose(AllocateProducerId).await.is_err());
        assert!(leader.up().shard.members().iter().all(|member| member.id != removed.id));
        assert_eq!(cluster.term(), term);
    });
}
