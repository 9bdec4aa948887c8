//! Decodes the records of a table with `ENVELOPE DEBEZIUM`, in which each record is a change event of a database.
//!
//! `TableDecoder` (`table.rs`) calls `take_debezium` for each record. It adds to an `Output` the new rows, and the
//! *changes* that say which key gets which row. Take `{"op":"u","before":{"id":7,"n":1},"after":{"id":7,"n":2}}`:
//!
//! 1. One scan of the JSON fills a *slot* with the position of each column in `after` and in `before`. `first` is the
//!    first slot of one of these two rows.
//! 2. `build` appends the row `(7, 2)` to the column builders, at the index `built`. `accept` decides whether it stays
//!    in the output. It fails with `LATE` if the row's time is before the table's watermark, and the old row then
//!    remains.
//! 3. `output.put` gives that row to its key. This is the key of the record, or else the primary key 7 of the built
//!    row. If an update omits a large value that has not changed, its column is listed to keep its earlier value.
//!
//! If there is neither key, the whole row is its identity, and equal rows are called *copies*. The update above then
//! also builds `(7, 1)`, only to compute a key, and removes one such copy with `output.change(…, None, …)`. A delete
//! event or a tombstone removes a row with the same call, and a truncation removes all rows.

use bytes::Bytes;
use daybook_record::{REPAIR_HEADER, Record};
use daybook_types::PartitionId;

use super::{ColumnBuilder, Enveloped, KeyFrom, LATE, Output, PendingChange, Source, TableDecoder};
use crate::columns::Mismatch;
use crate::debezium::Operation;

impl TableDecoder {
    pub(super) fn take_debezium(
        &mut self,
        record: &Record,
        partition: PartitionId,
        output: &mut Output,
    ) -> Result<(), Mismatch> {
        let record_key = record.key.clone();
        if record.value.is_none() {
            // A tombstone follows a delete event so that compaction can remove the key.
            if let Some(key) = record_key {
                output.change(KeyFrom::Record(key), None, record.offset);
            }
            return Ok(());
        }
        let text = self.read_value(record, partition)?.ok_or("the record has no value")?;
        self.read_key(record, partition)?;
        let Enveloped::Debezium { debezium, keys } = &mut self.envelope else { return Ok(()) };
        debezium.learn_schema(&text, &self.value_slots);
        let operation = debezium.operation(&text, &self.value_slots)?;
        if operation == Operation::Clear {
            let key = KeyFrom::Record(Bytes::new());
            let offset = record.offset;
            output.changes.push(PendingChange { key, row: None, offset, kept: Vec::new(), clears: true });
            return Ok(());
        }
        if self.versions.is_some()
            && debezium.is_copy(&text, &self.value_slots)
            && record.last_header(REPAIR_HEADER).is_none()
        {
            output.copies.push(record.offset);
        }
        let before = debezium.before(&self.value_slots);
        // An erasure also searches the old rows of change events, with a decoder that returns only those.
        if self.is_earlier_rows {
            let Some(first) = before else { return Ok(()) };
            let invalid = self.build(record, partition, Some(&text), first);
            return self.accept(record, partition, invalid, output).map(drop);
        }
        let matches_no_column = debezium.matches_no_column(&self.value_slots);
        let is_copy = record_key.is_none() && keys.primary.is_none();
        // A removal must be applied after the record that has added its copy. Only one partition gives that order.
        if is_copy && operation != Operation::Nothing && (partition.index.0 != 0 || keys.indexes.is_empty()) {
            return Err(
                "the record has no key; the table needs a PRIMARY KEY, or all such records in partition 0".to_owned()
            );
        }
        let key = |built, is_valid| match &record_key {
            Some(key) => KeyFrom::Record(key.clone()),
            None if is_copy => KeyFrom::Copy { built, is_valid },
            None => KeyFrom::BuiltRow(built),
        };
        if operation == Operation::Delete || (is_copy && matches!(operation, Operation::Put { is_update: true, .. })) {
            let built = output.keep.len();
            let mut is_valid = true;
            if record_key.is_none() {
                let first = before.ok_or("the record has no key and does not contain the previous row")?;
                is_valid = self.build(record, partition, Some(&text), first).is_empty();
                output.keep.push(false);
            }
            output.change(key(built, is_valid), None, record.offset);
        }
        if let Operation::Put { first, is_update } = operation {
            let built = output.keep.len();
            let mut kept = if is_update && !is_copy { self.unchanged(&text, first) } else { Vec::new() };
            let mut invalid = self.build(record, partition, Some(&text), first);
            // With `keeps_unfit_rows`, an invalid value gives a row with a placeholder, instead of no row.
            if self.keeps_unfit_rows && record_key.is_some() {
                // An omitted value does not violate NOT NULL.
                invalid.retain(|(column, _)| !kept.contains(column));
            }

            let is_valid = invalid.is_empty();
            // If the new row is invalid, the old row of its primary key is deleted, so that no outdated values remain.
            // The invalid columns of the primary key, which `accept` returns, keep their earlier values.
            let invalid_key_columns = self.accept(record, partition, invalid, output).inspect_err(|reason| {
                if record_key.is_none() && !is_copy && reason != LATE {
                    output.change(KeyFrom::BuiltRow(built), None, record.offset);
                }
            })?;
            if matches_no_column && is_valid && !is_update {
                self.report_no_column(record, partition, output);
            }
            kept.extend(invalid_key_columns);
            output.put(key(built, is_valid), record.offset, kept);
        }
        Ok(())
    }

    /// Columns whose values an update leaves out.
    fn unchanged(&self, text: &str, first: usize) -> Vec<usize> {
        let Enveloped::Debezium { debezium, .. } = &self.envelope else { return Vec::new() };
        let is_unchanged = |column: &ColumnBuilder| match column.source {
            Source::Value(index) => {
                !debezium.lacks(index) && self.placeholders.is_unchanged(text, self.value_slots[first + index])
            }
            _ => false,
        };
        let columns = self.columns.iter().enumerate();
        columns.filter(|(_, column)| is_unchanged(column)).map(|(index, _)| index).collect()
    }
}
