//! The relay orders each staged batch once, and bounds the memory of both shards.

use std::pin::pin;
use std::task::{Context, Waker};

use daybook_command::{AppendBatch, AppendRefusal, Inbox, ProposalSender, ProposeError, StageBatch};
use daybook_handle::{ShardHandle, Staging};
use daybook_types::{Offset, PartitionId};

use super::harness::{DATA, SPREAD, batch, partition, placed, start, visible};
use crate::{TestReplica, TestShard};

fn staged(time: i64, bytes: usize) -> StageBatch {
    StageBatch { partition: partition(), transaction: None, batch: batch(time, bytes) }
}

async fn stage(main: &ShardHandle, time: i64) -> Staging {
    main.stager(DATA).unwrap().submit(vec![staged(time, 10)], 0).await.unwrap()
}

async fn offset(staging: Staging) -> i64 {
    staging.await.unwrap().remove(0).unwrap().base_offset.0
}

/// Gives the relay a main shard whose proposals the test receives. Returns when the relay has nothing left to report.
async fn intercept(main: &ShardHandle, replica: TestReplica) -> (ShardHandle, TestReplica, Inbox) {
    placed(main).await;
    let (sender, inbox) = ProposalSender::new(1 << 20);
    let intercepted = main.clone().connected(sender, main.status());
    (intercepted.clone(), TestReplica::connect(intercepted, replica.disconnect().await), inbox)
}

async fn deliver(main: ShardHandle, mut inbox: Inbox) {
    while let Some((commands, waiter)) = inbox.proposals.recv().await.map(|proposal| proposal.split()) {
        let applied = main.submit_all(commands).await.unwrap().await.unwrap();
        waiter.applied(applied.lsn, 0, applied.answer);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_batches_get_their_own_answers_even_across_orders() {
    let (_log, main, replica) = start(&[SPREAD]).await;
    let mut small = Vec::new();
    for time in 0..200 {
        small.push(stage(&main, time).await);
    }

    let unknown = StageBatch { partition: PartitionId::default(), ..staged(0, 10) };
    let large = [unknown].into_iter().chain((200..2500).map(|time| staged(time, 10))).collect();
    let mut answers = main.stager(DATA).unwrap().submit(large, 0).await.unwrap().await.unwrap();
    assert!(matches!(answers.remove(0), Err(AppendRefusal::UnknownPartition { .. })));
    assert!(answers.into_iter().map(|answer| answer.unwrap().base_offset.0).eq(200..2500));
    for (staging, expected) in small.into_iter().zip(0..) {
        assert_eq!(offset(staging).await, expected);
    }

    placed(&main).await;
    assert_eq!(visible(&main).unwrap(), Vec::from_iter(0..2500));
    assert_eq!(main.order_progress(DATA).unwrap().borrow().at, replica.log.handle().applied());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_order_is_repeated_and_a_lost_answer_is_unknown() {
    let (_log, main, replica) = start(&[SPREAD]).await;
    let (member, _replica, mut inbox) = intercept(&main, replica).await;

    let first = stage(&member, 0).await;
    let (commands, lost_answer) = inbox.proposals.recv().await.unwrap().split();
    main.propose_all(commands).await.unwrap();
    let second = stage(&member, 1).await;
    let lost_order = inbox.proposals.recv().await.unwrap();
    let third = stage(&member, 2).await;

    drop((lost_answer, lost_order));
    tokio::spawn(deliver(main, inbox));
    assert_eq!(first.await, Err(ProposeError::Unknown));
    assert_eq!((offset(second).await, offset(third).await), (1, 2));
    placed(&member).await;
    assert_eq!(visible(&member).unwrap(), [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_main_shard_writers_wait_and_the_next_leader_orders_what_was_staged() {
    let (log, main, replica) = start(&[SPREAD]).await;
    log.step_down().await;
    let stager = main.stager(DATA).unwrap();
    let first = stager.submit(vec![staged(0, 9 << 20)], 0).await.unwrap();
    replica.log.handle().stage_progress().wait_for(|progress| progress.staged_bytes > 0).await.unwrap();

    let (second, ()) = tokio::join!(stager.submit(vec![staged(1, 10)], 0), replica.log.step_down());
    assert_eq!(second.err(), Some(ProposeError::NotLeader));
    assert_eq!(first.await, Err(ProposeError::Unknown));

    log.campaign().await;
    replica.log.campaign().await;
    assert!(main.stager(DATA).is_err(), "the new term is not recorded");
    replica.report().await;
    assert_eq!(offset(stage(&main, 2).await).await, 1);
    placed(&main).await;
    assert_eq!(visible(&main).unwrap(), [0, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_delays_new_batches_without_refusing_them() {
    let (_log, main, _replica) = start(&[SPREAD]).await;
    offset(stage(&main, 0).await).await;

    let paused = main.stager(DATA).unwrap().pause().await;
    let mut waiting = pin!(stage(&main, 1));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(paused);
    assert_eq!(offset(waiting.await).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_lost_entries_takes_no_writes() {
    let (_log, main, replica) = start(&[SPREAD]).await;
    offset(stage(&main, 0).await).await;
    replica.disconnect().await;

    let _empty = TestReplica::connect(main.clone(), TestShard::open(DATA, tempfile::tempdir().unwrap()).await);
    assert_eq!(main.stager(DATA).unwrap().submit(vec![staged(1, 10)], 0).await.err(), Some(ProposeError::NotLeader));
}

#[tokio::test(flavor = "multi_thread")]
async fn inline_writes_are_refused_while_too_many_decisions_are_not_placed() {
    let (_log, main, replica) = start(&[SPREAD]).await;
    replica.log.step_down().await;
    let append = AppendBatch { partition: partition(), batch: batch(0, 2 << 20) };
    for _ in 0..16 {
        main.propose(append.clone()).await.unwrap().unwrap();
    }
    assert_eq!(main.propose(append.clone()).await, Err(ProposeError::Backlog { shard: DATA }));

    replica.log.campaign().await;
    replica.report().await;
    placed(&main).await;
    assert_eq!(main.propose(append).await.unwrap().unwrap().base_offset, Offset(16));
}
