//! The options with which a *dataflow*, the incremental operators of a materialized view, is compiled: where it keeps
//! the state of its operators, and the limits and the order of joins that apply to that state.
//!
//! A running view passes the tables of its key-value store, so that its state survives a restart and can be larger than
//! memory. A caller that only checks a query keeps the state in memory.

use daybook_kv::Tables;

use crate::RecursionLimit;

/// Where the state of a dataflow is kept.
#[derive(Clone, Debug)]
pub struct StateTables {
    pub(crate) tables: Option<Tables>,
    pub(crate) memory_bytes_max: usize,
    pub(crate) due_rows_max: usize,
    pub(crate) recursion_limit: RecursionLimit,
    pub(crate) join_order: Vec<u32>,
    pub(crate) counts_exactly: bool,
}

impl StateTables {
    /// Keeps the state in `tables`, under names that begin with `op`. State in memory is a cache of it.
    pub fn stored(tables: Tables) -> Self {
        Self { tables: Some(tables), ..Self::in_memory() }
    }

    /// Keeps the state only in memory, for a query that need not survive a restart or to check that a query compiles.
    pub fn in_memory() -> Self {
        Self {
            tables: None,
            memory_bytes_max: usize::MAX,
            due_rows_max: usize::MAX,
            recursion_limit: RecursionLimit::default(),
            join_order: Vec::new(),
            counts_exactly: false,
        }
    }

    /// Limits the state of each recursive query. Stored state can only be used with the limit that it was built with.
    pub fn with_recursion_limit(self, recursion_limit: RecursionLimit) -> Self {
        Self { recursion_limit, ..self }
    }

    /// Gives the joins an order from [`crate::choose_join_order`]. Stored state can only be used with its own order.
    pub fn with_join_order(self, join_order: Vec<u32>) -> Self {
        Self { join_order, ..self }
    }

    /// Maintains `approx_distinct` like `count(DISTINCT …)`. A row cannot be removed from an estimate, so each change
    /// otherwise reads its whole group. Stored state can only be used with its own choice.
    pub fn with_exact_counts(self, counts_exactly: bool) -> Self {
        Self { counts_exactly, ..self }
    }

    /// Limits the rows that one operator outputs in a step because their time has come. See `Dataflow::has_backlog`.
    pub fn with_due_rows_max(self, due_rows_max: usize) -> Self {
        Self { due_rows_max, ..self }
    }

    /// Evicts after each commit that leaves more than this, for a caller that does not call `Dataflow::evict`.
    pub fn with_memory_bytes_max(self, memory_bytes_max: usize) -> Self {
        Self { memory_bytes_max, ..self }
    }
}
