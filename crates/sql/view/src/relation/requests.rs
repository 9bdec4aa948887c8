//! What other threads ask of the *runner*, which is the job that maintains one table or view: to stop, to take a
//! checkpoint, to build its rows again, or to end a step at a certain LSN. The runner looks at these requests in each
//! turn.
//!
//! The last one matters when a relation is behind. It then combines many writes into one *step*, which is one atomic
//! update, and cannot be read at the LSNs in between. A reader that needs one of those LSNs announces it here.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use daybook_types::Lsn;
use parking_lot::Mutex;
use tokio::sync::watch;

/// More readers than this do not wait for one table at the same time.
const AWAITED_LSNS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Requests {
    stop: watch::Sender<Stop>,
    /// The LSNs that readers wait for. A step that skips LSNs ends at the first of them.
    awaited_lsns: Mutex<BTreeSet<Lsn>>,
    wants_checkpoint: AtomicBool,
    wants_rebuild: AtomicBool,
}

/// A stop request to the runner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Keep running.
    #[default]
    Not,
    /// Store all state and stop.
    Close,
    /// Stop as in a power failure.
    Abandon,
    /// Stop and remove the stored state.
    Drop,
}

impl Requests {
    pub fn stop(&self) -> Stop {
        *self.stop.borrow()
    }

    pub fn set_stop(&self, stop: Stop) {
        self.stop.send_replace(stop);
    }

    /// Gives the runner another turn.
    pub fn wake(&self) {
        self.stop.send_modify(|_| {});
    }

    /// The receiver wakes for a stop, and for [`Self::wake`].
    pub fn subscribe(&self) -> watch::Receiver<Stop> {
        self.stop.subscribe()
    }

    pub fn ask_for_checkpoint(&self) {
        self.wants_checkpoint.store(true, Ordering::Release);
        self.wake();
    }

    /// Whether a caller has asked for a checkpoint since the last call.
    pub fn take_checkpoint(&self) -> bool {
        self.wants_checkpoint.swap(false, Ordering::AcqRel)
    }

    /// Whether a verification has found wrong rows. The runner resets it when they are no longer readable.
    pub fn wants_rebuild(&self) -> bool {
        self.wants_rebuild.load(Ordering::Acquire)
    }

    pub fn set_wants_rebuild(&self, is_wanted: bool) {
        self.wants_rebuild.store(is_wanted, Ordering::Release);
    }

    /// Notes that a reader waits for exactly `lsn`, while the view is at `reached`.
    pub fn await_lsn(&self, lsn: Lsn, reached: Lsn) {
        let mut awaited = self.awaited_lsns.lock();
        awaited.retain(|other| *other > reached);
        if awaited.len() < AWAITED_LSNS_MAX {
            awaited.insert(lsn);
        }
    }

    /// The first LSN that a reader waits for, among `first` and later ones.
    pub fn next_awaited_lsn(&self, first: Lsn) -> Option<Lsn> {
        self.awaited_lsns.lock().range(first..).next().copied()
    }
}
