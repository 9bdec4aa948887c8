//! Threads that nobody waits for.
//!
//! Dropping a `JoinHandle` detaches its thread. If the thread ends at that moment, glibc can read its stack after
//! unmapping it, and the process ends with SIGSEGV (glibc bug 19951). Large stacks, such as those of SQL, are unmapped
//! soonest. So a thread is either joined or started here.

use std::io;
use std::mem::ManuallyDrop;
use std::sync::mpsc;
use std::thread::Builder;

/// Runs `work` on a new thread, which is detached before `work` begins.
///
/// # Errors
/// If the system cannot start a thread. `work` is then dropped.
pub fn spawn_detached(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let (detaching, detached) = mpsc::channel::<()>();
    let thread = Builder::new().name(name.to_owned()).spawn(move || {
        let _ = detached.recv();
        work();
    })?;
    drop(thread);
    drop(detaching);
    Ok(())
}

/// Drops `value` on a new thread, for values whose `drop` blocks. If no thread can be started, it is leaked.
///
/// Use it to end a Tokio runtime without waiting: `drop` joins the runtime's threads, whereas `shutdown_background`
/// detaches them while they are ending.
pub fn drop_in_background<T: Send + 'static>(value: T) {
    let value = ManuallyDrop::new(value);
    let _ = spawn_detached("drop", move || drop(ManuallyDrop::into_inner(value)));
}

#[cfg(test)]
mod tests;
