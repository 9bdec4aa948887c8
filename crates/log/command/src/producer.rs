//! Give an idempotent producer its id.

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{ProducerEpoch, ProducerId};
use serde::{Deserialize, Serialize};

use crate::declare::Body;

/// A producer id never given before, epoch 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocateProducerId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdAllocated {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Body for AllocateProducerId {
    fn write(&self, _: &mut Writer) {}

    fn read(_: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}
