//! Every state of the main shard is combined with every state of a data shard, as a recovery can find them.

use daybook_record::{Marker, MarkerKind};

use super::*;
use crate::MismatchKind;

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

#[test]
fn the_staged_batches_of_a_replaced_leader_are_not_placed() {
    assert_eq!(aligned(6, 6, Some(Term(1))).1, []);
    assert_eq!(aligned(6, 6, Some(Term(0))).1, [(MismatchKind::Lost, 0, 6)]);
}
