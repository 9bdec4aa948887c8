//! Erase records or their fields (decision 134).

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_erasure_rule::Erasure;

use crate::declare::Body;

/// Stores an erasure, unless one with its id exists. Each member then removes the bytes at its own pace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erase(pub Erasure);

impl Body for Erase {
    fn bytes(&self) -> usize {
        self.0.encode().len()
    }

    fn write(&self, out: &mut Writer) {
        out.raw(&self.0.encode());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Erasure::decode(from.rest()).map(Self)
    }
}
