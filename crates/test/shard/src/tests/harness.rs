//! A main shard, a data shard, and a topic with one partition.

use std::time::Duration;

use bytes::Bytes;
use daybook_command::{AlterTopicConfigs, AppendBatch, CreateTopic};
use daybook_handle::{PartitionCut, ShardClient, ShardHandle, VisibleError};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{PartitionId, PartitionIndex, ShardId, TimestampMs, TopicId, TopicName};

use crate::{TestReplica, TestShard};

pub const DATA: ShardId = ShardId(1);
pub const SPREAD: (&str, &str) = ("daybook.spread", "true");

pub fn partition() -> PartitionId {
    PartitionId { topic: TopicId::from_bytes([7; 16]), index: PartitionIndex(0) }
}

pub async fn start(configs: &[(&str, &str)]) -> (TestShard, ShardHandle, TestReplica) {
    let log = TestShard::start().await;
    let main = log.handle();
    let replica = log.add_data_shard(DATA).await;

    let configs = configs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let create = CreateTopic { id: partition().topic, name: TopicName::new("t").unwrap(), partitions: 1, configs };
    main.propose(create).await.unwrap().unwrap();
    (log, main, replica)
}

pub async fn configure(main: &ShardHandle, (name, value): (&str, &str)) {
    let changes = vec![(name.into(), Some(value.into()))];
    main.propose(AlterTopicConfigs { id: partition().topic, changes }).await.unwrap().unwrap();
}

/// One record, which tests identify by its time. All records have the same key.
pub fn batch(time: i64, bytes: usize) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(time), Some(b"key"), Some(&vec![0; bytes]), &[]);
    batch.build().unwrap()
}

pub async fn append(main: &ShardHandle, times: impl IntoIterator<Item = i64>) {
    for time in times {
        main.propose(AppendBatch { partition: partition(), batch: batch(time, 2000) }).await.unwrap().unwrap();
    }
}

/// The times of all visible records.
pub fn visible(main: &ShardHandle) -> Result<Vec<i64>, VisibleError> {
    let client = ShardClient::from(main.clone());
    let cut = main.cut();
    let mut times = Vec::new();
    for chunk in client.visible(partition(), &PartitionCut::default(), cut.partition(partition()).unwrap()) {
        times.extend(chunk?.records.iter().map(|record| record.timestamp.0));
    }
    Ok(times)
}

/// Waits until the main shard knows that all its decisions are placed.
pub async fn placed(main: &ShardHandle) {
    let mut progress = main.order_progress(DATA).unwrap();
    let placed = progress.wait_for(|progress| progress.placed == progress.decided);
    tokio::time::timeout(Duration::from_secs(60), placed).await.unwrap().unwrap();
}
