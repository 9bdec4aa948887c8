//! Simulated environments that inject faults. For tests only.

pub mod fault_disk;

pub use fault_disk::{FaultDisk, FaultPoint};
