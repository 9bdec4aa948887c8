//! The command that marks the point in the log at which members compare their states.

use daybook_codec::{DecodeError, Reader, Writer};

use crate::declare::Body;

/// Every member computes the digest of its state. The state does not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TakeDigest;

impl Body for TakeDigest {
    fn write(&self, _: &mut Writer) {}

    fn read(_: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}
