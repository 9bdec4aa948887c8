//! Presents each change of a table with a key as one row of an append-only relation. A join with
//! `FOR SYSTEM_TIME AS OF` reads this relation, to find for example the price that a product had at the time of an
//! order.
//!
//! A row of the relation is one *version*, and has these columns:
//!
//! 1. The columns of the table.
//! 2. For each of them, whether the change has a value for it. An update can omit an unchanged value.
//! 3. The record's key, the time at which the version begins, the partition, the offset, and whether the row exists
//!    after the change.
//! 4. For each column of the table, whether it has only a placeholder, because its value does not fit.
//! 5. Only with [`FirstCopy::Fails`]: whether the version is unknown.
//!
//! A row that a source has copied was already there for an unknown time. Unless the table has [`FirstCopy::HasNoMatch`],
//! its record therefore gives a second version, which begins before all real ones.
//!
//! No version begins before the watermark of the table. A late record is omitted, as in the table itself. A change
//! without an event time, such as a deletion, begins at the timestamp of its record or at the watermark, whichever is
//! later.
//!
//! This file extends `Relation`, a table or `events()` as a query reads it, and `VersionRows` (`definition.rs`), which
//! has the schema above. The decoder of the table calls `convert` for each batch. In a decoded `Change`, `row` is
//! `None` for a deletion, `kept` lists the omitted columns, and `clears` marks a truncation.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Int32Array, Int64Array, RecordBatch,
    TimestampMicrosecondArray, UInt64Array,
};
use datafusion::arrow::compute::take_arrays;
use datafusion::arrow::datatypes::{DataType, Field, Schema, TimeUnit, TimestampMicrosecondType};
use datafusion::arrow::error::ArrowError;
use daybook_text::SqlError;
use daybook_types::{Offset, PartitionId};

use crate::decode::{Change, Decoded};
use crate::definition::{Envelope, FirstCopy, TableDefinition, VersionRows};
use crate::relation::Relation;
use crate::watermark::Lateness;

/// The second version of a copied row begins here, minus its offset. So of several copies, the first one counts.
const BEFORE_ALL_US: i64 = i64::MIN / 2;

impl Relation {
    /// The versions of a table, and its primary key. `None` if it has no such key.
    pub fn versions(&self) -> Option<(Self, Vec<usize>)> {
        let Self::Table { definition, schema } = self else { return None };
        let key = definition.key_columns()?.to_vec();

        // With a watermark, a copied row has its own time.
        let has_copies = definition.envelope == Envelope::Debezium && definition.watermark.is_none();
        let first_copy = if has_copies { definition.first_copy } else { FirstCopy::HasNoMatch };
        let rows = VersionRows::new(schema, definition.watermark.map(|watermark| watermark.column), first_copy);
        let schema = Arc::clone(&rows.schema);
        let definition = TableDefinition { versions: Some(Box::new(rows)), ..definition.clone() };
        Some((Self::Table { definition, schema }, key))
    }
}

impl VersionRows {
    fn new(table: &Schema, time_column: Option<usize>, first_copy: FirstCopy) -> Self {
        let of_record = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let time_type = time_column.map_or(of_record, |column| table.field(column).data_type().clone());

        let values = table.fields().iter().map(|field| field.as_ref().clone().with_nullable(true));
        let flags =
            (0..table.fields().len()).map(|at| Field::new(format!("daybook_has{at}"), DataType::Boolean, false));
        let others = [
            Field::new("daybook_key", DataType::Binary, false),
            Field::new("daybook_time", time_type.clone(), false),
            Field::new("daybook_partition", DataType::Int32, false),
            Field::new("daybook_offset", DataType::Int64, false),
            Field::new("daybook_exists", DataType::Boolean, false),
        ];
        let unfit =
            (0..table.fields().len()).map(|at| Field::new(format!("daybook_unfit{at}"), DataType::Boolean, false));
        let unknown = (first_copy == FirstCopy::Fails).then(|| Field::new("daybook_unknown", DataType::Boolean, false));
        let fields = Vec::from_iter(values.chain(flags).chain(others).chain(unfit).chain(unknown));
        Self { time_column, time_type, first_copy, schema: Arc::new(Schema::new(fields)) }
    }

    /// The index of the column with the time at which a version begins.
    pub(crate) fn start_column(&self) -> usize {
        self.schema.fields().iter().rposition(|field| field.name() == "daybook_time").expect("versions have a time")
    }

    /// Fails if a truncation can have removed rows. Its record has no keys, so their versions would never end.
    pub(crate) fn refuse_truncation(decoded: &Decoded, partition: PartitionId) -> Result<(), SqlError> {
        let mut changes = decoded.changes.iter().flatten();
        // A truncation at offset 0 has no earlier record in its partition, so it has removed nothing.
        let Some(truncation) = changes.rfind(|change| change.clears && change.offset.0 > 0) else { return Ok(()) };
        Err(SqlError::unsupported(format!(
            "FOR SYSTEM_TIME AS OF cannot read a table that its source has truncated (partition {}, offset {}); remove \
             the records up to and including this one with daybook topic trim, and create the views and sinks with this \
             join again",
            partition.index, truncation.offset
        )))
    }

    /// Converts changes that have passed [`Self::refuse_truncation`]. `copies` has the offsets of the rows that a source
    /// has copied for the first time.
    pub(crate) fn convert(
        &self,
        mut decoded: Decoded,
        (partition, copies): (PartitionId, &[Offset]),
        lateness: Option<&Lateness>,
    ) -> Result<Decoded, ArrowError> {
        let mut changes = Vec::new();
        let mut are_earlier = Vec::new();
        for change in decoded.changes.take().into_iter().flatten().filter(|change| !change.clears) {
            if self.first_copy != FirstCopy::HasNoMatch && copies.binary_search(&change.offset).is_ok() {
                changes.push(change.clone());
                are_earlier.push(true);
            }
            changes.push(change);
            are_earlier.push(false);
        }

        let indexes = UInt64Array::from_iter(changes.iter().map(|change| change.row.map(|row| row as u64)));
        let mut columns = take_arrays(decoded.rows.columns(), &indexes, None)?;
        let unfit: HashMap<_, _> = decoded.rejected.iter().map(|each| (each.offset, &each.unfit_columns)).collect();
        let is_unfit =
            |change: &Change, column: usize| unfit.get(&change.offset).is_some_and(|all| all.contains(&column));
        let lacks_time = |change: &Change| {
            self.time_column.is_some_and(|column| is_unfit(change, column) || change.kept.contains(&column))
        };
        let times = self.times(&columns, (&changes, &are_earlier), &lacks_time, lateness);

        let flags =
            |test: &dyn Fn(&Change) -> bool| Arc::new(BooleanArray::from(Vec::from_iter(changes.iter().map(test))));
        for column in 0..decoded.rows.num_columns() {
            columns.push(flags(&|change| change.row.is_some() && !change.kept.contains(&column)));
        }
        columns.push(Arc::new(BinaryArray::from_iter_values(changes.iter().map(|change| &change.key))));
        columns.push(times);
        columns.push(Arc::new(Int32Array::from_value(partition.index.0, changes.len())));
        columns.push(Arc::new(Int64Array::from_iter_values(changes.iter().map(|change| change.offset.0))));
        columns.push(flags(&|change| change.row.is_some()));
        for column in 0..decoded.rows.num_columns() {
            columns.push(flags(&|change| is_unfit(change, column)));
        }
        if self.first_copy == FirstCopy::Fails {
            columns.push(Arc::new(BooleanArray::from(are_earlier)));
        }

        decoded.rows = RecordBatch::try_new(Arc::clone(&self.schema), columns)?;
        decoded.offsets = changes.iter().map(|change| change.offset).collect();
        Ok(decoded)
    }

    fn times(
        &self,
        columns: &[ArrayRef],
        (changes, are_earlier): (&[Change], &[bool]),
        lacks_time: &dyn Fn(&Change) -> bool,
        lateness: Option<&Lateness>,
    ) -> ArrayRef {
        let declared = self.time_column.map(|column| columns[column].as_primitive::<TimestampMicrosecondType>());
        let times = changes.iter().enumerate().map(|(at, change)| match declared {
            _ if are_earlier[at] => BEFORE_ALL_US.saturating_sub(change.offset.0),
            Some(times) if times.is_valid(at) && !lacks_time(change) => times.value(at),
            _ => {
                let watermark_us = lateness.and_then(|lateness| lateness.watermark_us(change.offset));
                change.time.0.saturating_mul(1000).max(watermark_us.unwrap_or(i64::MIN))
            }
        });
        Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_data_type(self.time_type.clone()))
    }
}
