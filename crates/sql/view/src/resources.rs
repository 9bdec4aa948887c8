//! What the relations of a member share: memory, the disk, wake-ups and the column cache of the log.

pub(crate) mod blocking_wait;
pub(crate) mod disk_budget;
pub(crate) mod log_chunks;
pub(crate) mod memory_budget;
pub(crate) mod storage_ledger;
pub(crate) mod version_indexes;
pub(crate) mod wake_ups;
