//! The global allocator: mimalloc, with the id of the allocating account after each block.
//!
//! A block is therefore subtracted from the right account, whichever thread frees it. Either all blocks of a process have
//! an id or none has, so the first allocation decides whether the process counts.
//!
//! An *account* counts the memory of one statement or view. `counters::charge` adds a block to the account for which
//! the thread works, and returns `None` if the allocation must be refused. A block that the memory has no room for
//! comes from `overflow` instead of mimalloc, which its id records.
#![expect(unsafe_code, reason = "an allocator has no safe interface")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::CStr;
use std::ptr::null_mut;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use mimalloc::MiMalloc;

use crate::counters::{self, AccountId};
use crate::overflow;

const UNDECIDED: u8 = 0;
const PLAIN: u8 = 1;
const COUNTING: u8 = 2;

static MODE: AtomicU8 = AtomicU8::new(UNDECIDED);

/// The allocator that charges memory to accounts. It counts only in a process named `process_name`. In others, it adds
/// one comparison to each call.
#[derive(Debug)]
pub struct CountingAllocator {
    /// The `argv[0]` of a process that counts.
    pub process_name: &'static CStr,
}

pub(crate) fn is_counting() -> bool {
    MODE.load(Relaxed) == COUNTING
}

// SAFETY: The mode never changes after the first allocation, so mimalloc gets the same layout for a block in every call.
// In a process that counts, that layout has room for the id after the caller's bytes. Counting does not unwind.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let allocate = |layout| unsafe { MiMalloc.alloc(layout) };
        if self.is_plain() { allocate(layout) } else { unsafe { new_block(layout, allocate) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let allocate = |layout| unsafe { MiMalloc.alloc_zeroed(layout) };
        if self.is_plain() { allocate(layout) } else { unsafe { new_block(layout, allocate) } }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if self.is_plain() {
            return unsafe { MiMalloc.dealloc(block, layout) };
        }

        let (id, extended) = unsafe { account_of(block, layout) };
        if id.is_on_disk() {
            counters::release_on_disk(id, extended.size());
            return unsafe { overflow::unmap(block, extended) };
        }
        counters::release(id, extended.size() as isize);
        unsafe { MiMalloc.dealloc(block, extended) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if self.is_plain() {
            return unsafe { MiMalloc.realloc(block, layout, size) };
        }

        let (id, old) = unsafe { account_of(block, layout) };
        if id.is_on_disk() || size > layout.size() && overflow::is_needed(size, size - layout.size()) {
            let moved = unsafe { self.alloc(Layout::from_size_align_unchecked(size, layout.align())) };
            if !moved.is_null() {
                unsafe { moved.copy_from_nonoverlapping(block, size.min(layout.size())) };
                unsafe { self.dealloc(block, layout) };
            }
            return moved;
        }

        counters::release(id, old.size() as isize);
        let moved = unsafe { counted(size, old.align(), |new| MiMalloc.realloc(block, old, new.size())) };
        if moved.is_null() {
            counters::add(id, old.size() as isize);
        }
        moved
    }
}

impl CountingAllocator {
    fn is_plain(&self) -> bool {
        let mode = MODE.load(Relaxed);
        mode == PLAIN || (mode == UNDECIDED && self.decide() == PLAIN)
    }

    #[cold]
    fn decide(&self) -> u8 {
        let mode = if daybook_world::process_has_name(self.process_name) { COUNTING } else { PLAIN };
        MODE.compare_exchange(UNDECIDED, mode, Relaxed, Relaxed).err().unwrap_or(mode)
    }
}

/// # Safety
/// As for [`counted`].
unsafe fn new_block(layout: Layout, allocate: impl FnOnce(Layout) -> *mut u8) -> *mut u8 {
    let size = layout.size();
    if overflow::is_needed(size, size)
        && let Ok(extended) = Layout::from_size_align(size + size_of::<AccountId>(), layout.align())
        && let Some(block) = overflow::map(extended)
    {
        unsafe { block.add(size).cast::<AccountId>().write_unaligned(counters::charge_on_disk(extended.size())) };
        return block;
    }
    unsafe { counted(size, layout.align(), allocate) }
}

/// # Safety
/// `allocate` must return null, or a block with the layout that it receives.
unsafe fn counted(size: usize, align: usize, allocate: impl FnOnce(Layout) -> *mut u8) -> *mut u8 {
    let Ok(extended) = Layout::from_size_align(size + size_of::<AccountId>(), align) else { return null_mut() };
    let Some(id) = counters::charge(extended.size() as isize) else { return null_mut() };

    let block = allocate(extended);
    if block.is_null() {
        counters::release(id, extended.size() as isize);
    } else {
        unsafe { block.add(size).cast::<AccountId>().write_unaligned(id) };
    }
    block
}

/// The account of a block, and the block's real layout.
///
/// # Safety
/// The block must be from [`new_block`] or [`counted`], with the size and alignment of `layout`.
unsafe fn account_of(block: *mut u8, layout: Layout) -> (AccountId, Layout) {
    let id = unsafe { block.add(layout.size()).cast::<AccountId>().read_unaligned() };
    let extended = unsafe { Layout::from_size_align_unchecked(layout.size() + size_of::<AccountId>(), layout.align()) };
    (id, extended)
}
