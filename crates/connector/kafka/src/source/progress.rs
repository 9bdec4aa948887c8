//! What a Kafka source stores in the log about the topics that it copies.
//!
//! It needs no offsets, because the copy has the same offsets as the original, so it continues at the end of each local
//! partition. But it must notice if the *upstream* topic, the one in the other cluster, was created again, truncated or
//! reconfigured meanwhile. So it stores the id, the leader epochs and the configs that it last saw. These rarely
//! change, so most writes omit them.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_types::codec::{Codec, DecodeError, Reader, ToEnd};
use daybook_types::{LeaderEpoch, PartitionIndex, TimestampMs, TopicId};

use crate::source::topics::COPIED_CONFIGS;

const FORMAT_VERSION: u8 = 1;

/// By the id of the local topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub(crate) struct Origins(#[codec(with = ToEnd)] pub BTreeMap<TopicId, Origin>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub(crate) struct Origin {
    /// Zero if the cluster has no topic ids.
    pub id: TopicId,
    /// The last upstream values of `COPIED_CONFIGS`. A local change stays until the upstream value changes.
    pub configs: Vec<Option<String>>,
    /// The upstream leader epoch of the last batch. With it, the broker detects that its log was truncated.
    pub epochs: BTreeMap<PartitionIndex, LeaderEpoch>,
    /// A time at which all stable upstream records were among those that are copied now. See `expired_tombstones.rs`.
    /// It shows whether a tombstone can have expired upstream before it was copied.
    pub caught_up: BTreeMap<PartitionIndex, TimestampMs>,
}

impl Origin {
    /// The last upstream value of one of `COPIED_CONFIGS`.
    pub fn config(&self, name: &str) -> Option<&str> {
        self.configs.get(COPIED_CONFIGS.iter().position(|copied| *copied == name)?)?.as_deref()
    }
}

impl Origins {
    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(self))
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }

        daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get)
    }
}
