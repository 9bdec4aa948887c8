//! The commands for PostgreSQL's advisory locks, such as `pg_advisory_lock(7)`.
//!
//! Migration tools take such a lock so that two deployments do not run at once. Their sessions can be on different
//! members, so the locks are stored in the log. A session that has locks is a *holder*. Its member can fail, so it must
//! renew its locks regularly with `HoldAdvisoryLocks`. Each of its commits begins with `CheckAdvisoryLocks`, so a
//! session that has lost its locks cannot write.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::codec::Codec;
use daybook_types::{Lsn, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// A holder loses its locks if it does not renew them for this long. It is several times as long as an election.
pub const ADVISORY_LOCK_EXPIRY_MS: u64 = 15_000;

/// One lock in one mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Codec)]
pub struct AdvisoryLock {
    /// A `bigint`, or two `integer` values in its high and low halves.
    pub key: i64,
    /// As in PostgreSQL, a pair never names the same lock as a single number.
    pub is_pair: bool,
    pub is_shared: bool,
}

/// Names a session from its first lock until it has none, and one set of its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct LockHolder {
    /// A random number.
    pub id: u64,
    /// The entry that granted the first lock. `None` if the holder is still asking for its first lock.
    pub since: Option<Lsn>,
    /// Increases whenever the session asks for another set of locks.
    pub version: u64,
}

/// Replaces all locks of a holder, and renews them. Repeating it is harmless, and an older version only renews.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct HoldAdvisoryLocks {
    pub holder: LockHolder,
    pub node: NodeId,
    /// The process id of the session on `node`.
    pub pid: i32,
    pub user: String,
    /// An empty list ends the holder.
    pub locks: Vec<AdvisoryLock>,
}

/// If the holder has ended or has a later version, the next `commands` commands of the entry are skipped, and get this
/// command's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct CheckAdvisoryLocks {
    pub holder: LockHolder,
    pub commands: u32,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdvisoryLockRefusal {
    #[error("another session holds the advisory lock")]
    Taken,
    #[error("the advisory locks of this session have expired")]
    Expired,
    #[error("a session can hold at most {max} advisory locks")]
    TooManyLocks { max: usize },
    #[error("at most {max} sessions can hold advisory locks, and {user_max} of one user")]
    TooManyHolders { max: usize, user_max: usize },
    #[error("the name of a user who holds advisory locks can have at most {max} bytes")]
    LongUserName { max: usize },
}

impl AdvisoryLock {
    /// Whether two sessions cannot hold these locks at the same time.
    pub fn conflicts_with(self, other: Self) -> bool {
        self.key == other.key && self.is_pair == other.is_pair && !(self.is_shared && other.is_shared)
    }
}

impl EstimatedSize for HoldAdvisoryLocks {
    fn bytes(&self) -> usize {
        self.user.len() + self.locks.len() * size_of::<AdvisoryLock>()
    }
}

impl EstimatedSize for CheckAdvisoryLocks {}
