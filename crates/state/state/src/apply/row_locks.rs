//! The rows that SQL transactions have locked, and the topics that a statement has reserved.
//!
//! Two buyers read a show with `FOR UPDATE`, count its tickets, and insert one. Neither writes the show, so its topic has no
//! record from which the second commit could learn of the first. Apply therefore remembers the entry in which each row was last
//! locked. It refuses a commit that writes or locks that row, and whose snapshot is before that entry.
//!
//! Invariant: a lock is forgotten only by treating it as a lock on all rows of its topic. So no conflict is missed.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. Its `row_locks` has the
//! locks of each topic, and `changed` lists what the next *checkpoint* (a snapshot of this state on disk) must write.
//! `CommitWrites` is the commit of a SQL transaction. Its `conditions` have the hashes of the keys that it writes, and
//! its `locks` those that it has only locked.

use std::collections::BTreeMap;

use daybook_catalog::Catalog;
use daybook_command::{CommitRefusal, CommitWrites, KeysUnchanged, LockedRows};
use daybook_types::codec::Codec;
use daybook_types::{Lsn, TimestampMs};

use crate::apply::state::ShardState;

/// Of one topic. A checkpoint writes 20 bytes for each. It affects which commits are accepted, so it can change only
/// with a new version of the rules of apply.
const ROWS_MAX: usize = 16_384;
const FORMAT_VERSION: u8 = 1;

/// The locks of one topic.
#[derive(Debug, Default, Codec)]
#[codec(version = FORMAT_VERSION)]
pub(crate) struct RowLocks {
    /// The latest of all locks.
    any_row: LastLocks,
    /// The latest of the locks that `rows` no longer has.
    forgotten: LastLocks,
    /// By the hash of the key.
    rows: BTreeMap<u32, LastLocks>,
    reservation: Option<Reservation>,
}

/// The last entries that have committed a lock, or 0.
#[derive(Clone, Copy, Debug, Default, Codec)]
struct LastLocks {
    of_any_mode: Lsn,
    exclusive: Lsn,
}

/// For a short time, only `owner` may commit writes or locks in the topic. A statement uses this so that other
/// transactions cannot change the rows while it works.
#[derive(Debug, Codec)]
struct Reservation {
    owner: u64,
    from: TimestampMs,
    duration_ms: u16,
}

impl ShardState {
    /// Refuses `commit` if it conflicts with a lock or with the reservation of another owner.
    pub(crate) fn check_row_locks(&self, time: TimestampMs, commit: &CommitWrites) -> Result<(), CommitRefusal> {
        let written = commit.conditions.iter().map(|keys| (keys, true));
        let used = written.chain(commit.locks.iter().map(|locked| (&locked.keys, locked.is_exclusive)));

        let owner = commit.reservation.as_ref().map(|own| own.owner);
        let wanted = commit.reservation.iter().flat_map(|own| own.topics.iter().copied());
        for topic in used.clone().map(|(keys, _)| keys.topic).chain(wanted) {
            let reservation = self.row_locks.get(&topic).and_then(|locks| locks.reservation.as_ref());
            if reservation.is_some_and(|other| Some(other.owner) != owner && other.holds_at(time)) {
                return Err(CommitRefusal::Reserved { topic });
            }
        }

        for (keys, is_exclusive) in used {
            if self.row_locks.get(&keys.topic).is_some_and(|locks| locks.conflict_with(keys, is_exclusive)) {
                return Err(CommitRefusal::Locked { topic: keys.topic });
            }
        }
        Ok(())
    }

    /// Stores the locks and the reservation of an accepted commit.
    pub(crate) fn note_row_locks(&mut self, lsn: Lsn, time: TimestampMs, catalog: &Catalog, commit: &CommitWrites) {
        for locked in &commit.locks {
            self.row_locks.entry(locked.keys.topic).or_default().add(lsn, locked);
            self.changed.row_locks.insert(locked.keys.topic);
        }

        let Some(own) = &commit.reservation else { return };
        for topic in own.topics.iter().filter(|topic| catalog.topic_by_id(**topic).is_some()) {
            let reservation = Reservation { owner: own.owner, from: time, duration_ms: own.duration_ms };
            self.row_locks.entry(*topic).or_default().reservation = (own.duration_ms > 0).then_some(reservation);
            self.changed.row_locks.insert(*topic);
        }
    }
}

impl RowLocks {
    /// A write conflicts with the same locks as an exclusive lock. `unlocked_since` is the snapshot of the transaction,
    /// and empty `hashes` stand for all rows.
    fn conflict_with(&self, keys: &KeysUnchanged, is_exclusive: bool) -> bool {
        let Some(snapshot) = keys.unlocked_since else { return false };
        let is_later = |last: &LastLocks| snapshot < if is_exclusive { last.of_any_mode } else { last.exclusive };

        let mut known = keys.hashes.iter().filter_map(|hash| self.rows.get(hash));
        is_later(&self.any_row) && (keys.hashes.is_empty() || is_later(&self.forgotten) || known.any(is_later))
    }

    fn add(&mut self, lsn: Lsn, locked: &LockedRows) {
        let lock = LastLocks { of_any_mode: lsn, exclusive: if locked.is_exclusive { lsn } else { Lsn(0) } };
        let hashes = &locked.keys.hashes;
        self.any_row.add(lock);
        if hashes.is_empty() || hashes.len() > ROWS_MAX / 2 {
            self.forgotten.add(lock);
            return;
        }

        hashes.iter().for_each(|hash| self.rows.entry(*hash).or_default().add(lock));
        if self.rows.len() > ROWS_MAX {
            self.forget_older_half();
        }
    }

    fn forget_older_half(&mut self) {
        let mut lsns = Vec::from_iter(self.rows.values().map(|last| last.of_any_mode));
        let (_, median, _) = lsns.select_nth_unstable(self.rows.len() / 2);
        for (_, last) in self.rows.extract_if(.., |_, last| last.of_any_mode <= *median) {
            self.forgotten.add(last);
        }
    }
}

impl LastLocks {
    fn add(&mut self, other: Self) {
        self.of_any_mode = self.of_any_mode.max(other.of_any_mode);
        self.exclusive = self.exclusive.max(other.exclusive);
    }
}

impl Reservation {
    /// The clock of a new leader can be behind. That must not extend a reservation without a limit.
    fn holds_at(&self, time: TimestampMs) -> bool {
        time.0.abs_diff(self.from.0) < u64::from(self.duration_ms)
    }
}
