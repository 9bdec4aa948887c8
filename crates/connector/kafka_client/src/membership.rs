//! Makes the Kafka client a member of a consumer group that reads one topic.
//!
//! It uses the protocol of KIP-848, in which the broker assigns the partitions. The caller sends heartbeats, reads the
//! partitions that they return, and commits its offsets through this type.

use std::collections::BTreeMap;

use daybook_types::{Offset, PartitionIndex};

use crate::cluster::Cluster;
use crate::connection::messages::consumer_group_heartbeat_request::TopicPartitions;
use crate::connection::messages::{ConsumerGroupHeartbeatRequest, GroupId, TopicName};
use crate::error::ClientError;
use crate::groups::group_result;
use crate::offsets::TopicPartition;
use crate::topics::text;

const REBALANCE_TIMEOUT_MS: i32 = 60_000;

#[derive(Debug)]
pub struct Membership {
    group: String,
    member: String,
    topic: String,
    /// 0 until the member has joined.
    epoch: i32,
    assignment: Vec<TopicPartitions>,
}

impl Membership {
    pub fn new(group: &str, member: &str, topic: &str) -> Self {
        Self { group: group.into(), member: member.into(), topic: topic.into(), epoch: 0, assignment: Vec::new() }
    }

    /// Joins or stays in the group, and returns the partitions to read until the next call. After an error, the next
    /// call joins again.
    pub async fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<Vec<TopicPartition>, ClientError> {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_member_id(text(&self.member))
            .with_member_epoch(std::mem::take(&mut self.epoch))
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(vec![TopicName(text(&self.topic))]))
            .with_topic_partitions(Some(std::mem::take(&mut self.assignment)));
        let coordinator = cluster.coordinator(&self.group).await?;
        let answer = cluster.call_node(coordinator, &request).await?;
        group_result(&self.group, answer.error_code, None).inspect_err(|_| cluster.forget_coordinator(&self.group))?;

        self.epoch = answer.member_epoch;
        self.assignment = match answer.assignment {
            Some(changed) => (changed.topic_partitions.into_iter())
                .map(|topic| TopicPartitions::default().with_topic_id(topic.topic_id).with_partitions(topic.partitions))
                .collect(),
            None => request.topic_partitions.unwrap_or_default(),
        };

        let indexes = self.assignment.iter().flat_map(|topic| &topic.partitions);
        Ok(indexes.map(|index| TopicPartition::new(&self.topic, PartitionIndex(*index))).collect())
    }

    pub async fn commit(
        &self,
        cluster: &mut Cluster,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), ClientError> {
        cluster.commit_offsets_as(&self.group, &self.member, self.epoch, offsets).await
    }
}
