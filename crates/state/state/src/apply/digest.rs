//! The *digest*: a hash of the whole state at one LSN.
//!
//! Apply must give the same result on every member. To check that, members and tests compare digests. Two states that
//! have applied the same entries have the same digest, regardless of checkpoints and restarts. It has one hash for each
//! kind of state, such as topics or users, so that a difference shows where it is. Digests are comparable only if
//! [`Digest::program`] is equal.

mod compute;

use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, LazyLock};

use daybook_types::Lsn;

/// One hash per kind of state, so that a difference shows which kind differs.
#[derive(Clone, Debug)]
pub struct Digest {
    hashes: Arc<LazyLock<Hashes, FinishHashes>>,
    applied: Lsn,
}

type Hashes = Vec<(&'static str, u64)>;
type FinishHashes = Box<dyn FnOnce() -> Hashes + Send>;
type DeferredHash = Box<dyn FnOnce(&mut DefaultHasher) + Send>;

/// The hasher of one kind. A large kind hashes a snapshot of itself later, on the thread that first reads the digest.
#[derive(Default)]
pub(crate) struct KindHasher {
    hasher: DefaultHasher,
    deferred: Vec<DeferredHash>,
}

impl Digest {
    /// The name and the hash of each kind of state. The first call blocks for a time proportional to the state.
    pub fn hashes(&self) -> &[(&'static str, u64)] {
        self.hashes.as_slice()
    }

    /// The entry at which it was computed.
    pub fn lsn(&self) -> Lsn {
        self.applied
    }
}

impl KindHasher {
    pub fn defer(&mut self, hash: impl FnOnce(&mut DefaultHasher) + Send + 'static) {
        self.deferred.push(Box::new(hash));
    }

    fn complete(mut self) -> u64 {
        for hash in self.deferred {
            hash(&mut self.hasher);
        }
        self.hasher.finish()
    }
}

impl Hasher for KindHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.hasher.write(bytes);
    }

    fn finish(&self) -> u64 {
        self.hasher.finish()
    }
}

impl PartialEq for Digest {
    fn eq(&self, other: &Self) -> bool {
        self.hashes() == other.hashes() && self.applied == other.applied
    }
}

impl Eq for Digest {}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, hash) in self.hashes() {
            write!(f, "{name} {hash:016x}, ")?;
        }
        write!(f, "lsn {}", self.applied)
    }
}

#[cfg(test)]
mod tests;
