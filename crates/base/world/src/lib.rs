//! Traits for the disk and the clock. Only this crate accesses the real ones; tests supply a disk that loses data that
//! was not fsynced. It also starts detached threads, computes the pauses between retries, and gives the log
//! priority over scans. All calls that only Linux has are behind [`Platform`].
//!
//! `docs/design/log.md` explains why scans yield to the log.
//!
//! Every path is relative to the disk's root, the data directory. Errors carry verb and path.
//!
//! Files:
//! - `disk.rs`, `os_disk.rs`, `durable_file.rs`: the disk, and small files that are replaced atomically.
//! - `clock.rs`, `backoff.rs`: the time, and the pauses between retries.
//! - `priority.rs`: how scans yield to the log.
//! - `descriptor_shares.rs`: how many file descriptors clients and caches may use.
//! - `platform.rs`, `thread.rs`: system calls and detached threads.
//! - `pool.rs`: threads for futures that may block.

mod backoff;
mod clock;
mod descriptor_shares;
mod disk;
mod durable_file;
mod os_disk;
mod platform;
mod pool;
mod priority;
mod thread;

pub use backoff::Backoff;
pub use clock::{CLOCK_FILE_VARIABLE, Clock, RealClock, time_of_test_ms};
pub use descriptor_shares::DescriptorShares;
pub use disk::{Disk, DiskError, DiskFile, Verb, is_damage};
pub use durable_file::{durable_copies, read_durable, repair_durable, write_durably};
pub use os_disk::RealDisk;
pub use platform::{CpuClock, Platform, ThreadUsage, platform, process_has_name};
pub use pool::{Job, Pool};
pub use priority::{
    mark_log_thread, observe_read, paced_scan, read_ahead, scan_file, scan_step, set_scan_cache_bytes,
    share_running_syncs,
};
pub use thread::{drop_in_background, spawn_detached};
