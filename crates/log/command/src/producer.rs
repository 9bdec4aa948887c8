//! Give an idempotent producer its id.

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
