//! A client over a real link sees what the shard's own handle sees.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use daybook_catalog::Catalog;
use daybook_command::{
    AppendBatch, ChangeDefinitions, CreateDefinition, CreateTopic, DefinitionChange, DefinitionKind, DefinitionRefusal,
    DeleteTopic, ProposeError, SequenceValue, TrimPartition,
};
use daybook_handle::{Query, ShardClient, ShardConnection, ShardHandle};
use daybook_net::ipc::Link;
use daybook_record::{BatchBuilder, Compression};
use daybook_state::apply::ChangeCounters;
use daybook_test_shard::TestShard;
use daybook_types::{Lsn, Offset, PartitionId, Term, TimestampMs, TopicId, TopicName};
use tokio::sync::Mutex;

use crate::catalog_update::CatalogUpdate;
use crate::feed::{Recent, Update};
use crate::shared_barriers::SharedBarriers;
use crate::{ShardServer, connect};

fn client_of(shard: &ShardHandle) -> ShardClient {
    let server = ShardServer::new(shard.clone()).unwrap();
    let (near, far) = Link::pair().unwrap();
    daybook_world::spawn_detached("server", move || server.serve(near).unwrap()).unwrap();
    connect(far.into(), tokio::runtime::Handle::current(), |error| panic!("{error}")).unwrap()
}

async fn append(shard: &ShardHandle, topic: &str) -> PartitionId {
    let partition = shard.ensure_topic(&TopicName::new(topic).unwrap(), 1, &[]).await.unwrap().partition(0).unwrap();
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(1), None, Some(b"value"), &[]);
    shard.propose(AppendBatch { partition, batch: batch.build().unwrap() }).await.unwrap().unwrap();
    partition
}

fn table() -> CreateDefinition {
    CreateDefinition { kind: DefinitionKind::Table, name: "t".to_owned(), text: "text".to_owned(), uses: vec![] }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_write_is_visible_without_waiting() {
    let log = TestShard::start().await;
    let shard = log.handle();
    let early = append(&shard, "early").await;
    let client = client_of(&shard);
    assert_eq!(client.cuts_after(Lsn(0), vec![early.topic], 9), shard.cuts_after(Lsn(0), &[early.topic], 9));

    for number in 0..100 {
        let before = client.applied();
        let name = format!("topic-{number}");
        let partition = append(&shard, &name).await;

        assert_eq!(client.applied(), shard.applied());
        assert_eq!(client.catalog().topic(&name), shard.catalog().topic(&name));
        assert_eq!(client.cuts_after(before, vec![partition.topic], 9).unwrap().len(), 2);
        assert_eq!(client.batches(partition, Offset(0)..Offset(1)).unwrap().next_offset, Offset(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_wake_without_another_call() {
    let log = TestShard::start().await;
    let client = client_of(&log.handle());
    let mut applied = client.watch_applied();
    let mut definitions = client.watch_definitions();

    let lsn = log.handle().submit(table()).await.unwrap().await.unwrap().lsn;
    applied.wait_for(|applied| *applied >= lsn).await.unwrap();
    definitions.wait_for(|definitions| definitions.get("t").is_some()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn proposals_keep_their_term_and_their_refusal() {
    let log = TestShard::start().await;
    let client = client_of(&log.handle());

    assert_eq!(client.fenced(Term(99)).propose(table()).await, Err(ProposeError::NotLeader));
    assert_eq!(client.propose(table()).await.unwrap().answer, Ok(()));
    assert!(matches!(client.propose(table()).await.unwrap().answer, Err(DefinitionRefusal::Exists { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_writes_to_watched_topics_wake_the_client() {
    let log = TestShard::start().await;
    let shard = log.handle();
    let client = client_of(&shard);
    let partition = append(&shard, "input").await;

    let wake_ups = shard.wake_ups();
    append(&shard, "input").await;
    assert!(!wake_ups.has_changed().unwrap());

    let mut changes = client.watch_topics(&[partition.topic]);
    let before = shard.applied();
    append(&shard, "input").await;
    assert!(wake_ups.has_changed().unwrap());
    changes.wait_for(|lsn| *lsn > before).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_answers_a_current_reader_until_its_records_are_trimmed() {
    let log = TestShard::start().await;
    let shard = log.handle();
    let counters = ChangeCounters(Vec::from_iter((0..ChangeCounters::COUNT).map(|_| AtomicU64::new(0))).leak());
    shard.publish_changes(counters);
    let partition = append(&shard, "input").await;
    counters.watch_only(&[partition.topic]);

    let before = shard.applied();
    let mut recent = Recent::new(counters, Update::after(None, &shard, counters));
    append(&shard, "input").await;
    let queries = || {
        [
            Query::Cut(),
            Query::CutsAfter(before, vec![partition.topic], 9),
            Query::Batches(partition, Offset(1)..Offset(2)),
        ]
    };
    assert!(queries().iter().all(|query| recent.answer(query).is_none()));

    recent.add(Update::after(Some(before), &shard, counters));
    for query in queries() {
        assert_eq!(format!("{:?}", recent.answer(&query).unwrap()), format!("{:?}", shard.query(query)));
    }

    shard.propose(TrimPartition { partition, to: None }).await.unwrap().unwrap();
    assert!(recent.answer(&queries()[2]).is_none());
}

#[test]
fn the_copy_of_the_catalog_follows_a_topic_to_its_new_name() {
    let with_topic = |name: &str| {
        let mut catalog = Catalog::default();
        let name = TopicName::new(name).unwrap();
        catalog
            .create(&CreateTopic { id: TopicId::from_bytes([7; 16]), name, partitions: 1, configs: vec![] })
            .unwrap();
        catalog
    };
    let earlier = with_topic("staged");
    let later = with_topic("committed");
    assert!(CatalogUpdate::between(&earlier, &later).apply(&earlier).topics().eq(later.topics()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copies_follow_deletions_and_share_what_is_unchanged() {
    let log = TestShard::start().await;
    let shard = log.handle();
    let client = client_of(&shard);
    let deleted = append(&shard, "replaced").await;
    append(&shard, "kept").await;
    shard.propose(table()).await.unwrap().unwrap();
    shard.propose(CreateDefinition { name: "kept".to_owned(), ..table() }).await.unwrap().unwrap();
    let catalog = client.catalog();
    let definitions = client.definitions();
    assert_eq!(client.cut(), shard.cut());

    shard.propose(DeleteTopic { id: deleted.topic }).await.unwrap().unwrap();
    append(&shard, "replaced").await;
    let changes = vec![DefinitionChange::Move { name: "t".to_owned(), to: "a".to_owned() }];
    shard.propose(ChangeDefinitions { expected: vec![], changes }).await.unwrap().unwrap();

    assert_eq!(client.cut(), shard.cut());
    assert!(client.catalog().topics().eq(shard.catalog().topics()));
    assert_eq!(client.definitions(), shard.definitions());
    assert!(Arc::ptr_eq(client.catalog().topic("kept").unwrap(), catalog.topic("kept").unwrap()));
    assert!(Arc::ptr_eq(client.definitions().get("kept").unwrap(), definitions.get("kept").unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_is_not_a_change_of_the_definitions() {
    let log = TestShard::start().await;
    let client = client_of(&log.handle());
    client.propose(table()).await.unwrap().answer.unwrap();
    let before = client.definitions();

    let value = Some(SequenceValue { value: 7, is_called: true });
    let changes = vec![DefinitionChange::SetSequence { name: "t".to_owned(), column: "id".to_owned(), value }];
    client.propose(ChangeDefinitions { expected: vec![], changes }).await.unwrap().answer.unwrap();

    assert_eq!(client.sequences(before.get("t").unwrap().id).get("id"), value);
    assert!(Arc::ptr_eq(&client.definitions(), &before));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_barrier_does_not_share_a_running_call() {
    let applied = Arc::new(AtomicU64::new(1));
    let (began, mut beginnings) = tokio::sync::mpsc::unbounded_channel();
    let may_end = Arc::new(Mutex::new(()));
    let call = {
        let applied = Arc::clone(&applied);
        let may_end = Arc::clone(&may_end);
        move || {
            let index = Lsn(applied.load(Ordering::SeqCst));
            began.send(()).unwrap();
            drop(may_end.blocking_lock());
            Ok(index)
        }
    };
    let barriers = SharedBarriers::start(tokio::runtime::Handle::current(), call).unwrap();

    let paused = may_end.lock().await;
    let early = barriers.pass();
    beginnings.recv().await.unwrap();
    applied.store(2, Ordering::SeqCst);
    let late = [barriers.pass(), barriers.pass()];
    drop(paused);

    assert_eq!(early.await, Ok(Lsn(1)));
    assert_eq!(futures::future::join_all(late).await, [Ok(Lsn(2)), Ok(Lsn(2))]);
}
