//! The part of a running table or view that the set of all views (`Views`) writes, and that its runner and its readers
//! read.
//!
//! It has what can change without a restart of the relation: its name, its *links* to its inputs and sinks, its
//! *presence* (whether this member keeps it, receives it or gives it up), and what is known about erasures. It also
//! passes data from an earlier *run*, which is the job that has maintained the same state with another plan.
//!
//! An *erasure* removes chosen records, usually those of one person, with all their copies. A view that has such rows
//! is replaced by a new build.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use daybook_handle::Presence;
use daybook_types::Lsn;
use parking_lot::Mutex;

use crate::relation::StoredRelation;
use crate::relation::links::Links;
use crate::state::{OpenStore, State};

/// Enough for several requests of the largest size. Without a key, an erasure is only slower.
const KEYS_TO_ERASE_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Registration {
    name: Mutex<String>,
    links: Mutex<Arc<Links>>,
    /// Whether someone has found the links outdated since they were set.
    awaits_links: AtomicBool,
    presence: Mutex<Presence>,
    is_scanned: AtomicBool,
    earlier_run: Mutex<Option<Weak<StoredRelation>>>,
    next_run: Mutex<Weak<StoredRelation>>,
    open_store: Mutex<Option<OpenStore>>,
    earlier_result: Mutex<Option<Box<State>>>,
    has_erased_rows: AtomicBool,
    /// The last erasure that `has_erased_rows` takes into account.
    judged_erasure: Mutex<Lsn>,
    free_of_erased_up_to: Mutex<Lsn>,
    keys_to_erase: Mutex<Vec<Bytes>>,
}

impl Registration {
    pub fn new(name: String) -> Self {
        Self { name: Mutex::new(name), ..Self::default() }
    }

    pub fn name(&self) -> String {
        self.name.lock().clone()
    }

    pub fn set_name(&self, name: String) {
        *self.name.lock() = name;
    }

    pub fn links(&self) -> Arc<Links> {
        Arc::clone(&self.links.lock())
    }

    /// Like [`Self::links`], for a caller that needs a wake-up when they are replaced.
    pub fn awaited_links(&self) -> Arc<Links> {
        let links = self.links.lock();
        self.awaits_links.store(true, Ordering::Relaxed);
        Arc::clone(&links)
    }

    /// Returns whether the earlier links were awaited.
    pub fn set_links(&self, links: Links) -> bool {
        let mut current = self.links.lock();
        *current = Arc::new(links);
        self.awaits_links.swap(false, Ordering::Relaxed)
    }

    pub fn presence(&self) -> Presence {
        *self.presence.lock()
    }

    pub fn set_presence(&self, presence: Presence) {
        *self.presence.lock() = presence;
    }

    /// Each part of a scan calls this, so that a move of the view to another member does not remove the state during
    /// the scan.
    pub fn note_scan(&self) {
        self.is_scanned.store(true, Ordering::Relaxed);
    }

    /// Whether the view was scanned since the last call.
    pub fn take_scanned(&self) -> bool {
        self.is_scanned.swap(false, Ordering::Relaxed)
    }

    /// Names the run that used the same state before this one.
    pub fn set_earlier_run(&self, run: Option<Weak<StoredRelation>>) {
        *self.earlier_run.lock() = run;
    }

    pub fn take_earlier_run(&self) -> Option<Weak<StoredRelation>> {
        self.earlier_run.lock().take()
    }

    /// Names the run that continues with the same state when this one has closed.
    pub fn set_next_run(&self, run: &Arc<StoredRelation>) {
        *self.next_run.lock() = Arc::downgrade(run);
    }

    /// Gives `store` to the next run. Without one, the store closes.
    pub fn pass_store(&self, store: OpenStore) {
        if let Some(next) = self.next_run.lock().upgrade() {
            *next.registration.open_store.lock() = Some(store);
        }
    }

    pub fn take_open_store(&self) -> Option<OpenStore> {
        self.open_store.lock().take()
    }

    /// Keeps a read-only snapshot of that run until this one knows whether it can use the stored state.
    pub fn set_earlier_result(&self, frozen: Option<State>) {
        *self.earlier_result.lock() = frozen.map(Box::new);
    }

    pub fn take_earlier_result(&self) -> Option<State> {
        self.earlier_result.lock().take().map(|frozen| *frozen)
    }

    /// Whether an erasure is about to replace the view, or to end it if it is temporary.
    pub fn has_erased_rows(&self) -> bool {
        self.has_erased_rows.load(Ordering::Acquire)
    }

    pub fn set_has_erased_rows(&self, has_erased_rows: bool) {
        self.has_erased_rows.store(has_erased_rows, Ordering::Release);
    }

    pub fn judged_erasure(&self) -> Lsn {
        *self.judged_erasure.lock()
    }

    pub fn set_judged_erasure(&self, lsn: Lsn) {
        *self.judged_erasure.lock() = lsn;
    }

    /// Gives a table the record keys of an erasure that is about to be proposed. They stay in memory.
    pub fn add_keys_to_erase(&self, keys: &[Vec<u8>]) {
        let mut known = self.keys_to_erase.lock();
        known.extend(keys.iter().cloned().map(Bytes::from));
        let excess = known.len().saturating_sub(KEYS_TO_ERASE_MAX);
        known.drain(..excess);
    }

    pub fn take_keys_to_erase(&self, is_selected: &dyn Fn(&Bytes) -> bool) -> Vec<Bytes> {
        self.keys_to_erase.lock().extract_if(.., |key| is_selected(key)).collect()
    }

    /// The view is known to have no record that was erased up to this LSN.
    pub fn free_of_erased_up_to(&self) -> Lsn {
        *self.free_of_erased_up_to.lock()
    }

    pub fn set_free_of_erased_up_to(&self, lsn: Lsn) {
        *self.free_of_erased_up_to.lock() = lsn;
    }
}
