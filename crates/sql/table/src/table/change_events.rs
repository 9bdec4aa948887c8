//! The part of the table decoder that handles `ENVELOPE DEBEZIUM`, in which each record is a change event such as
//! `{"op":"u","before":{…},"after":{…}}`.
//!
//! An insert or update gives its key the row in `after`. A delete event or a tombstone removes the row, and a
//! truncation removes all rows. An update can omit a large value that has not changed; such columns are listed as
//! `kept`, and keep their earlier values.
//!
//! A row is identified by the key of the record, or else by its primary key. If there is neither, the whole row is its
//! identity, and equal rows are called *copies*. An update then removes one copy of `before`, and adds `after`.
//!
//! The decoder has one *slot* for each column in `after` and in `before`, which has the position of its value in the
//! JSON. `first` is the first slot of one of these two rows. `build` appends that row to the column builders, and
//! `built` is its index there. `accept` decides whether it stays in the output. A row that is built only to compute its
//! key gets `false` in `output.keep`.
//!
//! This file extends `TableDecoder` (`table.rs`), which decodes the records of a table's topic into Arrow rows and into
//! the changes of keys. `Output` collects both for one batch: `put` gives a key the row that was accepted last, and
//! `change` with `None` deletes a key. `KeyFrom` says whether that key is the one of the record, or is computed later
//! from a built row. `keys.indexes` has the columns from which it is computed. The error `LATE` means that the time of
//! the row is before the watermark of the table. Such a record is ignored, and leaves the old row in place.

use bytes::Bytes;
use daybook_record::Record;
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
        let of_record = record.key.clone();
        if record.value.is_none() {
            // A tombstone follows a delete event so that compaction can remove the key.
            if let Some(key) = of_record {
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
        let before = debezium.before(&self.value_slots);
        // An erasure also searches the old rows of change events, with a decoder that returns only those.
        if self.is_earlier_rows {
            let Some(first) = before else { return Ok(()) };
            let invalid = self.build(record, partition, Some(&text), first);
            return self.accept(record, partition, invalid, output).map(drop);
        }
        let matches_no_column = debezium.matches_no_column(&self.value_slots);
        let is_copy = of_record.is_none() && keys.primary.is_none();
        // A removal must be applied after the record that has added its copy. Only one partition gives that order.
        if is_copy && operation != Operation::Nothing && (partition.index.0 != 0 || keys.indexes.is_empty()) {
            return Err(
                "the record has no key; the table needs a PRIMARY KEY, or all such records in partition 0".to_owned()
            );
        }
        let key = |built, is_valid| match &of_record {
            Some(key) => KeyFrom::Record(key.clone()),
            None if is_copy => KeyFrom::Copy { built, is_valid },
            None => KeyFrom::BuiltRow(built),
        };
        if operation == Operation::Delete || (is_copy && matches!(operation, Operation::Put { is_update: true, .. })) {
            let built = output.keep.len();
            let mut is_valid = true;
            if of_record.is_none() {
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
            if self.keeps_unfit_rows && of_record.is_some() {
                // An omitted value does not violate NOT NULL.
                invalid.retain(|(column, _)| !kept.contains(column));
            }

            let is_valid = invalid.is_empty();
            // If the new row is invalid, the old row of its primary key is deleted, so that no outdated values remain.
            // `unknown_key` has the columns of the primary key that are invalid, and that keep their earlier values.
            let unknown_key = self.accept(record, partition, invalid, output).inspect_err(|reason| {
                if of_record.is_none() && !is_copy && reason != LATE {
                    output.change(KeyFrom::BuiltRow(built), None, record.offset);
                }
            })?;
            if matches_no_column && is_valid && !is_update {
                self.report_no_column(record, partition, output);
            }
            kept.extend(unknown_key);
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
