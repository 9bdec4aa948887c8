//! A digest of the whole state. Two states that applied the same entries have the same digest, regardless of
//! checkpoints and restarts. Digests are comparable only if [`Digest::program`] is equal.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use daybook_types::{Lsn, RulesVersion};

use crate::kinds::KINDS;
use crate::state::ShardState;

/// One hash per kind of state, so that a difference shows which kind differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    hashes: Vec<(&'static str, u64)>,
    applied: Lsn,
}

impl ShardState {
    /// Hashes every kind of state. Takes time proportional to the size of the state, not counting records.
    pub fn digest(&self) -> Digest {
        let hashes = KINDS.iter().map(|kind| {
            let mut hasher = DefaultHasher::new();
            kind.digest(self, &mut hasher);
            (kind.name(), hasher.finish())
        });
        Digest { hashes: hashes.collect(), applied: self.applied }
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
        (env!("CARGO_PKG_VERSION"), RulesVersion::LATEST, ShardState::empty().digest().hashes).hash(&mut hasher);
        hasher.finish()
    }

    /// The name and the hash of each kind of state.
    pub fn hashes(&self) -> &[(&'static str, u64)] {
        &self.hashes
    }

    /// The entry at which it was computed.
    pub fn lsn(&self) -> Lsn {
        self.applied
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, hash) in &self.hashes {
            write!(f, "{name} {hash:016x}, ")?;
        }
        write!(f, "lsn {}", self.applied)
    }
}

#[cfg(test)]
mod tests;
