//! The command that marks the point in the log at which members compare their states.

use daybook_types::codec::Codec;

use crate::declare::EstimatedSize;

/// Every member computes the digest of its state. The state does not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct TakeDigest;

impl EstimatedSize for TakeDigest {}
