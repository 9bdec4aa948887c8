//! The classes by which `EXPLAIN` tells a user how the state of an operator grows over time, and so how much disk space
//! a view will need. `dataflow/state_growth.rs` derives the class of each operator.

/// How a number of rows grows while records keep arriving at a steady rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    Bounded,
    /// With the number of distinct keys, groups or partitions.
    WithKeys,
    WithRows,
}

impl Growth {
    /// The growth of a limited amount for each value of `keys`.
    pub(crate) fn of_keys<T>(keys: &[T]) -> Self {
        if keys.is_empty() { Self::Bounded } else { Self::WithKeys }
    }
}
