//! The memory limit of the SQL process.
//!
//! The child counts its allocations and ends itself at the limit, because it knows which view is the cause. The node
//! also watches its resident memory, which includes stacks, C libraries and fragmentation.
//!
//! That process is the node's child that runs queries, views and sinks. It is separate so that a query that uses too
//! much memory cannot stop the writes.

use daybook_settings::Settings;
use daybook_world::platform;

/// Assumed if the system does not report its memory.
const UNKNOWN_MACHINE_BYTES: u64 = 8 << 30;
/// Resident memory may exceed the limit by a quarter and this amount.
const UNCOUNTED_BYTES: u64 = 256 << 20;

/// In bytes. The default is half of the memory of the machine or container.
pub(super) fn configured(settings: &Settings) -> u64 {
    settings.sql.process_memory_bytes_max.map_or_else(|| available_bytes() / 2, |bytes| bytes.0)
}

pub(super) fn is_exceeded(pid: u32, bytes_max: u64) -> bool {
    let resident = platform().resident_bytes(pid).unwrap_or(0);
    resident > bytes_max.saturating_add(bytes_max / 4 + UNCOUNTED_BYTES)
}

/// The memory of the machine or container.
pub(crate) fn available_bytes() -> u64 {
    platform().memory_bytes().unwrap_or(UNKNOWN_MACHINE_BYTES)
}
