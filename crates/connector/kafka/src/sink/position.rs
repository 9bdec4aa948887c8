//! The record with which a Kafka sink remembers, in the other cluster, how far it has written a topic.
//!
//! The record is in a compacted *position topic*, and is committed in the same transaction as the rows. Its key is the
//! name of the target topic, and its value is JSON. It also names the sink that owns the topic, and the *epoch* of its
//! last connection, by which an older writer notices that it was replaced.

use daybook_connector_api::sink::{Epoch, SinkPosition, TargetError};
use daybook_kafka_client::{Cluster, TopicPartition};
use daybook_types::Offset;
use serde::{Deserialize, Serialize};

use super::end_offsets::EndOffsets;
use super::{ID_PREFIX, failure};

/// The search starts with this many offsets at the end, because the newest segment is not compacted.
const FIRST_SEARCH_OFFSETS: i64 = 16;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredPosition {
    /// The name of the sink that owns the topic.
    pub sink: String,
    pub epoch: Epoch,
    pub transactional_id: String,
    pub topic_id: String,
    pub partitions: i32,
    /// `None` before the first commit, and from the start of a *load*, which sends all rows again, until its first
    /// commit.
    pub position: Option<SinkPosition>,
    #[serde(default)]
    pub written: EndOffsets,
}

impl StoredPosition {
    /// The transactional id that a new owner must also take to stop the previous one. The record could be forged, so only
    /// the id of a sink is returned.
    pub fn other_writer(&self, owner: &str, own_id: &str) -> Option<&str> {
        let id = self.transactional_id.as_str();
        (self.sink != owner && id != own_id && id.starts_with(ID_PREFIX)).then_some(id)
    }

    /// The last committed record with this key.
    pub async fn read(cluster: &mut Cluster, from: &TopicPartition, key: &str) -> Result<Option<Self>, TargetError> {
        let mut unread = cluster.offset_range(from).await.map_err(failure)?;
        let mut length = FIRST_SEARCH_OFFSETS;
        let mut last = None;

        while last.is_none() && !unread.is_empty() {
            let start = Offset(unread.end.0.saturating_sub(length)).max(unread.start);
            let mut next = start;
            while next < unread.end {
                let records = cluster.read_committed(from, &mut next).await.map_err(failure)?;
                last = records.into_iter().rfind(|record| record.key.as_deref() == Some(key.as_bytes())).or(last);
            }
            unread.end = start;
            length = length.saturating_mul(16);
        }

        last.and_then(|record| record.value).map(|value| serde_json::from_slice(&value)).transpose().map_err(|error| {
            let topic = &from.topic;
            TargetError::Invalid(format!(
                "the position in topic {topic} is damaged: {error}; delete the key {key} to send all rows again"
            ))
        })
    }
}
