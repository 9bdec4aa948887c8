//! A whole node loses and regains leadership a hundred times while clients write, PostgreSQL commits, a view writes its
//! changelog topic and a persistent subscription is consumed. Nothing may be lost, repeated, or written without leadership.
#![allow(clippy::unwrap_used)]

mod sink_locations;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use daybook::{Append, AppendError, Expected, NewEvent, StreamAppend, StreamName};
use daybook_command::{
    AddToTransaction, AllocateProducerId, AlterTopicConfigs, InitProducer, ProposeError, TransactionalProducer,
};
use daybook_event_store::StartScavengeError;
use daybook_handle::{ServiceHandle, ShardHandle};
use daybook_kafka_client::{Acks, Cluster, ClusterOptions};
use daybook_node::Node;
use daybook_queues::persistent_subscription::{
    Definition, Profile, Source, StartFrom, SubscriptionName, Subscriptions,
};
use daybook_record::{BatchBuilder, Compression};
use daybook_settings::Layers;
use daybook_test_harness::postgres::Postgres;
use daybook_types::{GroupId, Offset, PartitionId, PartitionIndex, TimestampMs, TransactionalId};
use daybook_world::{Clock, RealClock};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

const TERMS: usize = 100;
/// Ends a test that hangs. It does not measure anything.
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_taken_away_and_given_back_under_load() {
    let postgres = Postgres::start(&[]);
    let upstream = connect(&postgres.connection()).await;
    upstream.batch_execute("CREATE TABLE items (n bigint PRIMARY KEY)").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let shard = node.member.engine().shards().of_metadata().clone();
    let sql = connect(&format!("host=127.0.0.1 port={} user=test dbname=daybook", node.sql.port())).await;
    assert!(append(&node, 0).await);
    for statement in [
        &format!("CREATE SOURCE shop FROM POSTGRES (connection = '{}')", postgres.connection()),
        "CREATE TABLE items FROM SOURCE shop TABLE items",
        "CREATE TABLE ticks (n BIGINT) FROM TOPIC tick FORMAT JSON",
        "CREATE MATERIALIZED VIEW copied WITH (topic = 'changes') AS SELECT n FROM ticks",
        "CREATE TABLE changes (n BIGINT) FROM TOPIC changes FORMAT JSON",
    ] {
        sql.batch_execute(statement).await.expect(statement);
    }
    let subscription = create_subscription(&node.subscriptions).await;

    let appended = Cell::new(1);
    let inserted = Cell::new(0);
    let is_done = Cell::new(false);
    let delivered = RefCell::new(BTreeSet::new());
    let write = async {
        while !is_done.get() {
            if append(&node, appended.get()).await {
                appended.set(appended.get() + 1);
            }
            upstream.batch_execute(&format!("INSERT INTO items VALUES ({})", inserted.get())).await.unwrap();
            inserted.set(inserted.get() + 1);
        }
    };
    let options = ClusterOptions { retry_timeout_ms: WAIT_MAX.as_millis() as u64, ..ClusterOptions::default() };
    let mut kafka = Cluster::connect(&node.kafka.to_string(), options).await.unwrap();
    kafka.topic("plain", true).await.unwrap();
    let produce = async {
        for expected in (0..).take_while(|_| !is_done.get()) {
            // The client retries by itself when the node does not lead.
            let offset = kafka.produce("plain", PartitionIndex(0), Acks::All, &batch()).await.unwrap();
            assert_eq!(offset, Some(Offset(expected)));
        }
    };
    let change_terms = async {
        for round in 0..TERMS {
            // Most terms end while the services are still starting. In some, all of them must make progress.
            if round % 20 == 10 {
                let events = appended.get();
                let rows = inserted.get();
                until("the source continues", async || count(&sql, "items").await.0 >= rows).await;
                until("the changelog continues", async || count(&sql, "changes").await.0 >= events).await;
                until("the subscription continues", async || delivered.borrow().len() >= events).await;
            }
            let before = appended.get();
            until("appends are accepted", async || appended.get() > before + round % 4).await;
            change_term(&node, &shard).await;
        }
        is_done.set(true);
    };
    let run = async {
        tokio::join!(write, produce, change_terms);
        until("every event is delivered", async || delivered.borrow().len() == appended.get()).await;
    };
    tokio::select! {
        () = run => {}
        () = consume(&node.subscriptions, &subscription, &delivered) => {}
    }

    for (table, written) in [("ticks", &appended), ("copied", &appended), ("changes", &appended), ("items", &inserted)]
    {
        let mut found = (0, 0);
        until(table, async || {
            found = count(&sql, table).await;
            found.1 >= written.get()
        })
        .await;
        assert_eq!(found, (written.get(), written.get()), "{table}");
    }
    // Compaction could hide a change that was written twice, but the end offset counts it.
    let changes = shard.catalog().topic("changes").unwrap().partition(0).unwrap();
    assert_eq!(shard.partition(changes).unwrap().end_offset, Offset(appended.get() as i64));
    kafka.list_groups().await.expect("both group coordinators run");
    transactions_time_out(&shard).await;
    index_building_and_retention_run(&shard).await;
    node.stop().await.unwrap();
}

async fn change_term(node: &Node, shard: &ShardHandle) {
    let old = shard.leads().unwrap();
    // The term also ends during a scavenge. The scavenge of the previous term may still be stopping.
    assert_ne!(node.member.engine().store().start_scavenge(), Err(StartScavengeError::NotLeader));
    node.member.engine().step_down().await.unwrap();
    let last = shard.applied();
    assert_eq!(shard.leads(), None);
    assert_eq!(shard.propose(AllocateProducerId).await, Err(ProposeError::NotLeader));
    assert_eq!(node.member.engine().store().start_scavenge(), Err(StartScavengeError::NotLeader));
    assert!(node.subscriptions.get().is_err());
    node.member.engine().campaign().await.unwrap();
    let new = shard.leads().unwrap();
    assert!(new.term > old.term);
    assert_eq!(new.since, last.next(), "nothing is written between two terms");
    assert_eq!(shard.fenced(old.term).propose(AllocateProducerId).await, Err(ProposeError::NotLeader));
}

async fn transactions_time_out(shard: &ShardHandle) {
    let transactional_id = TransactionalId::new("slow");
    let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 1, expected: None };
    let allocated = shard.propose(init).await.unwrap().unwrap();
    let producer = TransactionalProducer { transactional_id, id: allocated.id, epoch: allocated.epoch };
    let add = AddToTransaction { producer, partitions: Vec::new(), groups: vec![GroupId::new("group")], seen: None };
    shard.propose(add.clone()).await.unwrap().unwrap();
    until("the timeout fences the producer", async || shard.propose(add.clone()).await.unwrap().is_err()).await;
}

async fn index_building_and_retention_run(shard: &ShardHandle) {
    let id = shard.catalog().topic("plain").unwrap().id;
    let set = async |name: &str, value: &str| {
        let changes = vec![(name.to_owned(), Some(value.to_owned()))];
        shard.propose(AlterTopicConfigs { id, changes }).await.unwrap().unwrap();
    };
    let partition = PartitionId { topic: id, index: PartitionIndex(0) };
    let start = || shard.partition(partition).unwrap().start_offset;
    assert_eq!(start(), Offset(0));
    set("daybook.streams", "true").await;
    until("the index is built", async || shard.streams().topic(id).is_some_and(|topic| topic.is_ready())).await;
    set("retention.ms", "1").await;
    until("retention removes the records", async || start() > Offset(0)).await;
}

fn batch() -> Vec<u8> {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(RealClock.now_ms()), Some(b"plain-1"), Some(b"{}"), &[]);
    batch.build().unwrap().to_vec()
}

async fn start(data: &Path) -> Node {
    let mut layers = Layers::default();
    for (key, value) in [
        ("data", data.to_str().unwrap()),
        ("kafka.listen", "127.0.0.1:0"),
        ("http.listen", "127.0.0.1:0"),
        ("sql.listen", "127.0.0.1:0"),
        ("sql.view_checkpoint_interval_ms", "10"),
        ("checkpoint.interval_ms", "200"),
        ("cleaner.retention_interval_ms", "100"),
        ("cleaner.compaction_interval_ms", "10"),
    ] {
        layers.set_flag(key, value, key);
    }
    Node::start(daybook_test_harness::binary(), &layers.resolve_settings().unwrap()).await.unwrap()
}

/// Returns whether the event was appended. An event that was refused and still written would be counted twice.
async fn append(node: &Node, n: usize) -> bool {
    let event = NewEvent { event_type: "tick".into(), data: format!(r#"{{"n":{n}}}"#).into(), ..NewEvent::default() };
    let stream =
        StreamAppend { stream: StreamName::new("tick-1").unwrap(), expected: Expected::Any, events: vec![event] };
    match node.member.engine().append(Append { streams: vec![stream], ..Append::default() }).await {
        Ok(_) => true,
        Err(AppendError::Propose(ProposeError::NotLeader)) => false,
        Err(error) => panic!("{error}"),
    }
}

async fn create_subscription(service: &ServiceHandle<Subscriptions>) -> SubscriptionName {
    let settings = daybook_queues::persistent_subscription::Settings {
        start_from: StartFrom::Start,
        min_checkpoint_count: 1,
        max_checkpoint_count: 1,
        ..Default::default()
    };
    let definition = Definition { source: Source::Stream("tick-1".into()), group: "readers".into(), settings };
    let name = definition.name();
    service.get().unwrap().create(definition).await.unwrap();
    name
}

/// Records the position of every delivered event, and joins again in every term.
async fn consume(service: &ServiceHandle<Subscriptions>, name: &SubscriptionName, delivered: &RefCell<BTreeSet<u64>>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(subscriptions) = service.get() else { continue };
        let Ok(consumer) = subscriptions.join(name, 16, Profile::default()).await else { continue };
        while let Ok(delivery) = consumer.recv().await {
            delivered.borrow_mut().insert(delivery.item.original().unwrap().position.0);
            let _ = consumer.ack(vec![delivery.id]).await;
        }
    }
}

async fn connect(parameters: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(parameters, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// The number of rows and of distinct rows. Zero while the relation cannot be read yet.
async fn count(sql: &Client, table: &str) -> (usize, usize) {
    let answer = sql.simple_query(&format!("SELECT count(*), count(DISTINCT n) FROM {table}")).await;
    for message in answer.inspect_err(|error| eprintln!("{table}: {error:?}")).unwrap_or_default() {
        if let SimpleQueryMessage::Row(row) = message {
            return (row.get(0).unwrap().parse().unwrap(), row.get(1).unwrap().parse().unwrap());
        }
    }
    (0, 0)
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, poll).await.expect(what);
}
