//! The command behind Kafka's `InitProducerId` for a producer without a transactional id.
//!
//! An idempotent producer sends its id and a sequence number with each batch, so that a retry is not appended twice.
//! The id comes from a counter in the log, so no two producers get the same one, even after a failover.

use daybook_types::codec::Codec;
use daybook_types::{ProducerEpoch, ProducerId};
use serde::{Deserialize, Serialize};

use crate::declare::EstimatedSize;

/// Allocates a producer id that has never been used, with epoch 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct AllocateProducerId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdAllocated {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl EstimatedSize for AllocateProducerId {}
