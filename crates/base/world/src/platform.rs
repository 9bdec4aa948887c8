//! The system calls that differ between Linux and other Unix systems, such as macOS.
//!
//! Each method of [`Platform`] has a portable fallback, which `linux.rs` replaces. The fallbacks are compiled on every
//! system. The feature `portable` selects them on Linux too, so that the suites can test them there.
#![expect(unsafe_code, reason = "some of these calls have no safe interface")]

#[cfg(target_os = "linux")]
pub(crate) mod linux;
#[cfg(test)]
mod tests;

use std::ffi::{CStr, c_char};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{BorrowedFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::net::RecvFlags;

/// The size of the buffer with which a fallback copies or fills a file.
const BUFFER_BYTES: usize = 64 * 1024;

/// Returns the calls for the system on which the program runs.
pub fn platform() -> &'static dyn Platform {
    #[cfg(target_os = "linux")]
    if !cfg!(feature = "portable") {
        return &linux::Linux;
    }
    &Portable
}

/// Uses all fallbacks.
struct Portable;

impl Platform for Portable {}

/// Calls for files, sockets, threads, processes and the machine, in this order.
///
/// A method without a result is a hint. If the system lacks or refuses it, the method does nothing. A method that
/// returns an `Option` returns `None` if the system does not report the value.
pub trait Platform {
    /// Extends a file to at least `bytes`, and assigns disk space to the new part. The fallback writes zeros.
    fn allocate(&self, file: &File, bytes: u64) -> io::Result<()> {
        let zeros = vec![0; BUFFER_BYTES];
        for at in (file.metadata()?.len()..bytes).step_by(BUFFER_BYTES) {
            let length = (bytes - at).min(BUFFER_BYTES as u64);
            file.write_all_at(&zeros[..length as usize], at)?;
        }
        Ok(())
    }

    /// Removes a range of a file from the page cache. Pages that are not written yet, or are being sent, remain.
    fn evict(&self, _file: &File, _range: Range<u64>) {}

    /// Reads the first block of a file without the page cache, and so waits behind the requests that its disk has queued.
    fn wait_for_disk(&self, _file: &Path) {}

    /// Whether a read has failed because the file system found a wrong checksum.
    fn is_checksum_error(&self, code: Errno) -> bool {
        code == Errno::BADMSG
    }

    /// Creates a file that has no name and disappears when it is closed. On Linux it needs no writable directory.
    fn anonymous_file(&self) -> io::Result<File> {
        tempfile::tempfile()
    }

    /// Creates a file of `bytes` in `directory`, with disk space but without a name. It uses no memory of the heap, so an
    /// allocator can call it. The fallback creates none.
    fn unnamed_file(&self, _directory: BorrowedFd<'_>, _bytes: u64) -> Option<File> {
        None
    }

    /// Keeps a file from [`Self::anonymous_file`] from becoming shorter. The fallback does not enforce this.
    fn forbid_shrinking(&self, _file: BorrowedFd<'_>) -> io::Result<()> {
        Ok(())
    }

    /// Sends at most `bytes` of a file from position `at`, and returns how many were sent: 0 at the end of the file.
    /// Fails with `WouldBlock` if the socket is full. The fallback copies the bytes through a buffer.
    fn send_file(&self, socket: BorrowedFd<'_>, file: BorrowedFd<'_>, at: u64, bytes: usize) -> io::Result<usize> {
        let mut buffer = vec![0; bytes.min(BUFFER_BYTES)];
        let read = retry_on_intr(|| rustix::io::pread(file, &mut buffer[..], at))?;
        Ok(retry_on_intr(|| rustix::io::write(socket, &buffer[..read]))?)
    }

    /// Closes a TCP connection whose sent data stays unacknowledged for this long. The fallback keeps the system's limit.
    fn set_tcp_user_timeout(&self, _socket: BorrowedFd<'_>, _timeout_ms: u32) -> Result<(), Errno> {
        Ok(())
    }

    /// Whether the peer has closed a socket. The fallback notices this only after all earlier input has been read.
    fn is_disconnected(&self, socket: RawFd) -> bool {
        let mut byte = 0_u8;
        // SAFETY: The pointer is valid for one byte. The call takes no input from the descriptor, which may be closed.
        let read = unsafe { libc::recv(socket, (&raw mut byte).cast(), 1, libc::MSG_PEEK | libc::MSG_DONTWAIT) };
        let kind = io::Error::last_os_error().kind();
        read == 0 || read < 0 && !matches!(kind, io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
    }

    /// The flags with which recvmsg(2) marks received descriptors as close-on-exec. If they are empty, the caller must.
    fn close_on_exec_flags(&self) -> RecvFlags {
        RecvFlags::empty()
    }

    /// Sets how long the calling thread runs before another one gets the processor. Its share of the time does not change.
    fn set_slice(&self, _slice: Duration) {}

    /// Lowers the share of a busy processor that the calling thread gets, and the threads that it starts. It cannot be undone.
    ///
    /// Do not use it in the process that takes writes: the log could wait for a lock that such a thread holds.
    fn lower_thread_priority(&self, _nice_increment: i32) {}

    /// Returns how much the calling thread has used the disk. The fallback returns zeros.
    fn thread_usage(&self) -> ThreadUsage {
        ThreadUsage { loaded_bytes: 0, waits: 0 }
    }

    /// Returns the clock that counts the processor time of the calling thread.
    fn thread_clock(&self) -> Option<CpuClock> {
        None
    }

    /// Returns a path that starts the running program. On Linux, it still does after an upgrade has replaced the file.
    fn this_program(&self) -> io::Result<PathBuf> {
        std::env::current_exe()
    }

    /// Names the calling process, and asks the kernel to end it with its parent, and first if memory runs out.
    /// The fallback does nothing, so the process must also end itself when it loses the connection to its parent.
    fn become_expendable_child(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }

    /// Returns the resident memory of a process, without mapped files.
    fn resident_bytes(&self, _pid: u32) -> Option<u64> {
        None
    }

    /// Returns the memory of the machine, or the limit of the container if that is lower.
    fn memory_bytes(&self) -> Option<u64> {
        // SAFETY: The call has no requirements.
        let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
        Some(u64::try_from(pages).ok()? * rustix::param::page_size() as u64)
    }

    /// Returns the time since the machine started, including suspensions. On macOS, the monotonic clock counts them.
    fn uptime(&self) -> Option<Duration> {
        read_clock(libc::CLOCK_MONOTONIC)
    }

    /// Returns the sum of the times that all processors were idle or waited for the disk.
    fn idle_time(&self) -> Option<Duration> {
        None
    }

    /// Returns a text that changes whenever the machine starts.
    fn boot_id(&self) -> Option<String> {
        None
    }
}

/// Totals of one thread.
pub struct ThreadUsage {
    /// Bytes that were requested from a disk, including those that the kernel reads ahead.
    pub loaded_bytes: u64,
    /// How often the thread has blocked.
    pub waits: u64,
}

/// The processor time of one thread, which other threads can read.
#[derive(Clone, Copy)]
pub struct CpuClock(libc::clockid_t);

impl CpuClock {
    /// Returns the time that the thread has used, or `None` if the thread has ended.
    pub fn read(self) -> Option<Duration> {
        read_clock(self.0)
    }
}

/// Whether the process was started with `name` as `argv[0]`. It does not allocate, so an allocator can call it.
pub fn process_has_name(name: &CStr) -> bool {
    #[cfg(target_os = "linux")]
    let own: *const c_char = linux::process_name();
    // SAFETY: The call has no requirements, and the list always has a first entry.
    #[cfg(target_os = "macos")]
    let own: *const c_char = unsafe { **libc::_NSGetArgv() };

    // SAFETY: The C library sets this to a terminated string before any Rust code runs, and nothing changes it.
    !own.is_null() && unsafe { CStr::from_ptr(own) } == name
}

fn read_clock(clock: libc::clockid_t) -> Option<Duration> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: The pointer is valid. The call fails if the clock does not exist.
    let status = unsafe { libc::clock_gettime(clock, &raw mut time) };
    (status == 0).then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}
