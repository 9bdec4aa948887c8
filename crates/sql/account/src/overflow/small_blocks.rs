//! Serves small allocations from the disk, for an operation that builds millions of them, such as the tree of a large
//! JSON document.
//!
//! A thread cuts its blocks from a *segment*, which is one mapped file. No block is used twice, and the segment is unmapped
//! when its last block is freed. Each block is followed by its distance from the start of the segment, where the number of
//! its users is.

use std::alloc::Layout;
use std::cell::Cell;
use std::ptr::null_mut;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};

use super::{BLOCK_BYTES_MIN, PAGE_BYTES};

const SEGMENT: Layout = match Layout::from_size_align(4 << 20, PAGE_BYTES) {
    Ok(layout) => layout,
    Err(_) => panic!("a page is a power of two"),
};
const _: () = assert!(2 * BLOCK_BYTES_MIN < SEGMENT.size());

thread_local! {
    /// The segment of this thread, which counts as one of its users, and its first free byte.
    static OPEN: Cell<(*mut u8, usize)> = const { Cell::new((null_mut(), 0)) };
}

/// A block of zeros with less than [`BLOCK_BYTES_MIN`].
pub(super) fn allocate(layout: Layout) -> Option<*mut u8> {
    let end_of = |free: usize| free.next_multiple_of(layout.align()) + layout.size() + size_of::<u32>();
    let (mut segment, mut free) = OPEN.get();
    if segment.is_null() || end_of(free) > SEGMENT.size() {
        close();
        segment = super::map_file(SEGMENT)?;
        free = size_of::<AtomicUsize>();
        // SAFETY: The segment has just been mapped.
        unsafe { users(segment) }.store(1, Relaxed);
    }

    let start = free.next_multiple_of(layout.align());
    OPEN.set((segment, end_of(free)));
    // SAFETY: This thread is a user of the segment, and the block and its distance end within it.
    unsafe {
        users(segment).fetch_add(1, Relaxed);
        segment.add(start + layout.size()).cast::<u32>().write_unaligned(start as u32);
        Some(segment.add(start))
    }
}

/// # Safety
/// [`allocate`] must have returned `block` for this layout, and the block must not be used afterwards.
pub(super) unsafe fn free(block: *mut u8, layout: Layout) {
    unsafe {
        let distance = block.add(layout.size()).cast::<u32>().read_unaligned();
        leave(block.sub(distance as usize));
    }
}

/// Call it when this thread takes its small blocks from memory again.
pub(crate) fn close() {
    let (segment, _) = OPEN.replace((null_mut(), 0));
    if !segment.is_null() {
        // SAFETY: This thread was a user of the segment.
        unsafe { leave(segment) };
    }
}

/// # Safety
/// The caller must be a user of the segment, and is none afterwards.
unsafe fn leave(segment: *mut u8) {
    if unsafe { users(segment) }.fetch_sub(1, AcqRel) == 1 {
        unsafe { super::unmap_file(segment, SEGMENT) };
    }
}

/// # Safety
/// The segment must stay mapped while the result is used.
unsafe fn users<'a>(segment: *mut u8) -> &'a AtomicUsize {
    unsafe { AtomicUsize::from_ptr(segment.cast()) }
}
