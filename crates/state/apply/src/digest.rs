//! A digest of the whole state, for tests. Two states that applied the same entries have the same digest, regardless of
//! checkpoints and restarts. Digests are comparable only within one build of the program.

use std::fmt;
use std::hash::{DefaultHasher, Hasher};

use daybook_types::Lsn;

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
