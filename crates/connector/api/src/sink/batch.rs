//! The batch of rows that the runtime of sinks passes to a target, and the rows that the target refuses.
//!
//! A sink sends either *upserts*, which replace or delete the row with their key, or *appends*, which only add rows.
//! Besides the values, a batch says what a target needs to write them safely a second time: a version that increases
//! with each write, and for each append its origin in the log. A refused row is *parked*, which means that it is set
//! aside for a retry. The *target* is the code that writes to the other system, and an *LSN* is the number of an entry
//! in the log.

use std::sync::Arc;

use arrow::array::{Array, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use daybook_types::{Lsn, Offset, PartitionIndex};
use daybook_value::{Cells, JsonRows, JsonStyle, Zone};
use serde::{Deserialize, Serialize};

use crate::sink::{TargetError, WriteVersion};

/// The rows of one write to a target. A write has at least one row. Upserts have each key at most once; appends are in
/// order.
#[derive(Clone, Debug)]
pub struct SinkBatch {
    /// Every column is nullable. Only the key of a delete has a meaning.
    pub rows: RecordBatch,
    /// For each row, whether its key is deleted. The key may not exist in the target.
    pub deletes: Vec<bool>,
    /// For each row, how many rows of the input have its key. It is filled only for a *changelog*, which writes the
    /// changes of a view to a topic, and for a *multiset*, which is an input without a key.
    pub counts: Vec<usize>,
    /// For each row, true if the sink has not written its key, or has deleted it since. False if that is not known. A target
    /// can rely on this only if it discards the writes that were not committed. For an append, it is true if no earlier
    /// connection can have sent the row.
    pub is_new: Vec<bool>,
    /// For each row, whether it or an earlier row with its key is parked. It can be empty if none is.
    pub is_parked: Vec<bool>,
    /// For each row of appends, where it comes from. Empty for upserts.
    pub origins: Vec<Origin>,
    /// For each row of appends, a hash of its key, unless that is NULL. Empty if the order of the rows does not matter.
    pub order_keys: Vec<Option<u128>>,
    /// Increases with each *load*, which sends all rows again, and after a restore, when LSNs and offsets can be used
    /// again.
    pub generation: u64,
    /// No row is from after this LSN.
    pub lsn: Lsn,
    /// Higher than that of every earlier write, including an earlier attempt to write these rows.
    pub version: WriteVersion,
}

/// Identifies an appended row within a generation, however often and in whichever batch it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// Numbers the rows that a query makes from one record.
    pub ordinal: u32,
}

/// A row that the target refuses or would change. The runtime parks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRow {
    /// The index in the batch.
    pub row: usize,
    pub reason: String,
}

impl RefusedRow {
    /// The reason for an append that was not sent. The runtime sends it when the earlier row is delivered or skipped.
    pub const WAITING: &str = "it waits for an earlier parked row with the same key";
}

impl SinkBatch {
    /// A batch with the rows at the indexes `chosen`, in that order.
    pub fn select(&self, chosen: &[usize]) -> Result<Self, TargetError> {
        if chosen.iter().copied().eq(0..self.deletes.len()) {
            return Ok(self.clone());
        }

        let indexes = UInt32Array::from_iter_values(chosen.iter().map(|row| *row as u32));
        Ok(Self {
            rows: take_record_batch(&self.rows, &indexes).map_err(TargetError::invalid)?,
            deletes: chosen.iter().map(|row| self.deletes[*row]).collect(),
            counts: chosen.iter().filter_map(|row| self.counts.get(*row).copied()).collect(),
            is_new: chosen.iter().map(|row| self.is_new[*row]).collect(),
            is_parked: chosen.iter().filter_map(|row| self.is_parked.get(*row).copied()).collect(),
            origins: chosen.iter().filter_map(|row| self.origins.get(*row).copied()).collect(),
            order_keys: chosen.iter().filter_map(|row| self.order_keys.get(*row).copied()).collect(),
            ..*self
        })
    }

    /// The columns with their PostgreSQL types.
    pub fn cells(&self) -> Result<Vec<Cells>, TargetError> {
        let columns = self.rows.schema_ref().fields().iter().zip(self.rows.columns());
        columns.map(|(field, array)| Cells::of(field, array).map_err(TargetError::invalid)).collect()
    }

    /// The rows as JSON objects, in the notation of `to_json` in UTC.
    pub fn json(&self) -> Result<JsonRows, TargetError> {
        self.json_of(&Vec::from_iter(0..self.rows.num_columns()))
    }

    /// Like [`Self::json`], for some columns.
    pub fn json_of(&self, columns: &[usize]) -> Result<JsonRows, TargetError> {
        JsonRows::new(&self.rows, columns, JsonStyle::Postgres(Zone::named("UTC"))).map_err(TargetError::invalid)
    }

    /// A text that identifies an appended row within its sink. `None` for upserts.
    pub fn append_id(&self, row: usize) -> Option<String> {
        let Origin { partition, offset, ordinal } = self.origins.get(row)?;
        Some(format!("{}-{}-{offset}-{ordinal}", self.generation, partition.0))
    }
}

/// The columns of `FROM TOPIC`.
pub fn record_schema() -> SchemaRef {
    let header = vec![Field::new("name", DataType::Utf8, true), Field::new("value", DataType::Binary, true)];
    Arc::new(Schema::new(vec![
        Field::new("partition", DataType::Int32, true),
        Field::new("offset", DataType::Int64, true),
        Field::new("timestamp", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), true),
        Field::new("key", DataType::Binary, true),
        Field::new("value", DataType::Binary, true),
        Field::new("headers", DataType::new_list(DataType::Struct(header.into()), true), true),
    ]))
}

/// The index of the first of the rows at the end of `rows` that have the same value in `column`.
pub fn last_group_start(rows: &RecordBatch, column: &str) -> usize {
    let Some(values) = rows.column_by_name(column) else { return 0 };
    let value = |row: usize| values.slice(row, 1).to_data();
    (1..rows.num_rows()).rfind(|row| value(*row) != value(*row - 1)).unwrap_or(0)
}
