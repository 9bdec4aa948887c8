//! Tests the topic config `daybook.contract.acknowledge`, which makes a write wait for a certain stage, such as an
//! fsync, even if its producer asks for less.

use daybook_command::{
    AddToTransaction, AppendBatch, Command, CommitWrites, EndTransaction, Stage, TransactionalProducer,
};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{ProducerEpoch, ProducerId, TransactionalId};
use kafka_protocol::messages::InitProducerIdRequest;

use crate::harness::{Node, batch, now, options, produce_request, text};

const ACKNOWLEDGE: &str = "daybook.contract.acknowledge";

#[tokio::test]
async fn a_producer_that_asks_for_less_waits_for_the_stage_of_the_topic() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    let mut early = BatchBuilder::new(Compression::None);
    early.push(now(), None, None, &[(Stage::HEADER.into(), Some("accepted".into()))]);
    let early = early.build().unwrap();

    for (stage, offset) in [("accepted", -1), ("committed", 0), ("durable", 0)] {
        client.create_topic(stage, 1, &[(ACKNOWLEDGE, stage)]).await;
        let answer = client.call(9, &produce_request(stage, 0, early.clone()).with_acks(1)).await;
        assert_eq!(answer.responses[0].partition_responses[0].base_offset, offset, "{stage}");
    }
    node.stop().await;
}

#[tokio::test]
async fn commits_are_fsynced_if_one_of_their_topics_requires_it() {
    let node = Node::start(options()).await;
    let mut client = node.connect().await;
    let shard = node.log.handle();

    for stage in [Stage::Applied, Stage::Durable] {
        let name = stage.name();
        client.create_topic(name, 1, &[(ACKNOWLEDGE, name)]).await;
        let partition = shard.catalog().topic(name).unwrap().partition(0).unwrap();

        let init = InitProducerIdRequest::default().with_transactional_id(Some(text(name).into()));
        let given = client.call(3, &init.with_transaction_timeout_ms(600_000)).await;
        let id = ProducerId(given.producer_id.0);
        let epoch = ProducerEpoch(given.producer_epoch);
        let producer = TransactionalProducer { transactional_id: TransactionalId::new(name), id, epoch };
        let add = AddToTransaction {
            producer: producer.clone(),
            partitions: vec![partition],
            groups: Vec::new(),
            seen: None,
        };
        shard.propose(add).await.unwrap().unwrap();

        let rows =
            CommitWrites { batches: vec![AppendBatch { partition, batch: batch(&[b"row"]) }], ..Default::default() };
        for commit in
            [Command::from(rows), EndTransaction { producer, commits: true, bumps_epoch: false, seen: None }.into()]
        {
            assert_eq!(shard.submit(commit).await.unwrap().await.unwrap().stage, stage);
        }
    }
    node.stop().await;
}
