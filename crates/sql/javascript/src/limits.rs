//! The limits of work, memory and stack for one call of a SQL function in JavaScript, which the engine QuickJS runs.
//!
//! QuickJS does not reach a limit at the same point each time: the size of a stack frame depends on the compiler, and
//! the heap can hold garbage of earlier calls. It also reports a lack of memory or stack as an ordinary exception. With
//! `try { recurse() } catch { return depth }`, two servers of a cluster could therefore store different numbers in the
//! same view.
//!
//! So each limit is recorded in a [`Meter`], which the code cannot reach, and the outcome of such a call is discarded:
//!
//! - Work: QuickJS calls [`Meter::must_stop`] at regular intervals.
//! - Memory: all of it comes from [`MeteredAllocator`].
//! - Stack: QuickJS passes each new error to `Error.prepareStackTrace` before the code can catch it. That is
//!   [`trace_error`], and calling a function in Rust needs no further check of the stack.
#![expect(unsafe_code, reason = "an allocator and these calls of QuickJS have no safe interface")]

use std::cell::Cell;
use std::mem::MaybeUninit;
use std::ptr::null_mut;
use std::rc::Rc;
use std::time::Duration;

use rquickjs::allocator::{Allocator, RustAllocator};
use rquickjs::function::This;
use rquickjs::{Array, Ctx, Function, Object, Value, qjs};
use thiserror::Error;

/// A step is a call, a branch, or an iteration of a loop or of a regular expression.
const STEPS_MAX: u64 = 50_000_000;
/// `JS_INTERRUPT_COUNTER_INIT` of QuickJS.
const STEPS_PER_CHECK: u64 = 10_000;
/// One step can be slow, such as a search in a long string. A busy machine does not increase this time.
const PROCESSOR_TIME_MAX: Duration = Duration::from_secs(10);
const HEAP_BYTES_MAX: usize = 64 << 20;
/// Allocations up to this size succeed a little longer, so that QuickJS can end the call in an orderly way.
const SMALL_BYTES_MAX: usize = 64 << 10;
const RESERVE_BYTES: usize = 16 << 20;
/// Half of the stack that a thread has by default.
pub(crate) const STACK_BYTES_MAX: usize = 1 << 20;

/// The name of the function's code in stack traces.
pub(crate) const FILE_NAME: &str = "function";
/// The messages of the interpreter and of the compiler of regular expressions.
const STACK_MESSAGES: [&str; 2] = ["Maximum call stack size exceeded", "stack overflow"];

/// What has ended a call.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum Limit {
    #[error("the limit of {STEPS_MAX} steps or {} seconds", PROCESSOR_TIME_MAX.as_secs())]
    Work,
    #[error("the limit of {} MiB of memory", HEAP_BYTES_MAX >> 20)]
    Memory,
    #[error("the limit of {} MiB of stack", STACK_BYTES_MAX >> 20)]
    Stack,
    #[error("a request to cancel it")]
    Canceled,
}

/// What one engine uses.
#[derive(Default)]
pub(crate) struct Meter {
    /// The first limit that was reached. It is never reset, because the engine is not used again.
    pub reached: Cell<Option<Limit>>,
    pub heap_bytes: Cell<usize>,
    /// The line of the latest exception in this call.
    pub thrown_at: Cell<Option<usize>>,
    pub has_promise: Cell<bool>,
    steps: Cell<u64>,
    /// The processor time of the thread at the first check in this call.
    started: Cell<Option<Duration>>,
    is_canceled: Cell<Option<fn() -> bool>>,
}

pub(crate) struct MeteredAllocator(pub Rc<Meter>);

impl Meter {
    /// Starts the limits of work and stack again.
    pub fn begin_call(&self, context: &Ctx<'_>, is_canceled: fn() -> bool) {
        self.steps.set(0);
        self.started.set(None);
        self.thrown_at.set(None);
        self.is_canceled.set(Some(is_canceled));
        // SAFETY: The context is alive, and only this thread uses its runtime.
        unsafe { qjs::JS_UpdateStackTop(qjs::JS_GetRuntime(context.as_raw().as_ptr())) };
    }

    pub fn must_stop(&self) -> bool {
        let now = processor_time();
        let started = self.started.get().unwrap_or(now);
        self.started.set(Some(started));
        self.steps.set(self.steps.get() + STEPS_PER_CHECK);

        if self.steps.get() > STEPS_MAX || now.saturating_sub(started) > PROCESSOR_TIME_MAX {
            self.reach(Limit::Work);
        } else if self.is_canceled.get().is_some_and(|is_canceled| is_canceled()) {
            self.reach(Limit::Canceled);
        }
        self.reached.get().is_some()
    }

    fn reach(&self, limit: Limit) {
        self.reached.set(self.reached.get().or(Some(limit)));
    }

    /// Whether the heap may grow by `bytes`.
    fn admits(&self, bytes: usize) -> bool {
        let total = self.heap_bytes.get().saturating_add(bytes);
        if total <= HEAP_BYTES_MAX {
            return true;
        }
        self.reach(Limit::Memory);
        bytes <= SMALL_BYTES_MAX && total <= HEAP_BYTES_MAX + RESERVE_BYTES
    }
}

/// Records an overflow of the stack, and the line at which `error` was thrown. Returns the text of `error.stack`.
pub(crate) fn trace_error<'js>(meter: &Meter, error: &Value<'js>, frames: &Value<'js>) -> String {
    if own_message(error).is_some_and(|message| STACK_MESSAGES.contains(&message.as_str())) {
        meter.reach(Limit::Stack);
    }

    // The methods of a frame fail only if the stack or the memory is exhausted.
    let line = frames.as_array().map_or(Ok(None), first_line).unwrap_or_else(|_| {
        meter.reach(Limit::Stack);
        None
    });
    meter.thrown_at.set(line);
    line.map(|line| format!("    at line {line}\n")).unwrap_or_default()
}

/// The line of the innermost frame that is in the function's own code.
fn first_line(frames: &Array<'_>) -> rquickjs::Result<Option<usize>> {
    for frame in frames.iter::<Object<'_>>() {
        let frame = frame?;
        let file: Option<String> = frame.get::<_, Function<'_>>("getFileName")?.call((This(frame.clone()),))?;
        if file.as_deref() == Some(FILE_NAME) {
            let line: Option<i32> = frame.get::<_, Function<'_>>("getLineNumber")?.call((This(frame.clone()),))?;
            return Ok(line.and_then(|line| usize::try_from(line).ok()));
        }
    }
    Ok(None)
}

/// Reads the message without calling a getter. QuickJS does not report the errors of code that runs during a trace.
fn own_message(error: &Value<'_>) -> Option<String> {
    if !error.is_error() {
        return None;
    }
    let context = error.ctx();
    let mut found = MaybeUninit::<qjs::JSPropertyDescriptor>::uninit();

    // SAFETY: `error` is an object of this context. If the property exists, QuickJS fills `found` with values that we own.
    let [message, _getter, _setter] = unsafe {
        let name = qjs::JS_ATOM_message as qjs::JSAtom;
        if qjs::JS_GetOwnProperty(context.as_raw().as_ptr(), found.as_mut_ptr(), error.as_raw(), name) != 1 {
            return None;
        }
        let found = found.assume_init();
        [found.value, found.getter, found.setter].map(|value| Value::from_raw(context.clone(), value))
    };
    message.as_string()?.to_string().ok()
}

fn processor_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: The call only writes to `time`.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

impl MeteredAllocator {
    /// Counts a block that [`RustAllocator`] has just returned in place of `freed_bytes`.
    fn counted(&self, block: *mut u8, freed_bytes: usize) -> *mut u8 {
        if block.is_null() {
            self.0.reach(Limit::Memory);
        } else {
            // SAFETY: The block is from that allocator.
            let bytes = unsafe { RustAllocator::usable_size(block) };
            self.0.heap_bytes.set(self.0.heap_bytes.get() + bytes - freed_bytes);
        }
        block
    }
}

// SAFETY: Every block comes from `RustAllocator` and returns to it.
unsafe impl Allocator for MeteredAllocator {
    fn alloc(&mut self, size: usize) -> *mut u8 {
        if self.0.admits(size) { self.counted(RustAllocator.alloc(size), 0) } else { null_mut() }
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        let bytes = count.saturating_mul(size);
        if bytes > 0 && self.0.admits(bytes) { self.counted(RustAllocator.calloc(count, size), 0) } else { null_mut() }
    }

    unsafe fn dealloc(&mut self, block: *mut u8) {
        // SAFETY: The caller passes a block of this allocator.
        unsafe {
            self.0.heap_bytes.set(self.0.heap_bytes.get() - RustAllocator::usable_size(block));
            RustAllocator.dealloc(block);
        }
    }

    unsafe fn realloc(&mut self, block: *mut u8, size: usize) -> *mut u8 {
        if block.is_null() {
            return self.alloc(size);
        }
        // SAFETY: The caller passes a block of this allocator.
        unsafe {
            let old_size = RustAllocator::usable_size(block);
            if size > old_size && !self.0.admits(size - old_size) {
                return null_mut();
            }
            self.counted(RustAllocator.realloc(block, size), old_size)
        }
    }

    unsafe fn usable_size(block: *mut u8) -> usize {
        // SAFETY: The caller passes a block of this allocator.
        unsafe { RustAllocator::usable_size(block) }
    }
}
