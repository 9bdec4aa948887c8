//! Counters in memory that two processes share. Reading one needs no system call.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicU64;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, fcntl_get_seals, fstat, ftruncate, memfd_create};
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
        let descriptor = memfd_create("daybook-counters", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        ftruncate(&descriptor, (count * size_of::<AtomicU64>()) as u64)?;
        fcntl_add_seals(&descriptor, SealFlags::SHRINK)?;
        Self::open(descriptor)
    }

    /// Fails for a descriptor that is not from [`Self::create`].
    #[expect(unsafe_code, reason = "shared memory has no safe interface")]
    pub fn open(descriptor: OwnedFd) -> io::Result<Self> {
        if !fcntl_get_seals(&descriptor)?.contains(SealFlags::SHRINK) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let bytes = fstat(&descriptor)?.st_size as usize;
        let access = ProtFlags::READ | ProtFlags::WRITE;

        // SAFETY: The kernel chooses an unused, page-aligned address. The mapping is never removed, and the seal keeps
        // the file from shrinking. Every bit pattern is a valid counter, and all access is atomic.
        let values = unsafe {
            let start = mmap(std::ptr::null_mut(), bytes, access, MapFlags::SHARED, &descriptor, 0)?;
            std::slice::from_raw_parts(start.cast::<AtomicU64>(), bytes / size_of::<AtomicU64>())
        };
        Ok(Self { descriptor, values })
    }
}
