//! Why a query has no short plan, or why that has given up. `EXPLAIN` shows the reason.

use datafusion::arrow::error::ArrowError;
use datafusion::common::DataFusionError;
use daybook_view::{SnapshotError, TableHandle};

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("daybook.fast_path is off")]
    Disabled,
    #[error("the query has a step that only a physical plan can run")]
    Operator,
    #[error("the query has an expression or a subquery that only a physical plan can compute")]
    Expression,
    #[error("a volatile function is called outside the last select list")]
    Volatile,
    #[error("no key or index finds the rows of a large table or view")]
    LargeRelation,
    #[error("the query reads an input without keys, such as a topic or a table without a primary key")]
    NoStoredRows,
    #[error("the keys and the indexes that are ready leave too many rows")]
    TooManyRows,
    #[error("the transaction has written to a table in a way that only a physical plan can read")]
    OwnWrites,
    #[error("a table has not reached the position yet")]
    Behind(Box<TableHandle>),
    #[error("the stored rows of an input cannot be read at the position")]
    Unreadable,
    #[error("an expression has failed for the rows that the short plan has read")]
    Failure,
}

impl From<ArrowError> for Refusal {
    fn from(_: ArrowError) -> Self {
        Self::Failure
    }
}

impl From<DataFusionError> for Refusal {
    fn from(_: DataFusionError) -> Self {
        Self::Failure
    }
}

impl From<SnapshotError> for Refusal {
    fn from(_: SnapshotError) -> Self {
        Self::Unreadable
    }
}
