//! Serves allocations from the disk when the memory is used up, so that the work can still end in an ordinary way.
//!
//! One operation can request gigabytes, for example to repeat a long value for each row of a batch. If the allocator
//! refused, the process would end, with the sessions of all users. So such a block is a mapped file without a name. The
//! system can evict its pages like those of any file. The block still counts for its statement, which is therefore
//! interrupted, and frees the block when that operation returns.
//!
//! The allocator calls this module, so it does not allocate.
#![expect(unsafe_code, reason = "an allocator has no safe interface")]

mod small_blocks;

use std::alloc::Layout;
use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;
use std::ptr::null_mut;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

pub(crate) use self::small_blocks::close as close_segment;
use crate::counters;

/// A smaller block shares its file with others.
const BLOCK_BYTES_MIN: usize = 64 << 10;
/// Each mapping has at least this alignment.
const PAGE_BYTES: usize = 4096;

/// With the limit for all its files.
static DIRECTORY: OnceLock<(File, u64)> = OnceLock::new();
static MAPPED_BYTES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static PREFERS_DISK: Cell<bool> = const { Cell::new(false) };
}

/// Lets the allocator create files in `directory`, with up to `bytes_max` in total.
pub fn allow_overflow(directory: &Path, bytes_max: u64) -> io::Result<()> {
    let directory = File::open(directory)?;
    DIRECTORY.get_or_init(|| (directory, bytes_max));
    Ok(())
}

/// Runs `allocate`, whose large blocks should be on the disk even if there is memory for them.
pub fn allocate_on_disk(allocate: impl FnOnce()) {
    PREFERS_DISK.set(true);
    allocate();
    PREFERS_DISK.set(false);
}

/// Whether a block of `bytes`, of which `added_bytes` are new, belongs on the disk.
#[inline]
pub(crate) fn is_needed(bytes: usize, added_bytes: usize) -> bool {
    match bytes + counters::ID_BYTES {
        ..BLOCK_BYTES_MIN => counters::is_overflowing(),
        _ => PREFERS_DISK.get() || counters::lacks_memory(added_bytes),
    }
}

/// A block of zeros. `None` if the disk has no room for it.
#[cold]
pub(crate) fn map(layout: Layout) -> Option<*mut u8> {
    match layout.size() {
        _ if layout.align() > PAGE_BYTES => None,
        ..BLOCK_BYTES_MIN => small_blocks::allocate(layout).or_else(|| {
            counters::end_overflow();
            None
        }),
        _ => map_file(layout),
    }
}

/// # Safety
/// [`map`] must have returned `block` for this layout, and the block must not be used afterwards.
#[cold]
pub(crate) unsafe fn unmap(block: *mut u8, layout: Layout) {
    match layout.size() {
        ..BLOCK_BYTES_MIN => unsafe { small_blocks::free(block, layout) },
        _ => unsafe { unmap_file(block, layout) },
    }
}

/// The log is on the same disk, so the files take at most half of the space that would be free without them.
fn map_file(layout: Layout) -> Option<*mut u8> {
    let (directory, bytes_max) = DIRECTORY.get()?;
    let disk = rustix::fs::fstatvfs(directory).ok()?;
    let bytes = layout.size() as u64;
    let bytes_max = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(bytes).min(*bytes_max);
    MAPPED_BYTES.try_update(Relaxed, Relaxed, |total| Some(total + bytes).filter(|total| *total <= bytes_max)).ok()?;

    let block = daybook_world::platform().unnamed_file(directory.as_fd(), bytes).map(|file| {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: The system chooses the address, and nothing else can open the file.
        unsafe { libc::mmap(null_mut(), layout.size(), access, libc::MAP_SHARED, file.as_raw_fd(), 0) }
    });
    let block = block.filter(|block| *block != libc::MAP_FAILED);
    if block.is_none() {
        MAPPED_BYTES.fetch_sub(bytes, Relaxed);
    }
    block.map(<*mut libc::c_void>::cast)
}

/// # Safety
/// [`map_file`] must have returned `block` for this layout, and the block must not be used afterwards.
unsafe fn unmap_file(block: *mut u8, layout: Layout) {
    unsafe { libc::munmap(block.cast(), layout.size()) };
    MAPPED_BYTES.fetch_sub(layout.size() as u64, Relaxed);
}
