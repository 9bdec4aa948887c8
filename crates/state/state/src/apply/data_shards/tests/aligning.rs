//! Every state of the main shard is combined with every state of a data shard, as a recovery can find them.

use daybook_record::{Marker, MarkerKind};

use super::*;
use crate::apply::MismatchKind;

/// Partition 0 of each topic is in the first shard. The transaction `a` aborts, and `b` commits.
const STEPS: [fn(&mut Cluster); 18] = [
    |cluster| cluster.main.apply(create(1, &[SPREAD])).unwrap(),
    |cluster| cluster.main.apply(create(2, &[SPREAD])).unwrap(),
    |cluster| _ = cluster.data[0].apply(plain(partition(1, 0))),
    |cluster| stage_in_transaction(cluster, "a"),
    |cluster| stage_in_transaction(cluster, "b"),
    |cluster| assert!(cluster.order(FIRST).iter().all(Result::is_ok)),
    |cluster| cluster.place(FIRST),
    |cluster| end(cluster, "a", false),
    |cluster| _ = cluster.data[0].apply(plain(partition(1, 0))),
    |cluster| _ = cluster.order(FIRST),
    |cluster| end(cluster, "b", true),
    |cluster| cluster.place(FIRST),
    |cluster| cluster.main.apply(DeleteTopic { id: topic(2) }).unwrap(),
    |cluster| cluster.main.apply(CreatePartitions { id: topic(1), total: 4 }).unwrap(),
    |cluster| _ = cluster.main.apply(TrimPartition { partition: partition(1, 0), to: Some(Offset(1)) }).unwrap(),
    |cluster| _ = cluster.main.apply(direct(plain(partition(1, 0)))),
    |cluster| cluster.place(FIRST),
    |cluster| _ = cluster.order(FIRST),
];

fn stage_in_transaction(cluster: &mut Cluster, name: &str) {
    cluster.main.apply(init(name)).unwrap();
    let TransactionalProducer { transactional_id, id, epoch } = cluster.main.producer(name);

    let transaction = Some(StagedTransaction { id: transactional_id, joins: true, seen: cluster.main.state.applied });
    let batch = two_records(builder().transactional(true).producer(id, epoch, 0), 0);
    cluster.data[0].apply(StageBatch { partition: partition(1, 0), transaction, batch });
}

fn end(cluster: &mut Cluster, name: &str, commits: bool) {
    cluster
        .main
        .apply(EndTransaction { producer: cluster.main.producer(name), commits, bumps_epoch: false, seen: None })
        .unwrap();
}

fn after(steps: usize) -> Cluster {
    let mut cluster = Cluster::new();
    STEPS[..steps].iter().for_each(|step| step(&mut cluster));
    cluster.data[0].restart();
    cluster
}

/// Returns the cluster, and the mismatches with their first and next offsets.
fn aligned(main_steps: usize, data_steps: usize, term: Option<Term>) -> (Cluster, Vec<(MismatchKind, i64, i64)>) {
    let mut cluster = Cluster { main: after(main_steps).main, data: after(data_steps).data };
    let found = cluster.main.state.align_replica(FIRST, &mut cluster.data[0].state, term).unwrap();

    for shard in [&mut cluster.main, &mut cluster.data[0]] {
        shard.apply_all(Vec::new()).unwrap();
        shard.restart();
    }
    (cluster, found.iter().map(|found| (found.kind, found.offsets.start.0, found.offsets.end.0)).collect())
}

#[test]
fn any_two_states_continue_together_and_those_of_one_moment_lose_nothing() {
    for (main_steps, data_steps) in (0..=STEPS.len()).flat_map(|main| (0..=STEPS.len()).map(move |data| (main, data))) {
        let (mut cluster, mismatches) = aligned(main_steps, data_steps, None);
        assert!(main_steps != data_steps || mismatches.is_empty(), "{main_steps}: {mismatches:?}");

        // These may exist already. A new producer aborts the transaction of the former one.
        let _ = cluster.main.apply(create(1, &[SPREAD]));
        let _ = cluster.main.apply(CreatePartitions { id: topic(1), total: 6 });
        let _ = ["a", "b"].map(|name| cluster.main.apply(init(name)));
        cluster.data[0].apply(plain(partition(1, 0)));
        assert!(matches!(cluster.order(FIRST)[..], [Ok(_)]));
        cluster.place(FIRST);

        let offsets = |state: &ShardState, shard| -> BTreeMap<_, _> {
            let own = state.partitions.iter().filter(|(id, _)| state.shard_of(**id) == shard);
            own.map(|(id, partition)| (*id, partition.log().look(|tail| (tail.start, tail.stable, tail.end)))).collect()
        };
        assert_eq!(
            offsets(&cluster.main.state, Some(FIRST)),
            offsets(&cluster.data[0].state, None),
            "{main_steps} {data_steps}"
        );
    }
}

#[test]
fn a_replica_that_is_behind_or_ahead_keeps_its_records_and_commits_only_what_was_committed() {
    let markers = |cluster: &Cluster| -> Vec<_> {
        let batches = cluster.data[0].files[&partition(1, 0)].iter().filter(|batch| batch.header.has_producer_id());
        batches.filter_map(|batch| Some(Marker::read(&batch.bytes).unwrap()?.kind)).collect()
    };

    let (behind, mismatches) = aligned(STEPS.len(), 7, None);
    assert_eq!(mismatches, [(MismatchKind::Lost, 6, 12)]);
    assert_eq!(markers(&behind), [MarkerKind::Abort, MarkerKind::Commit]);

    let (ahead, mismatches) = aligned(2, 7, None);
    assert_eq!(mismatches, [(MismatchKind::Kept, 0, 6)]);
    assert_eq!(markers(&ahead), [MarkerKind::Abort, MarkerKind::Abort]);
}

/// Recovers the first shard after `main_steps` from a replica after `data_steps`, and returns the lost offsets.
fn recovered(main_steps: usize, data_steps: usize, last_term: Term) -> (Cluster, Vec<(i64, i64)>) {
    let carry_out = |main: &TestShard, replica: &mut TestShard| {
        let derived = &main.state.derived;
        let plan = derived.recovery_plan(derived.shard_outline(FIRST), TimestampMs(100)).unwrap();
        plan.carry_out(&mut replica.state, last_term).unwrap()
    };
    let mut cluster = Cluster { main: after(main_steps).main, data: after(data_steps).data };
    let reported = carry_out(&cluster.main, &mut after(data_steps).data[0]);

    let former_order = cluster.next_order(FIRST, usize::MAX);
    let ordered = cluster.progress(FIRST).ordered;
    let recover =
        RecoverShard { shard: FIRST, replica: report(FIRST, 1).leader, term: last_term, ordered, damaged: vec![] };
    cluster.main.apply(recover.clone()).unwrap();
    cluster.main.restart();

    assert_eq!(cluster.main.apply(recover), Err(ShardRefusal::Stale));
    assert_eq!(cluster.main.apply(former_order), Err(ShardRefusal::Stale));
    assert_eq!(cluster.main.apply(report(FIRST, 2)), Err(ShardRefusal::Stale));

    assert_eq!(carry_out(&cluster.main, &mut cluster.data[0]), reported);
    cluster.data[0].apply_all(Vec::new()).unwrap();
    cluster.data[0].restart();
    (cluster, reported.iter().map(|(_, offsets)| (offsets.start.0, offsets.end.0)).collect())
}

#[test]
fn a_running_main_shard_continues_with_any_earlier_state_of_a_replica() {
    for (main_steps, data_steps) in (0..=STEPS.len()).flat_map(|main| (0..=main).map(move |data| (main, data))) {
        let (mut cluster, lost) = recovered(main_steps, data_steps, Term(1));
        assert!(main_steps != data_steps || lost.is_empty(), "{main_steps}: {lost:?}");

        let _ = cluster.main.apply(create(1, &[SPREAD]));
        let _ = ["a", "b"].map(|name| cluster.main.apply(init(name)));
        cluster.data[0].apply(plain(partition(1, 0)));
        assert!(matches!(cluster.order(FIRST)[..], [Ok(_)]));
        assert_eq!(cluster.main.state.derived.pending_recovery(FIRST), None);
        cluster.place(FIRST);

        let offsets = |state: &ShardState, shard| -> BTreeMap<_, _> {
            let own = state.partitions.iter().filter(|(id, _)| state.shard_of(**id) == shard);
            own.map(|(id, partition)| (*id, partition.log().look(|tail| (tail.start, tail.stable, tail.end)))).collect()
        };
        let expected = offsets(&cluster.main.state, Some(FIRST));
        assert_eq!(offsets(&cluster.data[0].state, None), expected, "{main_steps} {data_steps}");
    }
}

#[test]
fn a_recovery_keeps_the_records_in_pending_decisions_and_the_outcomes_of_transactions() {
    // The offsets 10 and 11 were written to the main shard, which still has them.
    let (cluster, lost) = recovered(STEPS.len() - 1, 7, Term(1));
    assert_eq!(lost, [(7, 9)]);
    assert_eq!(cluster.data[0].state.partitions[&partition(1, 0)].log().aborted(Offset(0)..Offset(12)).len(), 1);

    let (cluster, lost) = recovered(STEPS.len(), 7, Term(1));
    assert_eq!(lost, [(6, 12)]);
    let aborted = cluster.data[0].state.partitions[&partition(1, 0)].log().aborted(Offset(0)..Offset(12));
    assert_eq!(Vec::from_iter(aborted.iter().map(|one| one.first_offset)), [Offset(2)]);

    assert_eq!(recovered(6, 6, Term(0)).1, [(0, 6)]);
}

#[test]
fn the_staged_batches_of_a_replaced_leader_are_not_placed() {
    assert_eq!(aligned(6, 6, Some(Term(1))).1, []);
    assert_eq!(aligned(6, 6, Some(Term(0))).1, [(MismatchKind::Lost, 0, 6)]);
}
