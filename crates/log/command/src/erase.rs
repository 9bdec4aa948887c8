//! Erase records or their fields.

use daybook_record::erasure_rule::Erasure;
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};

use crate::declare::EstimatedSize;

/// Stores an erasure, unless one with its id exists. Each member then removes the bytes at its own pace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erase(pub Erasure);

impl EstimatedSize for Erase {
    fn bytes(&self) -> usize {
        self.0.encode().len()
    }
}

/// The stored value of the erasure, with its format version.
impl Codec for Erase {
    fn write(&self, out: &mut Writer) {
        out.raw(&self.0.encode());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Erasure::decode(from.rest()).map(Self)
    }
}
