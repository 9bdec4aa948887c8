//! Attributes the memory, the threads and the crashes of the SQL process to statements and views, and enforces their
//! limits. All sessions share that process, so one statement that uses too much must not end the others.
//! `docs/design/queries.md` explains the design.
//!
//! Work runs inside an [`Account`]. To end work, its account is interrupted, which the work notices between two batches.
//! A thread cannot be stopped from outside, so work that does not notice ends the process.
//!
//! Where to look:
//!
//! - `account`: the account of one statement or view, and its interruption.
//! - `user`, `allowance`: what all work of one user uses together.
//! - `allocator`, `counters`: how memory is counted.
//! - `overflow`: how one operation can exceed the memory without ending the process.
//! - `threads`: which account each thread works for.
//! - `monitor`: the thread that notices timeouts, disconnects and a shortage of memory.
//! - `quiet`: how that thread and others sleep while there is no work.
//! - `wait_timer`: how long a statement waits for its inputs.
//! - `step_memory`: how a step of a view fails before the memory of the process is exhausted.
//! - `fatal`: ending the process with a log line that names the cause.
//! - `temporary_files`: files for rows that do not fit in memory.
//! - `system`: the calls of the C library.

mod account;
mod allocator;
mod allowance;
mod counters;
mod fatal;
mod monitor;
mod overflow;
mod quiet;
mod step_memory;
mod system;
mod temporary_files;
#[cfg(test)]
mod tests;
mod threads;
mod user;
mod wait_timer;

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

pub use account::{Account, Interruption, Owner, for_all_users, for_process, inherit};
pub use allocator::CountingAllocator;
pub use overflow::{allocate_on_disk, allow_overflow};
pub use quiet::wait_while_quiet;
pub use step_memory::{reserve_for_step, run_step};
pub use temporary_files::{TemporaryFile, TemporaryFiles};
pub use threads::current_interruption;
pub use user::{Permit, UserAccount, UserAccounts, WorkKind, WorkLimits};
pub use wait_timer::WaitTimer;

static LIMITS: OnceLock<ProcessLimits> = OnceLock::new();

/// What [`enforce`] enforces.
#[derive(Clone, Copy, Debug)]
pub struct ProcessLimits {
    /// A statement that holds more is interrupted.
    pub statement_bytes_max: usize,
    pub process_bytes_max: usize,
    /// The processor time that one thread may use for interrupted work. A busy machine does not increase it.
    pub interrupted_cpu_max: Duration,
    /// The processor time for planning a defined view, during which no other view can start. It is then interrupted.
    pub view_planning_cpu_max: Duration,
    /// The workers of the multi-threaded runtime that [`Account::poll`] may occupy. Must be fewer than all.
    pub busy_workers_max: usize,
}

/// Enforces `limits` from now on. If a view ends the process, its id is first stored in `failed_view`. If the work of a
/// user ends it, its [`UserAccount::name_hash`] is stored in `failed_user`.
///
/// # Errors
/// If the [`CountingAllocator`] does not count in this process, at a second call, or if a thread cannot be started.
pub fn enforce(
    limits: ProcessLimits,
    failed_view: &'static AtomicU64,
    failed_user: &'static AtomicU64,
) -> io::Result<()> {
    if !allocator::is_counting() {
        return Err(io::Error::other("this process does not count its allocations"));
    }

    fatal::prepare(failed_view, failed_user)?;
    LIMITS.get_or_init(|| limits);
    daybook_world::spawn_detached("sql-monitor", move || monitor::run(&limits))
}

/// The limit of [`enforce`], or else `usize::MAX`.
pub fn process_bytes_max() -> usize {
    LIMITS.get().map_or(usize::MAX, |limits| limits.process_bytes_max)
}

/// Whether the process uses at most half of its memory limit. Work that will need more memory to end can stop in time with this.
pub fn has_spare_memory() -> bool {
    LIMITS.get().is_none_or(|limits| counters::process_bytes() <= limits.process_bytes_max / 2)
}
