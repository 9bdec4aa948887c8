//! The calls for scheduling and for the page cache that only Linux has.
//!
//! They affect only speed. If a kernel is too old for one, or a sandbox refuses it, the function does nothing.
#![expect(unsafe_code, reason = "these calls have no safe interface")]

use std::fs::File;
use std::num::NonZero;
use std::ops::Range;
use std::time::Duration;

/// The unit of `ru_inblock` in getrusage(2).
const BLOCK_BYTES: u64 = 512;
/// `SCHED_FLAG_RESET_ON_FORK` in sched_setattr(2).
const RESET_ON_FORK: u64 = 1;

/// `struct sched_attr` in sched_setattr(2).
#[repr(C)]
#[derive(Default)]
pub(crate) struct Scheduling {
    size: u32,
    policy: u32,
    flags: u64,
    pub nice: i32,
    priority: u32,
    /// 0 before Linux 6.12.
    pub slice_ns: u64,
    deadline_ns: u64,
    period_ns: u64,
}

/// Totals of the calling thread.
pub(crate) struct ThreadUsage {
    /// Bytes that were requested from a disk, including those that the kernel reads ahead.
    pub loaded_bytes: u64,
    /// How often the thread has blocked.
    pub waits: u64,
}

/// Sets how long the calling thread runs before another one gets the processor. Its share of the time does not change.
pub(crate) fn set_slice(slice: Duration) {
    // An operator who has chosen another policy keeps it.
    let Some(mut wanted) = scheduling().filter(|now| now.policy == libc::SCHED_OTHER as u32) else { return };
    wanted.slice_ns = slice.as_nanos() as u64;

    // New threads should not inherit the slice. But the flag would also take a negative nice value from them.
    if wanted.nice >= 0 {
        wanted.flags |= RESET_ON_FORK;
    }

    // SAFETY: The kernel reads `wanted.size` bytes, which it has set to at most the size of the struct.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) };
}

/// Returns how the calling thread is scheduled.
pub(crate) fn scheduling() -> Option<Scheduling> {
    let mut found = Scheduling::default();
    // SAFETY: The kernel writes at most the given size, and any bytes are valid for these fields.
    let status = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut found, size_of::<Scheduling>(), 0) };
    (status == 0).then_some(found)
}

/// Returns zeros if the kernel does not count.
pub(crate) fn thread_usage() -> ThreadUsage {
    // SAFETY: The struct consists of integers, and the kernel writes only to it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usage
    };
    ThreadUsage { loaded_bytes: usage.ru_inblock as u64 * BLOCK_BYTES, waits: usage.ru_nvcsw as u64 }
}

/// Removes a range of a file from the page cache. Pages that are not written yet, or are being sent, remain.
pub(crate) fn evict(file: &File, range: Range<u64>) {
    if let Some(bytes) = NonZero::new(range.end - range.start) {
        let _ = rustix::fs::fadvise(file, range.start, Some(bytes), rustix::fs::Advice::DontNeed);
    }
}

/// Lowers the share of a busy processor that the calling thread gets, and the threads that it starts. It cannot be undone.
///
/// Do not use it in the process that takes writes: the log could wait for a lock that such a thread holds.
pub fn lower_thread_priority(nice_increment: i32) {
    let _ = rustix::process::nice(nice_increment);
}
