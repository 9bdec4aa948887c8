//! The types with which the owner of a dataflow describes its inputs, and passes their changes to each step.
//!
//! A `Source` says at compile time what is known about a scanned table. In a step, its `Input` has one of two forms.
//! `Changes` are rows with weights, as an append-only table or another view provides them. `Keyed` changes say only
//! "this key now has this row", as the records of a topic do. The dataflow then stores the last row of each key itself,
//! so that it can retract it.
//!
//! A *dataflow* is the graph of incremental operators (*nodes*) that maintains a materialized view, and a *step* is one
//! update of it. The *weight* of a row is +1 for an insertion and -1 for a retraction. A row is *final* if no later
//! input retracts it.

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_query::Finality;

use crate::ZBatch;

/// Identifies a dataflow input. Assigned by the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SourceId(pub usize);

/// The input that provides a scanned table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub id: SourceId,
    /// Whether the source provides [`Input::Keyed`] rather than [`Input::Changes`].
    pub keyed: bool,
    /// Which rows of the table are final. Operators delete state because of it, so the input must respect it.
    pub finality: Finality,
    /// Columns of the table that identify a row, where that is known.
    pub key: Option<Vec<usize>>,
    /// Whether its columns `stream` and `version` identify a row. While it has version 0 of a stream, it must retract all
    /// rows of that stream or none, and insert them again only in a later step.
    pub is_event_topic: bool,
}

/// A source's changes since the last step. Rows have all columns of the table, in table order.
#[derive(Clone, Debug)]
pub enum Input {
    /// Plain changes.
    Changes(ZBatch),
    /// Changes to a table that holds the last row of each key, in the order they were seen.
    Keyed { rows: RecordBatch, keys: Vec<KeyedChange>, placeholders: Placeholders },
}

/// The values of an [`Input::Keyed`] that only stand for values which do not fit their columns.
#[derive(Clone, Debug, Default)]
pub struct Placeholders {
    /// The table columns with placeholders, by the index of the row. A row fails if the query reads one of them.
    pub columns: std::collections::BTreeMap<usize, Vec<usize>>,
    /// A row with a placeholder in one of these columns does not exist.
    pub primary_key: Vec<usize>,
}

/// One change to a table that holds the last row of each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedChange {
    pub key: Bytes,
    /// The batch index of the key's new row, or `None` for a deletion.
    pub row: Option<usize>,
    pub partition: i32,
    /// Orders the changes in a partition: one with a lower offset than the key's last change arrived late and is ignored.
    pub offset: i64,
    /// Orders the last changes of a key in different partitions.
    pub lsn: u64,
    /// Orders them if their LSNs are equal.
    pub time_ms: i64,
    /// Table columns that keep their values from the key's previous row.
    pub kept: Vec<usize>,
    /// If set, `key` is a prefix and all keys of the partition with that prefix are deleted.
    pub clears: bool,
    /// If set, the table has no key, and `key` identifies all equal rows. The change adds or removes one of them.
    pub is_copy: bool,
}
