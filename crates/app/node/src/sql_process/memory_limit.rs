//! The memory limit of the SQL process.
//!
//! The child counts its allocations and ends itself at the limit, because it knows which view is the cause. The node
//! also watches its resident memory, which includes stacks, C libraries and fragmentation.

use std::fs::read_to_string;
use std::path::Path;

use daybook_settings::Settings;

/// Assumed if the system does not report its memory.
const UNKNOWN_MACHINE_BYTES: u64 = 8 << 30;
/// Resident memory may exceed the limit by a quarter and this amount.
const UNCOUNTED_BYTES: u64 = 256 << 20;

/// In bytes. The default is half of the memory of the machine or container.
pub(super) fn configured(settings: &Settings) -> u64 {
    settings.sql.process_memory_bytes_max.map_or_else(|| available_bytes() / 2, |bytes| bytes.0)
}

pub(super) fn is_exceeded(pid: u32, bytes_max: u64) -> bool {
    let resident = kibibytes_in(&format!("/proc/{pid}/status"), "RssAnon:").unwrap_or(0) * 1024;
    resident > bytes_max.saturating_add(bytes_max / 4 + UNCOUNTED_BYTES)
}

/// The memory of the machine or container.
pub(crate) fn available_bytes() -> u64 {
    let machine = kibibytes_in("/proc/meminfo", "MemTotal:").map_or(UNKNOWN_MACHINE_BYTES, |total| total * 1024);

    // See cgroups(7). In version 2, every ancestor of the process's group can have a limit.
    let root = Path::new("/sys/fs/cgroup");
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default());
    let files = group.ancestors().map(|group| root.join(group).join("memory.max"));
    let files = files.chain([root.join("memory/memory.limit_in_bytes")]);
    files.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok()).fold(machine, u64::min)
}

fn kibibytes_in(file: &str, field: &str) -> Option<u64> {
    read_to_string(file)
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse().ok())
}
