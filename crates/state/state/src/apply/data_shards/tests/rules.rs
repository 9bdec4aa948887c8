//! The rules that have no counterpart in a single shard.

use super::*;

/// Topic 1 has partition 0 in the first shard and partition 1 in the second.
fn with_topic() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.main.apply(create(1, &[SPREAD])).unwrap();
    cluster.main.apply(init("a")).unwrap();
    cluster
}

fn in_transaction(main: &TestShard, partition: PartitionId) -> StageBatch {
    let TransactionalProducer { transactional_id, id, epoch } = main.producer("a");
    let transaction = Some(StagedTransaction { id: transactional_id, joins: true, seen: main.state.applied });
    StageBatch { partition, transaction, batch: two_records(builder().transactional(true).producer(id, epoch, 0), 0) }
}

fn abort(main: &mut TestShard) {
    main.apply(EndTransaction { producer: main.producer("a"), commits: false, bumps_epoch: false, seen: None })
        .unwrap();
}

fn conflict(answer: Result<(), TopicRefusal>) -> SpreadConflict {
    let Err(TopicRefusal::Spread { cause, .. }) = answer else { panic!("{answer:?}") };
    cause
}

#[test]
fn a_batch_from_before_an_abort_does_not_join_the_next_transaction() {
    let mut cluster = with_topic();
    cluster.main.apply(direct(in_transaction(&cluster.main, partition(1, 1))));
    cluster.data[0].apply(in_transaction(&cluster.main, partition(1, 0)));

    abort(&mut cluster.main);
    cluster.main.restart();
    cluster.data[0].apply(in_transaction(&cluster.main, partition(1, 0)));

    assert!(matches!(
        cluster.order(FIRST)[..],
        [Err(AppendRefusal::Late), Ok(Appended { base_offset: Offset(0), .. })]
    ));
}

#[test]
fn damaged_and_misdirected_batches_are_discarded() {
    let mut cluster = with_topic();
    let whole = plain(partition(1, 0));
    for stage in [StageBatch { batch: whole.batch.slice(..70), ..whole.clone() }, plain(partition(1, 1)), whole] {
        cluster.data(FIRST).apply(stage);
    }

    let answers = cluster.order(FIRST);
    assert!(matches!(
        answers[..],
        [Err(AppendRefusal::DamagedBatch), Err(AppendRefusal::UnknownPartition { .. }), Ok(_)]
    ));
    cluster.place(FIRST);
    assert_eq!(cluster.data(FIRST).state.derived.stage_progress().borrow().staged_bytes, 0);
}

#[test]
fn gaps_have_no_effect_and_a_decision_that_does_not_fit_stops_the_replica() {
    let mut cluster = with_topic();
    let order = cluster.next_order(FIRST, 1);
    let after_gap = OrderBatches { from: BatchNumber(1), ..order.clone() };
    assert_eq!(cluster.main.apply(after_gap), Err(ShardRefusal::Gap { expected: BatchNumber(0) }));
    assert_eq!(cluster.main.apply(OrderBatches { placed: DecisionNumber(9), ..order }), Err(ShardRefusal::Invalid));

    cluster.main.apply(direct(plain(partition(1, 0))));
    let mut placing = cluster.next_decisions(FIRST, usize::MAX).unwrap();
    assert_eq!(
        cluster.data(FIRST).apply(PlaceDecisions { from: DecisionNumber(1), ..placing.clone() }),
        DecisionNumber(0)
    );

    placing.decisions.extend(placing.decisions.last().cloned());
    let result = cluster.data(FIRST).apply_all(vec![placing.into()]);
    assert!(matches!(result, Err(ApplyError::Diverged { decision: DecisionNumber(4) })));
}

#[test]
fn only_plain_topics_are_spread_and_they_stay_so() {
    let mut main = with_topic().main;
    let events = ("daybook.streams", "true");
    assert_eq!(conflict(TestShard::new().apply(create(2, &[SPREAD]))), SpreadConflict::NoDataShards);
    assert_eq!(conflict(main.apply(create(2, &[SPREAD, events]))), SpreadConflict::NotPlain);
    assert_eq!(conflict(main.apply(set(1, events))), SpreadConflict::NotPlain);
    assert_eq!(conflict(main.apply(set(1, (SPREAD_CONFIG, "false")))), SpreadConflict::Permanent);

    main.apply(AlterTopicConfigs { id: topic(1), changes: vec![(SPREAD_CONFIG.into(), None)] }).unwrap();
    assert!(main.state.derived.catalog().topic("t1").unwrap().settings.spread);
}

#[test]
fn neither_a_transaction_nor_a_compaction_spans_two_shards() {
    let mut main = with_topic().main;
    let id = partition(2, 0);
    main.apply(create(2, &[COMPACT])).unwrap();
    main.apply(direct(in_transaction(&main, id)));
    assert_eq!(conflict(main.apply(set(2, SPREAD))), SpreadConflict::OpenTransaction);

    abort(&mut main);
    assert_eq!(conflict(main.apply(set(2, SPREAD))), SpreadConflict::Compacted);

    main.apply(AlterTopicConfigs { id: id.topic, changes: vec![(COMPACT.0.into(), None)] }).unwrap();
    main.apply(set(2, SPREAD)).unwrap();
    assert_eq!(conflict(main.apply(set(2, COMPACT))), SpreadConflict::EarlierRecords);

    let resource = ConfigResource { kind: ResourceKind::Broker, name: String::new() };
    main.apply(AlterConfigs { resource, changes: vec![("log.cleanup.policy".into(), Some(COMPACT.1.into()))] })
        .unwrap();
    let compact = CompactedTo { partition: id, to: Offset(3), done_to: Offset(0) };
    assert_eq!(main.apply(compact), Err(CompactionRefusal::Policy { partition: id }));

    main.apply(TrimPartition { partition: id, to: None }).unwrap();
    main.apply(compact).unwrap();
}

#[test]
fn abandoning_a_shard_aborts_its_transactions_and_never_reuses_offsets_or_epochs() {
    let mut cluster = with_topic();
    let lost = partition(1, 0);
    let kept = partition(1, 1);
    cluster.main.apply(report(FIRST, 50)).unwrap();
    let epoch = cluster.main.state.derived.placement(lost).unwrap().epoch(Term(50));
    for id in [lost, kept] {
        cluster.main.apply(direct(in_transaction(&cluster.main, id)));
    }

    let abandon = AbandonShard { shard: FIRST, successor: SECOND };
    assert_eq!(cluster.main.apply(abandon), Ok(vec![(lost, Offset(0)..Offset(3))]));
    cluster.main.restart();
    assert_eq!(cluster.progress(FIRST).backlog_bytes, 0);

    let order = cluster.next_order(FIRST, 1);
    assert_eq!(cluster.main.apply(order), Err(ShardRefusal::Unknown));
    assert_eq!(cluster.main.apply(AbandonShard { shard: SECOND, successor: FIRST }), Err(ShardRefusal::Invalid));

    cluster.data(SECOND).apply(plain(lost));
    cluster.order(SECOND);
    cluster.place(SECOND);
    let partitions = &cluster.data(SECOND).state.partitions;
    let next = partitions[&lost].log().look(|tail| tail.batches[0].clone());
    assert!(next.base_offset == Offset(3) && next.leader_epoch > epoch, "{next:?}");
    assert_eq!(partitions[&kept].log().aborted(Offset(0)..Offset(3)).len(), 1);
}

#[test]
fn abandoning_a_shard_keeps_the_records_from_before_the_topic_was_spread() {
    let mut cluster = Cluster::new();
    let id = partition(1, 0);
    cluster.main.apply(create(1, &[])).unwrap();
    cluster.main.apply(direct(plain(id)));
    cluster.main.apply(set(1, SPREAD)).unwrap();
    cluster.main.apply(direct(plain(id)));

    let lost = cluster.main.apply(AbandonShard { shard: FIRST, successor: SECOND });
    assert_eq!(lost, Ok(vec![(id, Offset(2)..Offset(4))]));
    cluster.main.restart();
    assert_eq!(cluster.main.state.partitions[&id].stored().start, Offset(0));

    cluster.data(SECOND).apply(plain(id));
    cluster.order(SECOND);
    cluster.place(SECOND);
    let stored = cluster.data(SECOND).state.partitions[&id].stored();
    assert_eq!(stored.start..stored.end, Offset(2)..Offset(6));
}

#[test]
fn only_the_recorded_leader_stores_the_progress_of_a_share_group() {
    let mut main = with_topic().main;
    main.apply(report(FIRST, 2)).unwrap();

    let put = PutSharePartition {
        group: GroupId::new("g"),
        partition: partition(1, 0),
        only_if: None,
        state: Default::default(),
    };
    let mut store = |shard, term| {
        main.apply(PutSpreadShare {
            shard,
            term: Term(term),
            put: put.clone(),
            read_at: daybook_types::Lsn(0),
            letters: None,
        })
    };
    for (shard, term) in [(FIRST, 1), (FIRST, 3), (SECOND, 1)] {
        assert_eq!(store(shard, term), Err(SpreadShareRefusal::Shard(ShardRefusal::Stale)));
    }
    assert_eq!(store(FIRST, 2), Ok(()));
}

#[test]
fn a_captured_topic_takes_neither_staged_batches_nor_dead_letters() {
    let mut cluster = with_topic();
    let main = &mut cluster.main;
    main.apply(create(2, &[("errors.deadletterqueue.group.enable", "true")])).unwrap();
    let source = CreateDefinition { kind: DefinitionKind::Source, name: "s".into(), text: "-".into(), uses: vec![] };
    main.apply(source).unwrap();

    let put = PutSharePartition {
        group: GroupId::new("g"),
        partition: partition(1, 0),
        only_if: None,
        state: Default::default(),
    };
    let letters = AppendBatch { partition: partition(2, 0), batch: plain(partition(2, 0)).batch };
    let mut write_letters = WriteDeadLetters { put, read_at: daybook_types::Lsn(0), letters };
    main.apply(write_letters.clone()).unwrap();
    write_letters.put.only_if = Some(0);

    let step = AdvanceSource { source: "s".into(), step: 1, ..AdvanceSource::default() };
    main.apply(AdvanceCopies { complete: vec!["t1".into(), "t2".into()], copying: vec![], step }).unwrap();
    assert_eq!(main.apply(write_letters), Err(ShareRefusal::DeadLetters { partition: partition(2, 0) }));

    cluster.data(FIRST).apply(plain(partition(1, 0)));
    assert!(matches!(cluster.order(FIRST)[..], [Err(AppendRefusal::ReadOnly(_))]));
    cluster.place(FIRST);
    assert_eq!(cluster.data(FIRST).state.derived.stage_progress().borrow().staged_bytes, 0);
}
