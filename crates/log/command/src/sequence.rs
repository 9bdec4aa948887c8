//! The command that takes the next values of an identity column, such as `id bigint GENERATED ALWAYS AS IDENTITY`.
//!
//! The counter is state of the log, so sessions on different members never get the same value. One command can reserve
//! many values at once.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;
use crate::{DefinitionId, DefinitionRefusal};

/// The state of a counter, as in PostgreSQL's `setval`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct SequenceValue {
    pub value: i64,
    /// If false, `value` is the next value. Otherwise it is the last one that was reserved.
    pub is_called: bool,
}

/// Takes the next values of a counter. Only the SQL engine knows its options, so the command has them. `definition`
/// identifies the table, also after a rename.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ReserveValues {
    pub definition: DefinitionId,
    pub column: String,
    /// The first value of a counter that is not stored.
    pub start: i64,
    pub increment: i64,
    /// The highest value, or with a negative increment the lowest.
    pub limit: i64,
    pub count: u32,
}

/// `count` values from `first` on, at the distance of the increment. Near the limit, there are fewer than were requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservedValues {
    pub first: i64,
    pub count: u32,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum SequenceRefusal {
    #[error("the table of the sequence was dropped")]
    UnknownDefinition,
    #[error("the sequence has reached its limit, {limit}")]
    Exhausted { limit: i64 },
    #[error("the increment of a sequence and the number of values cannot be zero")]
    Zero,
    #[error(transparent)]
    Definition(#[from] DefinitionRefusal),
}

impl ReserveValues {
    /// The values that follow `current`, and the state of the counter after them.
    pub fn after(&self, current: Option<SequenceValue>) -> Result<(ReservedValues, SequenceValue), SequenceRefusal> {
        if self.increment == 0 || self.count == 0 {
            return Err(SequenceRefusal::Zero);
        }

        let increment = i128::from(self.increment);
        let current = current.unwrap_or(SequenceValue { value: self.start, is_called: false });
        let first = i128::from(current.value) + if current.is_called { increment } else { 0 };
        let distance = (i128::from(self.limit) - first) * increment.signum();
        if distance < 0 {
            return Err(SequenceRefusal::Exhausted { limit: self.limit });
        }

        // All values are between the current one and the limit, so they fit.
        let count = (distance / increment.abs() + 1).min(self.count.into());
        let last = SequenceValue { value: (first + (count - 1) * increment) as i64, is_called: true };
        Ok((ReservedValues { first: first as i64, count: count as u32 }, last))
    }
}

impl EstimatedSize for ReserveValues {
    fn bytes(&self) -> usize {
        self.column.len() + 48
    }
}
