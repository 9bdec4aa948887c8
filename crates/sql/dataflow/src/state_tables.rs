//! Where a dataflow keeps its state.

use daybook_kv::Tables;

/// Where the state of a dataflow is kept.
#[derive(Clone, Debug)]
pub struct StateTables {
    pub(crate) tables: Option<Tables>,
    pub(crate) memory_bytes_max: usize,
}

impl StateTables {
    /// In `tables`, under names that begin with `op`. State in memory is a cache of it.
    pub fn stored(tables: Tables) -> Self {
        Self { tables: Some(tables), memory_bytes_max: usize::MAX }
    }

    /// State in memory only, for a query that need not survive a restart or to check that a query compiles.
    pub fn in_memory() -> Self {
        Self { tables: None, memory_bytes_max: usize::MAX }
    }

    /// Evicts after each commit that leaves more than this, for a caller that does not call `Dataflow::evict`.
    pub fn with_memory_bytes_max(self, memory_bytes_max: usize) -> Self {
        Self { memory_bytes_max, ..self }
    }
}
