//! Transactions at the message level: visibility of open, committed, aborted, fenced and timed-out transactions at both
//! isolation levels, with older and newer request versions.

use bytes::Bytes;
use daybook_record::{BatchBuilder, Compression, Marker, MarkerKind};
use daybook_types::{ProducerEpoch, ProducerId as Id};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;

use crate::fetching::fetch_request;
use crate::harness::{Client, Node, batch, now, options, produce_request, text, topic_name, values};

const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
const INVALID_PRODUCER_EPOCH: i16 = 47;
const INVALID_TXN_STATE: i16 = 48;
const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
const UNSTABLE_OFFSET_COMMIT: i16 = 88;
const PRODUCER_FENCED: i16 = 90;
const TRANSACTION_ABORTABLE: i16 = 120;

/// Requests of before KIP-890, which add partitions by themselves.
const OLD_PRODUCE: i16 = 11;
/// Adds the partition to the transaction.
const JOINING_PRODUCE: i16 = 12;
const LONG_MS: i32 = 60_000;

const TOPIC: &str = "t";

/// A producer with the transactional id `id`, which uses the producer id and epoch from the server.
struct Producer {
    client: Client,
    id: &'static str,
    producer: i64,
    epoch: i16,
    sequence: i32,
}

impl Producer {
    async fn init(node: &Node, id: &'static str, timeout_ms: i32) -> Self {
        let mut client = node.connect().await;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        let reported = client.call(4, &request).await;
        assert_eq!(reported.error_code, 0);
        Self { client, id, producer: reported.producer_id.0, epoch: reported.producer_epoch, sequence: 0 }
    }

    /// Continues on a new connection. Returns a producer with the old one, whose requests stand for delayed ones.
    async fn reconnect(&mut self, node: &Node) -> Self {
        let mut client = node.connect().await;
        client.call(3, &ApiVersionsRequest::default()).await;
        Self { client: std::mem::replace(&mut self.client, client), ..*self }
    }

    async fn add_group(&mut self) -> i16 {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(TransactionalId(text(self.id)))
            .with_producer_id(ProducerId(self.producer))
            .with_producer_epoch(self.epoch)
            .with_group_id(GroupId(text("g")));
        self.client.call(3, &request).await.error_code
    }

    /// A batch of the producer's next records, in the log's format.
    fn batch(&mut self, values: &[&[u8]]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None).transactional(true).producer(
            Id(self.producer),
            ProducerEpoch(self.epoch),
            self.sequence,
        );
        for value in values {
            builder.push(now(), None, Some(value), &[]);
        }
        self.sequence += values.len() as i32;
        builder.build().expect("it has records")
    }

    async fn produce(&mut self, version: i16, partition: i32, values: &[&[u8]]) -> i16 {
        let batch = self.batch(values);
        let request =
            produce_request(TOPIC, partition, batch).with_transactional_id(Some(TransactionalId(text(self.id))));
        let mut answer = self.client.call(version, &request).await;
        answer.responses.remove(0).partition_responses.remove(0).error_code
    }

    async fn add(&mut self, partitions: &[i32]) -> i16 {
        let topic =
            AddPartitionsToTxnTopic::default().with_name(topic_name(TOPIC)).with_partitions(partitions.to_vec());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(TransactionalId(text(self.id)))
            .with_v3_and_below_producer_id(ProducerId(self.producer))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let answer = self.client.call(3, &request).await;
        answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    }

    async fn end(&mut self, version: i16, commits: bool) -> EndTxnResponse {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(self.id)))
            .with_producer_id(ProducerId(self.producer))
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        self.client.call(version, &request).await
    }

    async fn commit_offset(&mut self, version: i16, offset: i64) -> i16 {
        let partition =
            TxnOffsetCommitRequestPartition::default().with_partition_index(0).with_committed_offset(offset);
        let topic =
            TxnOffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(TransactionalId(text(self.id)))
            .with_group_id(GroupId(text("g")))
            .with_producer_id(ProducerId(self.producer))
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic]);
        let answer = self.client.call(version, &request).await;
        answer.topics[0].partitions[0].error_code
    }
}

async fn fetch(client: &mut Client, isolation: i8, wait_ms: i32, offset: i64) -> PartitionData {
    let request = fetch_request(TOPIC, &[(0, offset)]).with_isolation_level(isolation).with_max_wait_ms(wait_ms);
    let mut answer = client.call(12, &request).await;
    assert_eq!(answer.error_code, 0);
    let partition = answer.responses.remove(0).partitions.remove(0);
    assert_eq!(partition.error_code, 0);
    partition
}

/// Producer and first offset.
type Aborted = (i64, i64);

/// The offsets and values of the records other than markers, and the aborted transactions in the response.
fn read(partition: &PartitionData) -> (Vec<(i64, String)>, Vec<Aborted>) {
    let aborted = partition.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|aborted| (aborted.producer_id.0, aborted.first_offset)).collect();
    let mut found = Vec::new();
    for one in daybook_record::batches(partition.records.clone().unwrap_or_default()) {
        let (header, bytes) = one.expect("whole batches");
        if !header.is_control() {
            found.extend(values(Some(bytes)));
        }
    }
    let named = found.into_iter().map(|(offset, value)| (offset, String::from_utf8(value).expect("values are texts")));
    (named.collect(), aborted)
}

fn markers(partition: &PartitionData) -> Vec<(i64, MarkerKind)> {
    let all = daybook_record::batches(partition.records.clone().unwrap_or_default());
    let all = all.filter_map(|one| {
        let (header, bytes) = one.expect("whole batches");
        Some((header.base_offset.0, Marker::read(&bytes).expect("readable markers")?.kind))
    });
    all.collect()
}

async fn latest(client: &mut Client, isolation: i8) -> i64 {
    let partition = ListOffsetsPartition::default().with_partition_index(0).with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(isolation)
        .with_topics(vec![topic]);
    client.call(7, &request).await.topics[0].partitions[0].offset
}

/// The offset and error returned for a request for the group's stable offset.
async fn stable_offset(client: &mut Client) -> (i64, i16) {
    let topic = OffsetFetchRequestTopics::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(text("g"))).with_topics(Some(vec![topic]));
    let request = OffsetFetchRequest::default().with_require_stable(true).with_groups(vec![group]);
    let answer = client.call(8, &request).await;
    let partition = &answer.groups[0].topics[0].partitions[0];
    (partition.committed_offset, partition.error_code)
}

async fn node_with_topic() -> (Node, Client) {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    client.create_topic(TOPIC, 2, &[]).await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_records_are_visible_to_read_uncommitted() {
    let (node, mut client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"a", b"b"]).await, 0);
    let open = fetch(&mut client, 1, 0, 0).await;
    assert_eq!(read(&open), (vec![], vec![]));
    assert_eq!((open.high_watermark, open.last_stable_offset), (2, 0));
    assert_eq!((latest(&mut client, 0).await, latest(&mut client, 1).await), (2, 0));
    let all = vec![(0, "a".to_owned()), (1, "b".to_owned())];
    assert_eq!(read(&fetch(&mut client, 0, 0, 0).await), (all.clone(), vec![]));

    assert_eq!(producer.end(4, false).await.error_code, 0);
    let committed = fetch(&mut client, 1, 0, 0).await;
    // A read_committed consumer receives the records too, and skips the reported aborted transactions.
    assert_eq!(read(&committed), (all.clone(), vec![(producer.producer, 0)]));
    assert_eq!(markers(&committed), [(2, MarkerKind::Abort)]);
    assert_eq!((committed.high_watermark, committed.last_stable_offset), (3, 3));
    let uncommitted = fetch(&mut client, 0, 0, 0).await;
    assert_eq!(read(&uncommitted), (all, vec![]));
    assert_eq!(uncommitted.aborted_transactions, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_that_a_marker_occupies_is_reached() {
    let (node, mut client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"a"]).await, 0);
    assert_eq!(producer.end(4, true).await.error_code, 0);
    for isolation in [0, 1] {
        let end = latest(&mut client, isolation).await;
        assert_eq!(end, 2);
        // A fetch of the last offset returns the marker and so reaches the end.
        let last = fetch(&mut client, isolation, LONG_MS, end - 1).await;
        assert_eq!((read(&last).0, markers(&last)), (vec![], vec![(1, MarkerKind::Commit)]));
        assert_eq!(read(&fetch(&mut client, isolation, 0, end).await), (vec![], vec![]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_the_end_of_a_transaction_also_when_its_time_is_over() {
    let (node, mut client) = node_with_topic().await;
    // Long enough to be open when the fetch begins to wait, if the machine is quick; it holds in either case.
    let mut producer = Producer::init(&node, "id", 200).await;
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"late"]).await, 0);
    let reported = fetch(&mut client, 1, LONG_MS, 0).await;
    assert_eq!(read(&reported), (vec![(0, "late".to_owned())], vec![(producer.producer, 0)]));
    // The producer is fenced, and its commit is refused.
    assert_eq!(producer.end(4, true).await.error_code, PRODUCER_FENCED);
    assert_eq!(producer.end(1, true).await.error_code, INVALID_PRODUCER_EPOCH);
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"later"]).await, INVALID_PRODUCER_EPOCH);
}

#[tokio::test(flavor = "multi_thread")]
async fn unstable_offsets_become_stable_however_the_transaction_ends() {
    let (node, mut client) = node_with_topic().await;
    assert_eq!(stable_offset(&mut client).await, (-1, 0));
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    for (offset, commits, becomes) in [(3, true, 3), (5, false, 3), (7, true, 7)] {
        assert_eq!(producer.commit_offset(5, offset).await, 0);
        assert_eq!(stable_offset(&mut client).await, (-1, UNSTABLE_OFFSET_COMMIT));
        assert_eq!(producer.end(4, commits).await.error_code, 0);
        assert_eq!(stable_offset(&mut client).await, (becomes, 0));
    }
    // A new producer instance aborts the transaction that the old one left open.
    assert_eq!(producer.commit_offset(5, 9).await, 0);
    assert_eq!(stable_offset(&mut client).await, (-1, UNSTABLE_OFFSET_COMMIT));
    let mut successor = Producer::init(&node, "id", 100).await;
    assert_eq!(stable_offset(&mut client).await, (7, 0));
    // So does the timeout. A record of the same transaction shows when that happened.
    let end = latest(&mut client, 0).await;
    assert_eq!(successor.produce(JOINING_PRODUCE, 0, &[b"left"]).await, 0);
    assert_eq!(successor.commit_offset(5, 11).await, 0);
    assert_eq!(read(&fetch(&mut client, 1, LONG_MS, end).await).1, [(successor.producer, end)]);
    assert_eq!(stable_offset(&mut client).await, (7, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn unstable_offsets_and_open_transactions_survive_a_restart() {
    let (node, _client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"a"]).await, 0);
    assert_eq!(producer.commit_offset(5, 3).await, 0);
    let node = node.restart(options()).await;
    let mut client = node.connect().await;
    assert_eq!(stable_offset(&mut client).await, (-1, UNSTABLE_OFFSET_COMMIT));
    assert_eq!(latest(&mut client, 1).await, 0);
    producer.client = node.connect().await;
    assert_eq!(producer.end(4, true).await.error_code, 0);
    assert_eq!(stable_offset(&mut client).await, (3, 0));
    assert_eq!(read(&fetch(&mut client, 1, 0, 0).await), (vec![(0, "a".to_owned())], vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_with_one_id_the_later_has_it() {
    let (node, mut client) = node_with_topic().await;
    let mut zombie = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!(zombie.produce(JOINING_PRODUCE, 0, &[b"zombie"]).await, 0);
    let mut successor = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!((successor.producer, successor.epoch), (zombie.producer, zombie.epoch + 1));
    // Its open transaction is aborted by then.
    assert_eq!(read(&fetch(&mut client, 1, 0, 0).await).1, [(zombie.producer, 0)]);
    assert_eq!(zombie.end(4, true).await.error_code, PRODUCER_FENCED);
    assert_eq!(zombie.add(&[0]).await, PRODUCER_FENCED);
    assert_eq!(zombie.produce(JOINING_PRODUCE, 0, &[b"again"]).await, INVALID_PRODUCER_EPOCH);
    assert_eq!(zombie.commit_offset(5, 3).await, INVALID_PRODUCER_EPOCH);
    assert_eq!(successor.produce(JOINING_PRODUCE, 0, &[b"successor"]).await, 0);
    assert_eq!(successor.end(4, true).await.error_code, 0);
    let found = read(&fetch(&mut client, 0, 0, 0).await).0;
    assert_eq!(found, [(0, "zombie".to_owned()), (2, "successor".to_owned())]);
    let mut stranger = Producer { id: "other", client: node.connect().await, ..zombie };
    assert_eq!(stranger.end(4, true).await.error_code, INVALID_PRODUCER_ID_MAPPING);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_producers_add_partitions_and_keep_their_epoch() {
    let (node, mut client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    assert_ne!(producer.produce(OLD_PRODUCE, 0, &[b"too early"]).await, 0);
    producer.sequence = 0;
    assert_eq!(producer.add(&[0, 1]).await, 0);
    for partition in [0, 1] {
        producer.sequence = 0;
        assert_eq!(producer.produce(OLD_PRODUCE, partition, &[b"added"]).await, 0);
    }
    assert_eq!(producer.end(3, true).await.error_code, 0);
    // A retry succeeds again; the opposite result is refused.
    assert_eq!(producer.end(3, true).await.error_code, 0);
    assert_eq!(producer.end(3, false).await.error_code, INVALID_TXN_STATE);
    assert_eq!(read(&fetch(&mut client, 1, 0, 0).await), (vec![(0, "added".to_owned())], vec![]));
    assert_eq!(producer.add(&[0]).await, 0);
    assert_eq!(producer.produce(OLD_PRODUCE, 0, &[b"next"]).await, 0);
    assert_eq!(producer.end(3, true).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_producers_get_an_epoch_a_transaction() {
    let (node, mut client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"first"]).await, 0);
    let reported = producer.end(5, true).await;
    assert_eq!(
        (reported.error_code, reported.producer_id.0, reported.producer_epoch),
        (0, producer.producer, producer.epoch + 1)
    );
    // A retry after a lost response returns the same result.
    let again = producer.end(5, true).await;
    assert_eq!((again.error_code, again.producer_epoch), (0, reported.producer_epoch));
    // A batch of the transaction that is over can't get into the next.
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"late"]).await, INVALID_PRODUCER_EPOCH);
    producer.epoch = reported.producer_epoch;
    producer.sequence = 0;
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"second"]).await, 0);
    assert_eq!(producer.end(5, true).await.error_code, 0);
    let found = read(&fetch(&mut client, 1, 0, 0).await).0;
    assert_eq!(found, [(0, "first".to_owned()), (2, "second".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_need_their_group_in_the_transaction() {
    let (node, mut client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!(producer.commit_offset(4, 3).await, TRANSACTION_ABORTABLE);
    assert_eq!(producer.commit_offset(3, 3).await, INVALID_TXN_STATE);
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(TransactionalId(text("id")))
        .with_producer_id(ProducerId(producer.producer))
        .with_producer_epoch(producer.epoch)
        .with_group_id(GroupId(text("g")));
    assert_eq!(producer.client.call(3, &request).await.error_code, 0);
    assert_eq!(producer.commit_offset(3, 3).await, 0);
    assert_eq!(producer.end(3, true).await.error_code, 0);
    assert_eq!(stable_offset(&mut client).await, (3, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_record_waits_behind_an_open_transaction() {
    let (node, mut client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    assert_eq!(client.produce(TOPIC, 0, batch(&[b"before"])).await.base_offset, 0);
    assert_eq!(producer.produce(JOINING_PRODUCE, 0, &[b"open"]).await, 0);
    assert_eq!(client.produce(TOPIC, 0, batch(&[b"after"])).await.base_offset, 2);
    assert_eq!(read(&fetch(&mut client, 1, 0, 0).await).0, [(0, "before".to_owned())]);
    assert_eq!(producer.end(4, false).await.error_code, 0);
    let found = fetch(&mut client, 1, 0, 0).await;
    assert_eq!(found.last_stable_offset, 4);
    assert_eq!(read(&found).1, [(producer.producer, 1)]);
    // A fetch from after the transaction no longer lists it.
    assert_eq!(read(&fetch(&mut client, 1, 0, 4).await), (vec![], vec![]));
}

#[tokio::test]
async fn a_data_shard_serves_consecutive_transactions_of_one_epoch() {
    let node = Node::start(options()).await;
    let _replica = node.log.add_data_shard(daybook_types::ShardId(1)).await;
    let mut producer = Producer::init(&node, "p", LONG_MS).await;
    producer.client.create_topic(TOPIC, 1, &[]).await;

    for (value, end) in [("aborted", Some(false)), ("committed", Some(true)), ("open", None)] {
        assert_eq!(producer.add(&[0]).await, 0);
        assert_eq!(producer.produce(OLD_PRODUCE, 0, &[value.as_bytes()]).await, 0);
        if let Some(commits) = end {
            assert_eq!(producer.end(3, commits).await.error_code, 0);
        }
    }

    fetch(&mut producer.client, 0, LONG_MS, 4).await;
    let partition = fetch(&mut producer.client, 1, 0, 0).await;
    assert_eq!((partition.last_stable_offset, partition.high_watermark), (4, 5));
    assert_eq!(read(&partition), (vec![(0, "aborted".into()), (2, "committed".into())], vec![(producer.producer, 0)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_end_does_not_end_the_next_transaction() {
    for commits in [true, false] {
        let (node, mut client) = node_with_topic().await;
        let mut producer = Producer::init(&node, "id", LONG_MS).await;
        assert_eq!(producer.add(&[0]).await, 0);
        assert_eq!(producer.produce(OLD_PRODUCE, 0, &[b"first"]).await, 0);

        // The first attempt is delayed, the answer to the second is lost, and the third is delayed too.
        let first = producer.reconnect(&node).await;
        assert_eq!(producer.end(3, commits).await.error_code, 0);
        producer.reconnect(&node).await;
        let third = producer.reconnect(&node).await;
        assert_eq!(producer.end(3, commits).await.error_code, 0);

        assert_eq!(producer.add(&[0]).await, 0);
        assert_eq!(producer.produce(OLD_PRODUCE, 0, &[b"second"]).await, 0);
        for mut delayed in [first, third] {
            assert_eq!(delayed.end(3, commits).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
            assert!(delayed.client.is_closed().await);
        }

        assert_eq!(producer.end(3, !commits).await.error_code, 0);
        let kinds = markers(&fetch(&mut client, 1, 0, 0).await).into_iter().map(|(_, kind)| kind == MarkerKind::Commit);
        assert_eq!(kinds.collect::<Vec<_>>(), [commits, !commits]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_request_does_not_begin_a_transaction() {
    let (node, _client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    let mut partitions = producer.reconnect(&node).await;
    let mut group = producer.reconnect(&node).await;
    assert_eq!(producer.add(&[0]).await, 0);
    assert_eq!(producer.end(3, true).await.error_code, 0);

    assert_eq!(partitions.add(&[0]).await, COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(group.add_group().await, COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(producer.end(3, false).await.error_code, INVALID_TXN_STATE, "no transaction is open");

    // A client that still uses the connection repeats the request.
    assert_eq!(partitions.add(&[0]).await, 0);
    assert_eq!(partitions.end(3, true).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_offsets_do_not_replace_later_ones() {
    let (node, mut client) = node_with_topic().await;
    let mut producer = Producer::init(&node, "id", LONG_MS).await;
    let mut delayed = producer.reconnect(&node).await;
    // As in librdkafka, the offsets have their own connection.
    let mut offsets = producer.reconnect(&node).await;

    for (offset, commits) in [(100, false), (50, true)] {
        assert_eq!(producer.add_group().await, 0);
        assert_eq!(offsets.commit_offset(3, offset).await, 0);
        if commits {
            assert_eq!(delayed.commit_offset(3, 100).await, COORDINATOR_LOAD_IN_PROGRESS);
        }
        assert_eq!(producer.end(3, commits).await.error_code, 0);
    }
    assert_eq!(stable_offset(&mut client).await, (50, 0));
}
