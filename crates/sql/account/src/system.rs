//! Safe wrappers for the calls of the C library with which the SQL process handles a crash: catching fatal signals such
//! as a stack overflow, and exiting at once. They are used inside signal handlers and the allocator, so none of them
//! allocates.
#![expect(unsafe_code, reason = "these calls have no safe interface")]

use std::ffi::{c_int, c_void};
use std::io;

pub(crate) fn exit_immediately(status: i32) -> ! {
    // SAFETY: It has no requirements.
    unsafe { libc::_exit(status) }
}

/// Replaces Rust's handler of stack overflows, and uses the alternate stack that Rust gives each thread. That handler
/// aborts, and the alternate stack can be too small for a second signal.
pub(crate) fn handle_fatal_signals() -> io::Result<()> {
    extern "C" fn handle(signal: c_int, info: &libc::siginfo_t, _: *mut c_void) {
        // SAFETY: A code that is not positive means that a process sent the signal, so there is a sender.
        let is_from_outside = info.si_code <= 0 && unsafe { info.si_pid() } as u32 != std::process::id();
        crate::fatal::on_signal(signal, is_from_outside)
    }

    for signal in [libc::SIGSEGV, libc::SIGBUS, libc::SIGABRT, libc::SIGILL, libc::SIGFPE] {
        // SAFETY: Zeros are a valid action. The handler has the signature for SA_SIGINFO, uses only atomics and system
        // calls, and does not return.
        let status = unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handle as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigfillset(&mut action.sa_mask);
            libc::sigaction(signal, &action, std::ptr::null_mut())
        };
        if status != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}
