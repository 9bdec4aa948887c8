//! What a dataflow is fed with.

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;

use crate::ZBatch;

/// Names an input of a dataflow; the caller's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SourceId(pub usize);

/// What a scanned table is fed from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub id: SourceId,
    /// Whether it brings [`Input::Keyed`]; otherwise [`Input::Changes`].
    pub keyed: bool,
    /// Columns of the table that identify a row, where that is known.
    pub key: Option<Vec<usize>>,
}

/// New of a source since the last step. Rows have all columns of the table, in its order.
#[derive(Clone, Debug)]
pub enum Input {
    /// Plain changes.
    Changes(ZBatch),
    /// The table is the last row of each key. For each change, in the order of being seen: its key, and what became of it.
    Keyed { rows: RecordBatch, keys: Vec<KeyedChange> },
}

/// One change of a table that is the last row of each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedChange {
    pub key: Bytes,
    /// Its row from now on, an index into the batch; none: deleted.
    pub row: Option<usize>,
    /// Decides: a change with a lower offset than the key's last one came late and is ignored.
    pub offset: i64,
    /// Columns of the table that stay what they are in the key's last row.
    pub kept: Vec<usize>,
    /// `key` is how the keys begin that are all deleted.
    pub clears: bool,
}
