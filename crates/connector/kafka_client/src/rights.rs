//! Checks whether the Kafka client may use a topic or a transactional id, without writing anything.
//!
//! The Kafka sink calls this when it connects, so that `CREATE SINK` already reports a missing right.

use crate::cluster::CoordinatorOf;
use crate::connection::messages::metadata_request::MetadataRequestTopic;
use crate::connection::messages::{MetadataRequest, TopicName};
use crate::topics::text;
use crate::{ClientError, Cluster, KafkaCode};

/// Bits of the authorized operations (KIP-430).
const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const NOT_REPORTED: i32 = i32::MIN;
const TOPIC_AUTHORIZATION_FAILED: KafkaCode = KafkaCode(29);

impl Cluster {
    /// Fails if the broker reports that this client may not write the topic or, with `reads`, not read it.
    pub async fn check_topic_rights(&mut self, topic: &str, reads: bool) -> Result<(), ClientError> {
        let request = MetadataRequest::default()
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(TopicName(text(topic))))]))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true);
        let answer = self.call_any(&request).await?;

        let allowed = answer.topics.first().map_or(NOT_REPORTED, |found| found.topic_authorized_operations);
        let (needed, names) = if reads { (READ | WRITE, "READ and WRITE") } else { (WRITE, "WRITE") };
        if allowed == NOT_REPORTED || allowed & needed == needed {
            return Ok(());
        }
        let message = Some(format!("the user needs {names}"));
        Err(ClientError::Topic { topic: topic.to_owned(), code: TOPIC_AUTHORIZATION_FAILED, message })
    }

    /// Fails if the cluster has no transaction coordinator, or this client may not describe the id. Fences no producer.
    pub async fn check_transactional_id(&mut self, id: &str) -> Result<(), ClientError> {
        self.find_coordinator(CoordinatorOf::Transaction, id).await.map(drop)
    }
}
