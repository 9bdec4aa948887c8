//! Traits for the disk and the clock. Only this crate accesses the real ones; tests supply a disk that loses data that
//! was not fsynced. It also starts the threads that nobody joins, and computes the pauses between retries.
//!
//! Every path is relative to the disk's root, the data directory. Errors carry verb and path.

mod backoff;
mod clock;
mod disk;
mod durable_file;
mod os_disk;
mod thread;

pub use backoff::Backoff;
pub use clock::{Clock, RealClock};
pub use disk::{Disk, DiskError, DiskFile, FilePart, FileUsage, Verb, is_damage};
pub use durable_file::{durable_copies, read_durable, repair_durable, write_durably};
pub use os_disk::RealDisk;
pub use thread::{drop_in_background, spawn_detached};
