//! What a table does for its subscriptions, so that they survive a large transaction or a migration.
//!
//! A very large step does not fit in the *window* of recent changes from which subscriptions read. While a table has
//! subscribers, it therefore keeps such a step on disk for a minute. The time is fixed, so that a slow client cannot
//! fill the disk.
//!
//! A migration closes the table, and starts a new *run* of it with the new columns. This file also tells the
//! subscriptions which run to continue with. `subscription/continuation.rs` is their side of both cases.
//!
//! A *step* takes the table from one LSN to a later one. A subscription is *continuing* if it has asked to survive these
//! two cases.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use daybook_types::Lsn;
use parking_lot::Mutex;

use crate::relation::StoredRelation;

/// A large step is written in pieces. The table keeps it for this time after the last one.
const LARGE_STEP_HELD: Duration = Duration::from_secs(60);

/// Belongs to the continuing subscriptions of one table, and ends with the last of them.
pub(crate) struct Subscribers {
    latest_run: Mutex<Weak<StoredRelation>>,
    /// By the LSN after which each step began: the start of the window then, and the time of its last piece.
    large_steps: Mutex<BTreeMap<Lsn, (Lsn, Instant)>>,
}

impl Subscribers {
    pub(super) fn new(table: &Arc<StoredRelation>) -> Self {
        Self { latest_run: Mutex::new(Arc::downgrade(table)), large_steps: Mutex::default() }
    }

    /// The run that has the state of the table now. `None` if it is gone.
    pub fn latest_run(&self) -> Option<Arc<StoredRelation>> {
        self.latest_run.lock().upgrade()
    }

    /// The LSN after which the table must keep its changes for these subscriptions. `None` without a recent large step.
    pub fn hold(&self) -> Option<Lsn> {
        let mut steps = self.large_steps.lock();
        steps.retain(|_, (_, written)| written.elapsed() < LARGE_STEP_HELD);
        steps.values().map(|(oldest, _)| *oldest).min()
    }

    pub(super) fn set_latest_run(&self, run: &Arc<StoredRelation>) {
        *self.latest_run.lock() = Arc::downgrade(run);
    }

    /// Notes a piece of the step after the LSN `after`. The window begins at `oldest`.
    pub(super) fn hold_large_step(&self, after: Lsn, oldest: Lsn) {
        let now = Instant::now();
        self.large_steps.lock().entry(after).or_insert((oldest, now)).1 = now;
    }
}
