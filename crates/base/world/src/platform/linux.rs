//! The implementation of [`Platform`] for Linux.
//!
//! It has the system calls that other Unix systems lack, for example to preallocate a file, to evict it from the page
//! cache, or to change how a thread is scheduled. The trait describes each method, and has a portable fallback for it.

use std::ffi::c_char;
use std::fs::{File, read_to_string};
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::os::fd::{BorrowedFd, RawFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Advice, FallocateFlags, MemfdFlags, Mode, OFlags, SealFlags};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::RecvFlags;
use rustix::process::{Signal, set_parent_process_death_signal};

use super::{CpuClock, Platform, ThreadUsage};

/// The unit of `ru_inblock` in getrusage(2).
const BLOCK_BYTES: u64 = 512;
/// `SCHED_FLAG_RESET_ON_FORK` in sched_setattr(2).
const RESET_ON_FORK: u64 = 1;
/// The unit of `/proc/stat`.
const TICK_MS: u64 = 10;

pub(super) struct Linux;

impl Platform for Linux {
    fn allocate(&self, file: &File, bytes: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)?)
    }

    fn unnamed_file(&self, directory: BorrowedFd<'_>, bytes: u64) -> Option<File> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(directory, c".", flags, Mode::RUSR | Mode::WUSR).ok()?);
        self.allocate(&file, bytes).is_ok().then_some(file)
    }

    fn evict(&self, file: &File, range: Range<u64>) {
        if let Some(bytes) = NonZero::new(range.end - range.start) {
            let _ = rustix::fs::fadvise(file, range.start, Some(bytes), Advice::DontNeed);
        }
    }

    fn wait_for_disk(&self, file: &Path) {
        /// Direct I/O needs a buffer that is aligned to the blocks of the device.
        #[repr(align(4096))]
        struct Block([u8; 4096]);

        if let Ok(file) = rustix::fs::open(file, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()) {
            let mut block = Block([0; 4096]);
            let _ = rustix::io::read(file, &mut block.0);
        }
    }

    fn is_checksum_error(&self, code: Errno) -> bool {
        matches!(code, Errno::BADMSG | Errno::UCLEAN)
    }

    fn anonymous_file(&self) -> io::Result<File> {
        Ok(rustix::fs::memfd_create("daybook", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?.into())
    }

    fn forbid_shrinking(&self, file: BorrowedFd<'_>) -> io::Result<()> {
        Ok(rustix::fs::fcntl_add_seals(file, SealFlags::SHRINK)?)
    }

    fn send_file(&self, socket: BorrowedFd<'_>, file: BorrowedFd<'_>, mut at: u64, bytes: usize) -> io::Result<usize> {
        Ok(retry_on_intr(|| rustix::fs::sendfile(socket, file, Some(&mut at), bytes))?)
    }

    fn set_tcp_user_timeout(&self, socket: BorrowedFd<'_>, timeout_ms: u32) -> Result<(), Errno> {
        rustix::net::sockopt::set_tcp_user_timeout(socket, timeout_ms)
    }

    fn is_disconnected(&self, socket: RawFd) -> bool {
        let mut request = libc::pollfd { fd: socket, events: libc::POLLRDHUP, revents: 0 };
        // SAFETY: The pointer is valid for one entry. The call has no effect on the descriptor, which may be closed.
        unsafe { libc::poll(&raw mut request, 1, 0) > 0 }
    }

    fn close_on_exec_flags(&self) -> RecvFlags {
        RecvFlags::CMSG_CLOEXEC
    }

    fn set_slice(&self, slice: Duration) {
        // An operator who has chosen another policy keeps it.
        let Some(mut wanted) = scheduling().filter(|now| now.policy == libc::SCHED_OTHER as u32) else { return };
        wanted.slice_ns = slice.as_nanos() as u64;

        // New threads should not inherit the slice. But the flag would also take a negative nice value from them.
        if wanted.nice >= 0 {
            wanted.flags |= RESET_ON_FORK;
        }

        // SAFETY: The kernel reads `wanted.size` bytes, which it has set to at most the size of the struct.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) };
    }

    fn lower_thread_priority(&self, nice_increment: i32) {
        let _ = rustix::process::nice(nice_increment);
    }

    fn thread_usage(&self) -> ThreadUsage {
        // SAFETY: The struct consists of integers, and the kernel writes only to it.
        let usage = unsafe {
            let mut usage: libc::rusage = std::mem::zeroed();
            libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
            usage
        };
        ThreadUsage { loaded_bytes: usage.ru_inblock as u64 * BLOCK_BYTES, waits: usage.ru_nvcsw as u64 }
    }

    fn thread_clock(&self) -> Option<CpuClock> {
        let mut clock = 0;
        // SAFETY: The thread exists, and the pointer is valid.
        let status = unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut clock) };
        (status == 0).then_some(CpuClock(clock))
    }

    fn this_program(&self) -> io::Result<PathBuf> {
        Ok("/proc/self/exe".into())
    }

    fn become_expendable_child(&self, name: &str) -> io::Result<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;

        // A sandbox can refuse these.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        let _ = std::fs::write("/proc/self/comm", name);
        Ok(())
    }

    fn resident_bytes(&self, pid: u32) -> Option<u64> {
        bytes_in(&format!("/proc/{pid}/status"), "RssAnon:")
    }

    fn memory_bytes(&self) -> Option<u64> {
        // See cgroups(7). In version 2, every ancestor of the process's group can have a limit.
        let root = Path::new("/sys/fs/cgroup");
        let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
        let group = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default());
        let files = group.ancestors().map(|group| root.join(group).join("memory.max"));
        let files = files.chain([root.join("memory/memory.limit_in_bytes")]);
        let limits = files.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok());

        let machine = bytes_in("/proc/meminfo", "MemTotal:").or_else(|| super::Portable.memory_bytes())?;
        Some(limits.fold(machine, u64::min))
    }

    fn uptime(&self) -> Option<Duration> {
        let seconds = read_to_string("/proc/uptime").ok()?.split(' ').next()?.parse().ok()?;
        Duration::try_from_secs_f64(seconds).ok()
    }

    fn idle_time(&self) -> Option<Duration> {
        let text = read_to_string("/proc/stat").ok()?;
        let mut columns = text.lines().next()?.split_whitespace().skip(4).map(|ticks| ticks.parse::<u64>().ok());
        let ticks = columns.next()?? + columns.next()??;

        // A sandbox can show only zeros.
        (ticks > 0).then(|| Duration::from_millis(ticks * TICK_MS))
    }

    fn boot_id(&self) -> Option<String> {
        Some(read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned())
    }
}

/// `struct sched_attr` in sched_setattr(2).
#[repr(C)]
#[derive(Default)]
pub(crate) struct Scheduling {
    size: u32,
    policy: u32,
    flags: u64,
    pub nice: i32,
    priority: u32,
    /// 0 before Linux 6.12.
    pub slice_ns: u64,
    deadline_ns: u64,
    period_ns: u64,
}

/// Returns how the calling thread is scheduled.
pub(crate) fn scheduling() -> Option<Scheduling> {
    let mut found = Scheduling::default();
    // SAFETY: The kernel writes at most the given size, and any bytes are valid for these fields.
    let status = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut found, size_of::<Scheduling>(), 0) };
    (status == 0).then_some(found)
}

/// Returns `argv[0]`, which glibc and musl both keep in this variable.
pub(super) fn process_name() -> *const c_char {
    unsafe extern "C" {
        static program_invocation_name: *const c_char;
    }
    // SAFETY: Nothing changes it after the start of the process.
    unsafe { program_invocation_name }
}

/// Reads a line such as `MemTotal: 1024 kB`.
fn bytes_in(file: &str, field: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024)
}
