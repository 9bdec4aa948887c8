//! Which SQL sessions hold which advisory locks.
//!
//! A *holder* is one session. Each of its requests lists all locks that it wants, with a `version` that orders these
//! requests. `since` is the LSN of its first accepted request. A member can fail without releasing the locks of its
//! sessions. So a holder must renew its locks, and each request first removes the holders that have not done so. If
//! such a session is still alive, apply refuses its writes.
//!
//! Invariants:
//! - no two holders have locks that conflict;
//! - a holder that has ended never returns with the same `since`, so no later check succeeds for it.
//!
//! *Apply* is the state machine that executes the committed commands of the log on every member. `DerivedState`
//! (`derived.rs`) is the part of its state that other threads read, and has these locks.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{ADVISORY_LOCK_EXPIRY_MS, AdvisoryLock, AdvisoryLockRefusal, HoldAdvisoryLocks, LockHolder};
use daybook_types::codec::Codec;
use daybook_types::{Lsn, NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::apply::DerivedState;

const FORMAT_VERSION: u8 = 1;

/// These limits bound the work of one command, and the entries that renewals add to the log.
const HOLDERS_MAX: usize = 500;
const HOLDERS_OF_USER_MAX: usize = 100;
const LOCKS_OF_HOLDER_MAX: usize = 64;
const USER_BYTES_MAX: usize = 1024;

/// The holders by their ids.
#[derive(Debug, Default, Codec)]
#[codec(version = FORMAT_VERSION)]
pub(crate) struct AdvisoryLocks(BTreeMap<u64, StoredLockHolder>);

/// A session that holds advisory locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct StoredLockHolder {
    since: Lsn,
    version: u64,
    renewed_at: TimestampMs,
    pub node: NodeId,
    pub pid: i32,
    pub user: String,
    pub locks: BTreeSet<AdvisoryLock>,
}

impl DerivedState {
    /// The holders whose locks have not expired at `now`.
    pub fn advisory_lock_holders(&self, now: TimestampMs) -> Vec<StoredLockHolder> {
        self.advisory_locks.read().0.values().filter(|holder| !holder.has_expired(now)).cloned().collect()
    }

    /// Whether the holder with the id `own` would be refused `lock` at `now`.
    pub fn is_advisory_lock_taken(&self, lock: AdvisoryLock, own: u64, now: TimestampMs) -> bool {
        self.advisory_locks.read().is_taken(lock, own, now)
    }
}

impl AdvisoryLocks {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the `since` of the holder.
    pub fn hold(&mut self, lsn: Lsn, time: TimestampMs, hold: &HoldAdvisoryLocks) -> Result<Lsn, AdvisoryLockRefusal> {
        self.0.retain(|_, holder| !holder.has_expired(time));

        let LockHolder { id, since, version } = hold.holder;
        let stored = self.0.get_mut(&id);
        if since.is_some() && since != stored.as_ref().map(|stored| stored.since) {
            return Err(AdvisoryLockRefusal::Expired);
        }

        let since = stored.as_ref().map_or(lsn, |stored| stored.since);
        if let Some(stored) = stored {
            stored.renewed_at = time;
            // A repeated or delayed request only renews the locks. It must not bring back an older list.
            if version <= stored.version {
                return Ok(since);
            }
        }
        if hold.locks.is_empty() {
            self.0.remove(&id);
            return Ok(since);
        }

        self.check_limits(hold)?;
        if hold.locks.iter().any(|lock| self.is_taken(*lock, id, time)) {
            return Err(AdvisoryLockRefusal::Taken);
        }

        let locks = hold.locks.iter().copied().collect();
        let user = hold.user.clone();
        let holder = StoredLockHolder { since, version, renewed_at: time, node: hold.node, pid: hold.pid, user, locks };
        self.0.insert(id, holder);
        Ok(since)
    }

    /// Whether `holder` still has all locks of its version.
    pub fn is_current(&self, holder: LockHolder) -> bool {
        let stored = self.0.get(&holder.id);
        stored.is_some_and(|stored| Some(stored.since) == holder.since && stored.version <= holder.version)
    }

    fn is_taken(&self, lock: AdvisoryLock, own: u64, now: TimestampMs) -> bool {
        let modes = [true, false].map(|is_shared| AdvisoryLock { is_shared, ..lock });
        let has_conflict = |holder: &StoredLockHolder| {
            modes.iter().any(|held| held.conflicts_with(lock) && holder.locks.contains(held))
        };
        self.0.iter().any(|(id, holder)| *id != own && !holder.has_expired(now) && has_conflict(holder))
    }

    fn check_limits(&self, hold: &HoldAdvisoryLocks) -> Result<(), AdvisoryLockRefusal> {
        if hold.locks.len() > LOCKS_OF_HOLDER_MAX {
            return Err(AdvisoryLockRefusal::TooManyLocks { max: LOCKS_OF_HOLDER_MAX });
        }
        if hold.user.len() > USER_BYTES_MAX {
            return Err(AdvisoryLockRefusal::LongUserName { max: USER_BYTES_MAX });
        }

        let of_user = self.0.values().filter(|holder| holder.user == hold.user).count();
        let is_full = self.0.len() >= HOLDERS_MAX || of_user >= HOLDERS_OF_USER_MAX;
        if is_full && !self.0.contains_key(&hold.holder.id) {
            return Err(AdvisoryLockRefusal::TooManyHolders { max: HOLDERS_MAX, user_max: HOLDERS_OF_USER_MAX });
        }
        Ok(())
    }
}

impl StoredLockHolder {
    /// A renewal far in the future also counts as expired. Otherwise a clock that was ahead would keep a lock for long.
    fn has_expired(&self, now: TimestampMs) -> bool {
        now.0.abs_diff(self.renewed_at.0) >= ADVISORY_LOCK_EXPIRY_MS
    }
}
