//! Lets a step of a view or of a subscription fail before it exhausts the memory of the process. A *step* is the
//! processing of one set of input changes.
//!
//! The allocator can only end the process. Code whose result can be far larger than its input, such as a join or `repeat`,
//! therefore announces the size of that result first. What the step has allocated so far is known from its account.
//!
//! An *account* counts the memory that is allocated for one statement or view, and its `Slot` has the counters.
//! `LIMITS` is set only in a process that enforces limits.

use std::cell::Cell;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::counters::{self, Slot};
use crate::{Account, LIMITS};

/// If a smaller request exceeds the limit of a user, the interruption after its allocation is early enough.
const USER_CHECK_BYTES_MIN: usize = 1 << 20;

/// The sum of the reservations of all running steps, so that two of them do not count on the same free memory.
static RESERVED_BYTES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// What the account held when the step began. `None` outside a step.
    static HELD_BEFORE: Cell<Option<usize>> = const { Cell::new(None) };
    static OWN_RESERVED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Ends the step, also after a panic.
struct RunningStep;

/// Runs `work` as one step, whose memory [`reserve_for_step`] limits.
pub fn run_step<T>(work: impl FnOnce() -> T) -> T {
    let outer = HELD_BEFORE.replace(Some(held_bytes()));
    assert!(outer.is_none(), "a step has begun inside another step");

    let _step = RunningStep;
    work()
}

/// Returns whether the step of this thread may allocate `bytes` more. They are reserved until its next call or its end.
/// Outside a step, only the limit of the statement's user applies.
///
/// One step may use half of the limit of the process, and must leave an eighth free. A small step is never refused,
/// because it is not the cause of a shortage.
pub fn reserve_for_step(bytes: usize) -> bool {
    let lacks_memory = |account: Account| account.0.user.as_ref().is_some_and(|user| !user.has_memory_for(bytes));
    if bytes >= USER_CHECK_BYTES_MIN && Account::current().is_some_and(lacks_memory) {
        return false;
    }

    let Some((held_before, limits)) = HELD_BEFORE.get().zip(LIMITS.get()) else { return true };
    release();

    let bytes_max = limits.process_bytes_max;
    let step_bytes = held_bytes().saturating_sub(held_before).saturating_add(bytes);
    if step_bytes <= bytes_max / 32 {
        return true;
    }
    // A subscription without a temporary view computes in the account of its statement.
    let is_statement = counters::current().slot().is_some_and(Slot::has_limit);
    if step_bytes > bytes_max / 2 || is_statement && step_bytes > limits.statement_bytes_max {
        return false;
    }

    OWN_RESERVED_BYTES.set(bytes);
    let reserved_bytes = RESERVED_BYTES.fetch_add(bytes, Relaxed) + bytes;
    counters::process_bytes() + reserved_bytes <= bytes_max / 8 * 7
}

fn held_bytes() -> usize {
    counters::current().slot().map_or(0, Slot::held_bytes)
}

fn release() {
    let bytes = OWN_RESERVED_BYTES.take();
    if bytes > 0 {
        RESERVED_BYTES.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for RunningStep {
    fn drop(&mut self) {
        HELD_BEFORE.set(None);
        release();
    }
}
