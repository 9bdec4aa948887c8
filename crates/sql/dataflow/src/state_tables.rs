//! Where a dataflow keeps its state.

use daybook_kv::Tables;

/// The memory limit for one dataflow's state. Above it, clean entries are evicted and reloaded on demand.
const MEMORY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Where the state of a dataflow is kept.
#[derive(Clone, Debug)]
pub struct StateTables {
    pub(crate) tables: Option<Tables>,
    pub(crate) memory_bytes_max: usize,
}

impl StateTables {
    /// In `tables`, under names that begin with `op`. State in memory is a cache of it, bounded after each commit.
    pub fn stored(tables: Tables) -> Self {
        Self { tables: Some(tables), memory_bytes_max: MEMORY_BYTES_MAX }
    }

    /// State in memory only, for a query that need not survive a restart or to check that a query compiles.
    pub fn in_memory() -> Self {
        Self { tables: None, memory_bytes_max: usize::MAX }
    }

    pub fn with_memory_bytes_max(self, memory_bytes_max: usize) -> Self {
        Self { memory_bytes_max, ..self }
    }
}
