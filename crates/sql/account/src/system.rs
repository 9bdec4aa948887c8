//! Safe functions for the calls of the C library that this crate needs. None of them allocates.
#![expect(unsafe_code, reason = "these calls have no safe interface")]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

unsafe extern "C" {
    /// `argv[0]`, in glibc and musl.
    static program_invocation_name: *const c_char;
}

/// The processor time of one thread, which other threads can read.
#[derive(Clone, Copy)]
pub(crate) struct CpuClock(libc::clockid_t);

impl CpuClock {
    pub fn of_this_thread() -> Option<Self> {
        let mut clock = 0;
        // SAFETY: The thread exists, and the pointer is valid.
        (unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &mut clock) } == 0).then_some(Self(clock))
    }

    pub fn read(self) -> Option<Duration> {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: The pointer is valid. The call fails if the thread has ended.
        let status = unsafe { libc::clock_gettime(self.0, &mut time) };
        (status == 0).then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
    }
}

pub(crate) fn has_name(name: &CStr) -> bool {
    // SAFETY: The C library sets this to a terminated string before any Rust code runs, and nothing changes it.
    unsafe { !program_invocation_name.is_null() && CStr::from_ptr(program_invocation_name) == name }
}

/// Also true if input that precedes the end has not been read yet.
pub(crate) fn is_disconnected(socket: RawFd) -> bool {
    let mut request = libc::pollfd { fd: socket, events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: The pointer is valid for one entry. The call has no effect on the descriptor, which may be closed.
    unsafe { libc::poll(&mut request, 1, 0) > 0 }
}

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
