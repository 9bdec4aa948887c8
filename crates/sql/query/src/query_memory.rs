//! Divides the memory for sorts, groupings and joins among users, so that one user's large query cannot make those of
//! all others fail. DataFusion's operators reserve memory from a pool here, and write their rows to disk (*spill*) if
//! it refuses.
//!
//! A user may reserve a share of what the other users leave. The operators that can spill to disk divide that amount
//! equally. All administrators count as one user whose share is everything, so a node without users is not restricted.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use datafusion::common::{DataFusionError, Result, human_readable_size};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use parking_lot::Mutex;

/// `None` stands for all administrators.
type User = Option<Arc<str>>;

/// The reservations of all queries of a node.
#[derive(Debug)]
pub struct QueryMemory {
    bytes_max: usize,
    user_share_percent: usize,
    /// What each user has reserved. It lists only users with a reservation, or with an operator that can spill.
    by_user: Mutex<BTreeMap<User, Usage>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Usage {
    /// The operators that can spill.
    spillers: usize,
    spillable_bytes: usize,
    unspillable_bytes: usize,
}

/// The pool for the queries of one user.
#[derive(Debug)]
struct UserPool {
    memory: Arc<QueryMemory>,
    user: User,
    /// The user's own limit, in addition to its share.
    bytes_max: usize,
}

impl QueryMemory {
    pub fn new(bytes_max: usize, user_share_percent: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, user_share_percent, by_user: Mutex::default() })
    }

    /// The pool from which the queries of `user` reserve memory. `user` is `None` for an administrator.
    pub fn pool(self: &Arc<Self>, user: Option<&str>) -> Arc<dyn MemoryPool> {
        self.limited_pool(user, usize::MAX)
    }

    /// Like [`Self::pool`], with at most `bytes_max` for this user.
    pub fn limited_pool(self: &Arc<Self>, user: Option<&str>, bytes_max: usize) -> Arc<dyn MemoryPool> {
        Arc::new(UserPool { memory: Arc::clone(self), user: user.map(Arc::from), bytes_max })
    }
}

impl Usage {
    fn bytes(&self) -> usize {
        self.spillable_bytes + self.unspillable_bytes
    }

    fn bytes_of(&mut self, reservation: &MemoryReservation) -> &mut usize {
        if reservation.consumer().can_spill() { &mut self.spillable_bytes } else { &mut self.unspillable_bytes }
    }
}

impl UserPool {
    /// The bytes that `reservation` may add.
    fn available(&self, by_user: &BTreeMap<User, Usage>, reservation: &MemoryReservation) -> usize {
        let QueryMemory { bytes_max, user_share_percent, .. } = *self.memory;
        let percent = if self.user.is_some() { user_share_percent } else { 100 };
        let share_beside =
            |used: usize| (bytes_max.saturating_sub(used).saturating_mul(percent) / 100).min(self.bytes_max);

        let own = by_user.get(&self.user).copied().unwrap_or_default();
        let others = || by_user.iter().filter(|(user, _)| **user != self.user).map(|(_, usage)| usage);
        if !reservation.consumer().can_spill() {
            // The threads of a sort can have taken everything. The merge of their results needs only a few batches.
            let is_merge = reservation.consumer().name().starts_with("SortPreservingMergeExec");
            let used = if is_merge { own.unspillable_bytes } else { own.bytes() };
            return share_beside(others().map(Usage::bytes).sum()).saturating_sub(used);
        }

        // Memory that can spill does not count here, because its operator releases it when it next asks for more.
        let share = share_beside(others().map(|usage| usage.unspillable_bytes).sum());
        let spilling_users = 1 + others().filter(|usage| usage.spillers > 0).count();
        let fair = share.saturating_sub(own.unspillable_bytes) / spilling_users / own.spillers.max(1);
        let available = fair.saturating_sub(reservation.size());
        if percent == 100 {
            return available;
        }

        // The operators of an idle cursor never ask again, and so never release their memory. A user's total is
        // therefore also limited, to halfway between the user's share and all memory.
        available.min(share_beside(0).midpoint(bytes_max).saturating_sub(own.bytes()))
    }

    fn change(&self, change: impl FnOnce(&mut Usage)) {
        let mut by_user = self.memory.by_user.lock();
        let usage = by_user.entry(self.user.clone()).or_default();
        change(usage);
        if *usage == Usage::default() {
            by_user.remove(&self.user);
        }
    }
}

impl MemoryPool for UserPool {
    fn name(&self) -> &str {
        "user"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.change(|usage| usage.spillers += usize::from(consumer.can_spill()));
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.change(|usage| usage.spillers -= usize::from(consumer.can_spill()));
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.change(|usage| *usage.bytes_of(reservation) += additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.change(|usage| *usage.bytes_of(reservation) -= shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let mut by_user = self.memory.by_user.lock();
        let available = self.available(&by_user, reservation);
        if additional <= available {
            *by_user.entry(self.user.clone()).or_default().bytes_of(reservation) += additional;
            return Ok(());
        }

        let needed = human_readable_size(additional);
        let available = human_readable_size(available);
        let operator = reservation.consumer().name();
        Err(DataFusionError::ResourcesExhausted(format!(
            "{operator} needs another {needed}, but {available} remain of {self}"
        )))
    }

    fn reserved(&self) -> usize {
        self.memory.by_user.lock().values().map(Usage::bytes).sum()
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.memory.bytes_max)
    }
}

impl fmt::Display for UserPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.user {
            Some(user) if self.bytes_max < self.memory.bytes_max => {
                write!(f, "the share of user \"{user}\" (at most half of its daybook.memory_bytes_max)")
            }
            Some(user) => write!(f, "the share of user \"{user}\" (sql.user_share_percent of sql.memory_bytes_max)"),
            None => f.write_str("sql.memory_bytes_max"),
        }
    }
}
