//! Moves and removals as jobs, and the assignment of partitions while shards are down.

use daybook_catalog::JobState::{self, Canceled, Completed, Overdue, Running, Superseded};

use super::*;

fn plan(main: &mut TestShard, nodes: &[u32]) -> u64 {
    let generation = main.state.derived.copy_shard_map().shards[&FIRST].generation;
    main.apply(PlanShard { shard: FIRST, generation, nodes: nodes.iter().copied().map(NodeId).collect() }).unwrap();
    generation + 1
}

fn wanted(main: &TestShard) -> Vec<u32> {
    main.state.derived.copy_shard_map().shards[&FIRST].wanted.iter().map(|replica| replica.node.0).collect()
}

fn states(main: &mut TestShard) -> Vec<JobState> {
    main.restart();
    main.state.derived.copy_shard_map().jobs.by_id.values().map(|job| job.state).collect()
}

fn paused(main: &TestShard, now: i64) -> usize {
    main.state.derived.copy_shard_map().jobs.paused_moves(TimestampMs(now)).count()
}

#[test]
fn a_stopped_move_returns_to_the_replicas_that_have_the_data() {
    let main = &mut Cluster::new().main;
    plan(main, &[2]);
    plan(main, &[3]);
    main.apply(ExtendJob { job: 2, copied_bytes: 7, timeout_ms: 1000 });
    assert_eq!(states(main), [Superseded, Running]);

    assert!(!main.apply(StopJob { job: 1, is_overdue: false }));
    assert!(main.apply(StopJob { job: 2, is_overdue: true }));
    assert_eq!(wanted(main), [1]);
    assert_eq!([1500, 2500].map(|now| paused(main, now)), [1, 0]);

    let completed = plan(main, &[1, 4]);
    main.apply(ReportShard { completed, ..report(FIRST, 1) }).unwrap();
    assert!(!main.apply(StopJob { job: 3, is_overdue: false }));
    assert_eq!(states(main), [Superseded, Overdue, Completed]);

    main.apply(DrainMember { node: NodeId(4) });
    assert_eq!(paused(main, 1500), 0);
}

#[test]
fn a_canceled_removal_stops_its_moves_and_can_be_started_again() {
    let main = &mut Cluster::new().main;
    let node = NodeId(1);
    main.apply(DrainMember { node });
    main.apply(DrainMember { node });
    plan(main, &[2]);

    assert!(main.apply(StopJob { job: 1, is_overdue: false }));
    assert!(main.state.derived.copy_shard_map().draining.is_empty());
    assert_eq!(wanted(main), [1]);
    assert_eq!(paused(main, 100), 0);

    main.apply(DrainMember { node });
    main.apply(RemoveMember { node });
    assert_eq!(states(main), [Canceled, Superseded, Completed]);
}

#[test]
fn new_partitions_go_only_to_shards_that_work() {
    let main = &mut Cluster::new().main;
    let id = |number| TopicId::from_bytes([number; 16]);
    let topic = |number: u8, spread: &str| CreateTopic {
        id: id(number),
        name: TopicName::new(&format!("t{number}")).unwrap(),
        partitions: 2,
        configs: vec![(SPREAD_CONFIG.to_owned(), spread.to_owned())],
    };
    let spread = AlterTopicConfigs { id: id(2), changes: vec![(SPREAD_CONFIG.to_owned(), Some("true".to_owned()))] };
    let is_refused = |answer: Result<(), TopicRefusal>| {
        matches!(answer, Err(TopicRefusal::Spread { cause: SpreadConflict::AllShardsDown, .. }))
    };

    main.apply(SetDownShards { shards: SHARDS.into() });
    main.apply(topic(2, "false")).unwrap();
    assert!(is_refused(main.apply(topic(1, "true"))));
    assert!(is_refused(main.apply(spread.clone())));

    main.apply(SetDownShards { shards: vec![FIRST] });
    main.restart();
    main.apply(topic(1, "true")).unwrap();
    main.apply(CreatePartitions { id: id(1), total: 4 }).unwrap();
    main.apply(spread.clone()).unwrap();
    assert!(main.state.partitions.keys().all(|partition| main.state.shard_of(*partition) == Some(SECOND)));

    main.apply(SetDownShards { shards: SHARDS.into() });
    assert!(is_refused(main.apply(CreatePartitions { id: id(1), total: 5 })));
    assert!(matches!(main.apply(CreateTopic { id: id(3), ..topic(1, "true") }), Err(TopicRefusal::Exists { .. })));
    main.apply(spread).unwrap();
}
