//! Traits for the disk and the clock. Only this crate accesses the real ones; tests supply a disk that loses data that
//! was not fsynced. It also starts the threads that nobody joins.
//!
//! Every path is relative to the disk's root, the data directory. Errors carry verb and path.

mod clock;
mod disk;
mod os_disk;
mod thread;

pub use clock::{Clock, RealClock};
pub use disk::{Disk, DiskError, DiskFile, Verb};
pub use os_disk::RealDisk;
pub use thread::{drop_in_background, spawn_detached};
