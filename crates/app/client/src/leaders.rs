//! Waits until every partition of a new topic has a leader. In a cluster, that can take a moment after the topic was
//! created, and the next command of a script would otherwise find partitions that accept no writes.

use anyhow::bail;
use daybook_kafka_client::{Cluster, KafkaCode, OffsetQuery, TopicPartition, TopicView};

/// Waits until every partition has a leader. Brokers learn of a new topic gradually, so it may be unknown to some for a
/// moment.
pub async fn wait_for_leaders(cluster: &mut Cluster, name: &str) -> anyhow::Result<TopicView> {
    const ATTEMPTS_MAX: usize = 100;
    for _ in 0..ATTEMPTS_MAX {
        match cluster.topic(name, false).await {
            Err(error) if error.code() == Some(KafkaCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
            Err(error) => return Err(error.into()),
            Ok(topic) => {
                // A broker answers this only once it knows that it is the leader.
                let all =
                    topic.partitions.iter().map(|p| (TopicPartition::new(name, p.partition), OffsetQuery::Latest));
                cluster.list_offsets(&all.collect()).await?;
                return Ok(topic);
            }
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    bail!("topic {name} was created, but the server does not list it yet");
}
