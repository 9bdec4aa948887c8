//! A read of a spread partition is complete or fails, whether the replica is behind, ahead or on another member.

use std::io;
use std::sync::Arc;

use daybook_command::{
    AppendToTransaction, CompactedTo, EndTransaction, InitProducer, PlanShard, TransactionalProducer, TrimPartition,
};
use daybook_handle::{
    Isolation, QueryError, ReadError, RemoteReplicas, ReplicaAnswer, ReplicaRead, ShardClient, ShardHandle,
};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{NodeId, Offset, PartitionId, ShardId, TimestampMs, TransactionalId};

use super::harness::{DATA, SPREAD, append, configure, partition, placed, start, visible};

/// Node 2 has the replica, and all others are down.
#[derive(Debug)]
struct Members(ShardHandle);

impl RemoteReplicas for Members {
    fn read(&self, node: NodeId, _: ShardId, read: &ReplicaRead) -> io::Result<ReplicaAnswer> {
        if node != NodeId(2) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        let answer = self.0.answer_read(read);
        assert_eq!(&ReplicaRead::decode(read.encode()).unwrap(), read);
        assert_eq!(ReplicaAnswer::decode(answer.encode()).unwrap(), answer);
        Ok(answer)
    }

    fn partition_bytes(&self, id: PartitionId) -> Option<u64> {
        self.0.partition_bytes(id)
    }
}

async fn make_remote(main: &ShardHandle, replica: ShardHandle) {
    main.propose(PlanShard { shard: DATA, generation: 1, nodes: vec![NodeId(1), NodeId(2)] }).await.unwrap().unwrap();
    main.set_replica(DATA, None);
    main.set_remote(Arc::new(Members(replica)));
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_continue_from_the_main_shard_in_a_local_or_remote_replica() {
    let (log, main, replica) = start(&[]).await;
    let id = partition();
    append(&main, [10, 30]).await;
    configure(&main, SPREAD).await;
    append(&main, [20, 50, 40]).await;
    placed(&main).await;

    let check = |segments: usize| {
        assert_eq!(visible(&main).unwrap(), [10, 30, 20, 50, 40]);
        assert_eq!(main.read(id, Offset(3), 1, true).unwrap().next_offset, Offset(4));
        assert_eq!(main.read(id, Offset(3), 1, false).unwrap().bytes, 0);
        assert_eq!(main.read(id, Offset(5), 1, true).unwrap().bytes, 0);

        let at = |time| main.offset_for_timestamp(id, TimestampMs(time)).unwrap().map(|(offset, _)| offset.0);
        assert_eq!([at(20), at(31), at(51)], [Some(1), Some(3), None]);
        assert_eq!(main.max_timestamp(id).unwrap(), Some((Offset(3), TimestampMs(50))));

        let batches = main.batch_summaries(id, Offset(3)).unwrap();
        assert_eq!((batches.len(), main.layout(id).unwrap().segments.len()), (2, segments));
        assert!((5 * batches[0].bytes..6 * batches[0].bytes).contains(&main.partition_bytes(id).unwrap()));
    };
    check(0);
    assert!(!main.is_hot(id, Offset(2)));
    assert!(matches!(
        main.read_isolated(id, Offset(2), 1, true, Isolation::Committed),
        Err(ReadError::Unavailable { .. })
    ));

    main.set_replica(DATA, None);
    assert!(visible(&main).unwrap_err().is_unavailable());
    assert_eq!(main.partition_bytes(id), None);

    tokio::join!(log.checkpoint(), replica.log.checkpoint());
    make_remote(&main, replica.log.handle()).await;
    check(2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_the_replica_has_not_opened_is_not_taken_for_deleted() {
    let (_log, main, replica) = start(&[]).await;
    replica.log.step_down().await;
    configure(&main, SPREAD).await;
    append(&main, [1]).await;

    let picked = ShardClient::from(main).records(vec![(partition(), Offset(0))]);
    assert!(matches!(picked, Err(QueryError::Unavailable { .. })), "{picked:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_without_the_marker_does_not_serve_aborted_records() {
    let (_log, main, replica) = start(&[SPREAD]).await;
    make_remote(&main, replica.log.handle()).await;
    append(&main, [1]).await;

    let name = || TransactionalId::new("writer");
    let init = InitProducer { transactional_id: name(), timeout_ms: 60_000, expected: None };
    let allocated = main.propose(init).await.unwrap().unwrap();
    let mut batch = BatchBuilder::new(Compression::None).producer(allocated.id, allocated.epoch, 0).transactional(true);
    batch.push(TimestampMs(2), None, None, &[]);
    let write = AppendToTransaction {
        transactional_id: name(),
        partition: partition(),
        joins: true,
        batch: batch.build().unwrap(),
    };
    main.propose(write).await.unwrap().unwrap();
    placed(&main).await;
    assert_eq!(visible(&main).unwrap(), [1]);

    replica.log.step_down().await;
    let producer = TransactionalProducer { transactional_id: name(), id: allocated.id, epoch: allocated.epoch };
    main.propose(EndTransaction { producer, commits: false, bumps_epoch: false, seen: None }).await.unwrap().unwrap();
    let read_below = |end| ShardClient::from(main.clone()).batches(partition(), Offset(0)..Offset(end));
    assert_eq!(read_below(1).unwrap().next_offset, Offset(1));
    assert!(matches!(read_below(2), Err(QueryError::Unavailable { .. })));

    replica.log.campaign().await;
    // `TestReplica::report` would wait for a local replica, and this one is remote.
    let term = replica.log.handle().leads().unwrap().term;
    let recorded = main.shard_map().borrow().shards[&DATA].report.clone().unwrap();
    main.propose(daybook_command::ReportShard { term, ..recorded }).await.unwrap().unwrap();
    placed(&main).await;
    assert_eq!(read_below(2).unwrap().aborted, [Offset(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_is_reported_only_when_the_reader_has_applied_it() {
    let configs = [SPREAD, ("cleanup.policy", "compact,delete")];
    let ((_log, ahead, replica), (_other, behind, _unused)) = tokio::join!(start(&configs), start(&configs));
    tokio::join!(append(&ahead, 0..3), append(&behind, 0..3));
    make_remote(&behind, replica.log.handle()).await;

    let compact = || CompactedTo { partition: partition(), to: Offset(2), done_to: Offset(0) };
    ahead.propose(compact()).await.unwrap().unwrap();
    placed(&ahead).await;
    assert!(visible(&behind).unwrap_err().is_unavailable());
    behind.propose(compact()).await.unwrap().unwrap();
    assert_eq!(visible(&behind).unwrap(), [0, 1, 2]);

    let trim = || TrimPartition { partition: partition(), to: Some(Offset(2)) };
    ahead.propose(trim()).await.unwrap().unwrap();
    placed(&ahead).await;
    assert!(visible(&behind).unwrap_err().is_unavailable());
    behind.propose(trim()).await.unwrap().unwrap();
    assert_eq!(visible(&behind).unwrap(), [2]);
}
