//! Atomic counters in memory that the node and its SQL process both map.
//!
//! Reading one needs no system call. The SQL process thus checks before each statement whether its copies of the
//! metadata are current, and the node sees whether its child still runs.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::AtomicU64;

use daybook_world::platform;
use rustix::fs::fstat;
use rustix::mm::{MapFlags, ProtFlags, mmap};

/// The memory stays mapped until the process ends, so create it once.
#[derive(Debug)]
pub struct SharedCounters {
    /// For [`Self::open`] in the other process.
    pub descriptor: OwnedFd,
    pub values: &'static [AtomicU64],
}

impl SharedCounters {
    /// `count` counters with the value 0.
    pub fn create(count: usize) -> io::Result<Self> {
        let file = platform().anonymous_file()?;
        file.set_len((count * size_of::<AtomicU64>()) as u64)?;
        Self::open(file.into())
    }

    /// Maps the counters that the other process has made with [`Self::create`].
    #[expect(unsafe_code, reason = "shared memory has no safe interface")]
    pub fn open(descriptor: OwnedFd) -> io::Result<Self> {
        platform().forbid_shrinking(descriptor.as_fd())?;
        let bytes = fstat(&descriptor)?.st_size as usize;
        let access = ProtFlags::READ | ProtFlags::WRITE;

        // SAFETY: The kernel chooses an unused, page-aligned address. The mapping is never removed, and neither process
        // shortens the file, which has no name. Every bit pattern is a valid counter, and all access is atomic.
        let values = unsafe {
            let start = mmap(std::ptr::null_mut(), bytes, access, MapFlags::SHARED, &descriptor, 0)?;
            std::slice::from_raw_parts(start.cast::<AtomicU64>(), bytes / size_of::<AtomicU64>())
        };
        Ok(Self { descriptor, values })
    }
}
