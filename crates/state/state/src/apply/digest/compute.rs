//! Computes the *digest*, the hash by which members check that they have the same state, when apply reaches the command
//! `TakeDigest`.
//!
//! It asks each kind of state, such as topics or users, for its hash. All writers wait meanwhile, so a large kind only
//! takes a snapshot here. That is hashed when the digest is first read, on the reader's thread.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, LazyLock};

use daybook_types::{Lsn, RulesVersion};

use super::{Digest, FinishHashes, KindHasher};
use crate::apply::kinds::KINDS;
use crate::apply::state::ShardState;

impl ShardState {
    /// The digest of the state as it is now. Offsets, users and rules are only hashed when the digest is read.
    pub fn digest(&self) -> Digest {
        let mut kinds = Vec::new();
        for kind in KINDS {
            let mut hasher = KindHasher::default();
            kind.digest(self, &mut hasher);
            kinds.push((kind.name(), hasher));
        }
        let finish: FinishHashes =
            Box::new(move || kinds.into_iter().map(|(name, hasher)| (name, hasher.complete())).collect());
        Digest { hashes: Arc::new(LazyLock::new(finish)), applied: self.applied }
    }

    /// Applies `TakeDigest` in the entry `lsn`.
    pub(crate) fn publish_digest(&self, lsn: Lsn) {
        self.derived.digest.send_replace(Some(Digest { applied: lsn, ..self.digest() }));
    }
}

impl Digest {
    /// Identifies how this program computes digests: its release, its kinds of state and its hash function.
    pub fn program() -> u64 {
        let mut hasher = DefaultHasher::new();
        (env!("CARGO_PKG_VERSION"), RulesVersion::LATEST, ShardState::empty().digest().hashes()).hash(&mut hasher);
        hasher.finish()
    }
}
