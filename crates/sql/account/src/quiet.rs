//! Lets the threads that watch the work of the SQL process sleep while there is none.
//!
//! Several threads look at the running statements and views many times a second. When the monitor has seen no work for
//! some time, it marks the process as *quiet*. These threads then wait until the next work begins in any account.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::threads;

/// Some things change without work in an account, such as the time since a view has last advanced.
const WAIT_MAX: Duration = Duration::from_secs(1);

static IS_QUIET: AtomicBool = AtomicBool::new(false);
static WAITING: Mutex<()> = Mutex::new(());
static HAS_ENDED: Condvar = Condvar::new();

/// Returns at once unless the process is quiet. Otherwise it blocks until work begins, for at most a second.
pub fn wait_while_quiet() {
    HAS_ENDED.wait_while_for(&mut WAITING.lock(), |()| IS_QUIET.load(SeqCst), WAIT_MAX);
}

/// Marks the process as quiet, unless a thread is working.
pub(crate) fn begin() {
    // Work that begins after this store sees it, and earlier work is seen below.
    IS_QUIET.store(true, SeqCst);
    if threads::all().iter().any(|thread| !thread.calls.lock().is_empty()) {
        end();
    }
}

/// Call it after a thread has recorded its new work.
pub(crate) fn end() {
    if IS_QUIET.load(SeqCst) && IS_QUIET.swap(false, SeqCst) {
        let _waiting = WAITING.lock();
        HAS_ENDED.notify_all();
    }
}

pub(crate) fn is_quiet() -> bool {
    IS_QUIET.load(SeqCst)
}
