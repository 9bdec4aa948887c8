//! The command that marks the point in the log at which members compare their states.
//!
//! A bug or faulty memory can give one member another state than the others. The leader therefore proposes this command
//! at intervals. Each member computes a *digest*, which is a hash of its state, when it applies the command. All
//! digests are thus from the same LSN.

use daybook_types::codec::Codec;

use crate::declare::EstimatedSize;

/// Every member computes the digest of its state. The state does not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct TakeDigest;

impl EstimatedSize for TakeDigest {}
