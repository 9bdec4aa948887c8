//! Notices that a partition that a Kafka sink writes has lost its last records.
//!
//! Suppose that the sink has written up to offset 100, and an unclean election then chooses a replica that ends at
//! offset 80. The *position*, which says how far the sink has read its input, is in another topic, so it does not go
//! back. The sink therefore stores the end of each partition with its position. An earlier end, or an earlier offset
//! for a new batch, shows the loss.

use std::collections::BTreeMap;
use std::ops::Range;

use daybook_connector_api::sink::TargetError;
use daybook_kafka_client::{Cluster, OffsetQuery, TopicPartition, TopicView};
use daybook_types::{Offset, PartitionIndex};
use serde::{Deserialize, Serialize};

use super::failure;

/// What the sink has written to one topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EndOffsets {
    /// The offset after the sink's last record, by the number of the partition.
    ends: BTreeMap<i32, i64>,
    /// A description of a loss, until the runtime of the sink has been told.
    pub loss: Option<String>,
}

impl EndOffsets {
    pub fn note_written(&mut self, partition: &TopicPartition, offsets: Range<Offset>) {
        self.note_end(partition, offsets.start);
        self.ends.insert(partition.partition.0, offsets.end.0);
    }

    /// Asks the leaders of the partitions for their ends.
    pub async fn check(&mut self, cluster: &mut Cluster, topic: &TopicView) -> Result<(), TargetError> {
        let mut wanted = BTreeMap::new();
        for index in Vec::from_iter(self.ends.keys().copied()) {
            let partition = TopicPartition::new(&topic.name, PartitionIndex(index));
            // A broker without topic ids does not show that a topic was created again.
            if (index as usize) < topic.partitions.len() {
                wanted.insert(partition, OffsetQuery::Latest);
            } else {
                self.note_end(&partition, Offset(0));
            }
        }

        for (partition, found) in cluster.list_offsets(&wanted).await.map_err(failure)? {
            if let Some(end) = found.offset {
                self.note_end(&partition, end);
            }
        }
        Ok(())
    }

    fn note_end(&mut self, TopicPartition { topic, partition }: &TopicPartition, end: Offset) {
        if let Some(written) = self.ends.get_mut(&partition.0).filter(|written| **written > end.0) {
            let last = *written - 1;
            self.loss =
                Some(format!("partition {} of topic {topic} has lost the offsets {end} to {last}", partition.0));
            *written = end.0;
        }
    }
}
