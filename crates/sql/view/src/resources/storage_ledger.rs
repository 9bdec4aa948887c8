//! Adds up the disk space and the open files of all relations by their owners.
//!
//! A view knows only its own size. But a thousand small views can fill the disk together, or use up the descriptors of the
//! process. So each relation enters its use here before a checkpoint, and learns what its owner and the others use.
//! `disk_budget.rs` then decides whether a view may continue.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::types::owner_check::LimitedOwner;

#[derive(Default)]
pub(crate) struct StorageLedger(Mutex<Sums>);

/// The entry of one relation, which is removed when this is dropped. It stays while the relation is stalled.
pub(crate) struct StorageEntry {
    ledger: Arc<StorageLedger>,
    entered: Mutex<(LimitedOwner, StorageUse)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StorageUse {
    pub bytes: u64,
    /// The recent growth of the views that have not grown enough to be stopped for it alone.
    pub small_growth_bytes: u64,
    pub open_files: u64,
}

#[derive(Default)]
struct Sums {
    by_owner: HashMap<LimitedOwner, StorageUse>,
    open_files: u64,
}

impl StorageLedger {
    pub fn entry(self: &Arc<Self>) -> StorageEntry {
        StorageEntry { ledger: Arc::clone(self), entered: Mutex::default() }
    }
}

impl StorageEntry {
    /// Replaces the entry. Returns the use of all relations of `owner`, and the open files of all owners.
    pub fn enter(&self, owner: &LimitedOwner, used: StorageUse) -> (StorageUse, u64) {
        let (former_owner, former) = std::mem::replace(&mut *self.entered.lock(), (owner.clone(), used));
        let mut sums = self.ledger.0.lock();
        sums.change(&former_owner, former, u64::strict_sub);
        (sums.change(owner, used, u64::strict_add), sums.open_files)
    }
}

impl Sums {
    fn change(&mut self, owner: &LimitedOwner, by: StorageUse, operation: fn(u64, u64) -> u64) -> StorageUse {
        let before = self.by_owner.remove(owner).unwrap_or_default();
        let after = StorageUse {
            bytes: operation(before.bytes, by.bytes),
            small_growth_bytes: operation(before.small_growth_bytes, by.small_growth_bytes),
            open_files: operation(before.open_files, by.open_files),
        };
        self.by_owner.extend((after != StorageUse::default()).then(|| (owner.clone(), after)));
        self.open_files = operation(self.open_files, by.open_files);
        after
    }
}

impl Drop for StorageEntry {
    fn drop(&mut self) {
        self.enter(&None, StorageUse::default());
    }
}
