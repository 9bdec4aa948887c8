//! Finds the byte ranges in the JSON of a record from which its columns are read.
//!
//! A stored table keeps both the row and the record of each key. To store no value twice, it removes from the record
//! what the row has too (`last_records/templates.rs`). For that, it must know where these values are.
//!
//! For example, take the Debezium change event `{"op":"u","before":null,"after":{"id":7,"note":"x"}}`. The table keeps
//! only the *row* `{"id":7,"note":"x"}`, and the least that must surround it: the *opening* `{"op":"u","after":` and
//! the *closing* `}`. The *fields* are the ranges of `7` and `"x"`. A plain JSON value is all row.
//!
//! The ranges come from `TableDecoder` (`table.rs`), whose scan of the JSON leaves the position of each column in a
//! *slot* of `value_slots`. A new record has just been scanned, so `note_parts` saves its ranges in [`LocatedValues`].
//! For a record that was stored earlier, `packing.rs` calls `locate`, which scans it again.

use std::ops::Range;

use bytes::Bytes;
use daybook_format::Payload;
use daybook_format::json::{self, Kind, Slot};
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::{Offset, PartitionId};

use super::{Enveloped, Source, TableDecoder, is_removal};
use crate::debezium::Operation;
use crate::decode::find_offset;

/// What a table keeps of a value: `opening`, the bytes of `row`, and `closing`.
#[derive(Debug, Default)]
pub(crate) struct ValueParts {
    /// The schema id, and what a change event needs before its row. It has no values of rows.
    pub opening: Vec<u8>,
    pub row: Range<usize>,
    /// Ascending ranges within `row`, each with the index of the column that reads it.
    pub fields: Vec<(Range<usize>, usize)>,
    pub closing: &'static [u8],
    /// Whether the record certainly has no field that the table lacks. That is known only for the records of our
    /// sources, which name the list of columns that they were written with.
    pub is_fully_declared: bool,
}

/// The [`ValueParts`] of some records of one partition, in buffers that they share.
#[derive(Debug, Default)]
pub(crate) struct LocatedValues {
    /// In the order of their offsets.
    values: Vec<LocatedValue>,
    openings: Vec<u8>,
    fields: Vec<(Range<usize>, usize)>,
    /// The parts that are added next.
    next: ValueParts,
}

/// Like [`ValueParts`], but `opening` and `fields` are ranges of the shared buffers.
#[derive(Debug)]
struct LocatedValue {
    offset: Offset,
    value: Bytes,
    opening: Range<usize>,
    row: Range<usize>,
    fields: Range<usize>,
    closing: &'static [u8],
    is_fully_declared: bool,
}

impl LocatedValues {
    /// Fills `parts` like [`TableDecoder::locate`]. Returns false if they are not known for `record`.
    pub fn fill(&self, record: &Record, parts: &mut ValueParts) -> bool {
        let Some(at) = find_offset(&self.values, record.offset, |known| known.offset) else { return false };
        let known = &self.values[at];
        // A restored change event is shorter than the decoded one, and so is a value whose schema id is in a header.
        if record.value.as_ref() != Some(&known.value) {
            return false;
        }

        self.openings[known.opening.clone()].clone_into(&mut parts.opening);
        self.fields[known.fields.clone()].clone_into(&mut parts.fields);
        parts.row = known.row.clone();
        parts.closing = known.closing;
        parts.is_fully_declared = known.is_fully_declared;
        true
    }

    fn add_next(&mut self, offset: Offset, value: Bytes) {
        let next = &self.next;
        if !self.openings.ends_with(&next.opening) {
            self.openings.extend_from_slice(&next.opening);
        }
        self.fields.extend_from_slice(&next.fields);

        self.values.push(LocatedValue {
            offset,
            value,
            opening: self.openings.len() - next.opening.len()..self.openings.len(),
            row: next.row.clone(),
            fields: self.fields.len() - next.fields.len()..self.fields.len(),
            closing: next.closing,
            is_fully_declared: next.is_fully_declared,
        });
    }
}

impl TableDecoder {
    /// Fills `parts` for a record. If its value is not valid JSON, all of it is the row, and no fields are found.
    pub(crate) fn locate(
        &mut self,
        record: &Record,
        partition: PartitionId,
        parts: &mut ValueParts,
    ) -> Result<(), SqlError> {
        // A source has written the record with the names that the columns had at that time.
        self.select_version(partition.topic, record.schema_version())?;
        parts.is_fully_declared = self.has_all_columns();

        if self.locate_in_json(record, partition, parts).is_none() {
            parts.opening.clear();
            parts.row = 0..record.value.as_ref().map_or(0, |value| value.len());
            parts.fields.clear();
            parts.closing = b"";
        }
        Ok(())
    }

    /// Adds a record that has just given a row to [`Self::located`]. The slots still have the scan of its value.
    pub(super) fn note_parts(&mut self, record: &Record, partition: PartitionId) {
        let Some(mut located) = self.located.take() else { return };
        if let Some(value) = record.value.as_ref().filter(|_| !is_removal(record))
            && let Some(text) = self.json_text(record, partition)
            && self.locate_in_slots(record, text, &mut located.next).is_some()
        {
            located.next.is_fully_declared = self.has_all_columns();
            located.add_next(record.offset, value.clone());
        }
        self.located = Some(located);
    }

    /// Whether a source writes the records, and the columns are read by their ids.
    pub(crate) fn is_captured(&self) -> bool {
        self.schema_versions.is_some()
    }

    /// For a change event with a new row, returns whether it is an update, and the names of the fields whose values it
    /// has. That excludes a field with the *placeholder*, the text that Debezium writes instead of an unchanged large
    /// value.
    pub(crate) fn given_fields(&mut self, record: &Record, partition: PartitionId) -> Option<(bool, Vec<String>)> {
        let Enveloped::Debezium { debezium, .. } = &self.envelope else { return None };
        let prefixed = self.schema_headers.with_prefixes(std::slice::from_ref(record));
        let text = self.value_reader.json_of(&prefixed[0], partition)?;
        json::scan(&text, &self.value, &mut self.value_slots).ok()?;
        let Ok(Operation::Put { is_update, .. }) = debezium.operation(&text, &self.value_slots) else { return None };

        // In the JSON of a binary field, the placeholder begins with an escaped backslash.
        let is_given = |slot: Slot| {
            let is_binary = slot.kind == Kind::Escaped && slot.of(&text).starts_with(r"\\x");
            let slot = if is_binary { Slot { kind: Kind::Plain, start: slot.start + 1, ..slot } } else { slot };
            !self.placeholders.is_unchanged(&text, slot)
        };
        let fields = json::fields(&text, debezium.after(&self.value_slots));
        Some((is_update, fields.filter(|(_, slot)| is_given(*slot)).map(|(name, _)| name).collect()))
    }

    fn has_all_columns(&self) -> bool {
        self.schema_versions.as_ref().is_some_and(|versions| versions.has_all_columns)
    }

    fn locate_in_json(&mut self, record: &Record, partition: PartitionId, parts: &mut ValueParts) -> Option<()> {
        let text = self.json_text(record, partition)?;
        json::scan(text, &self.value, &mut self.value_slots).ok()?;
        self.locate_in_slots(record, text, parts)
    }

    /// The value after its schema id. `None` if it has another format than JSON.
    fn json_text<'r>(&mut self, record: &'r Record, partition: PartitionId) -> Option<&'r str> {
        let value = record.value.as_deref()?;
        let (Payload::Json, body) = self.value_reader.open(value, partition, record.offset).ok()? else { return None };
        str::from_utf8(body).ok()
    }

    /// `text` is the result of [`Self::json_text`], and the slots must have its scan.
    fn locate_in_slots(&self, record: &Record, text: &str, parts: &mut ValueParts) -> Option<()> {
        let value = record.value.as_deref()?;
        let prefix = value.len() - text.len();
        // The slot of a string excludes its quotes, but the range must include them.
        let range_of = |slot: Slot| match slot.kind {
            Kind::Plain | Kind::Escaped => prefix + slot.start - 1..prefix + slot.end + 1,
            _ => prefix + slot.start..prefix + slot.end,
        };
        parts.opening.clear();
        parts.opening.extend_from_slice(&value[..prefix]);
        parts.row = prefix..value.len();
        parts.closing = b"";

        if let Enveloped::Debezium { debezium, keys } = &self.envelope {
            let Ok(Operation::Put { is_update, .. }) = debezium.operation(text, &self.value_slots) else { return None };
            // Without any key, an update has already removed its previous row, and now only adds one.
            let is_update = is_update && (record.key.is_some() || keys.primary.is_some());
            parts.row = range_of(debezium.after(&self.value_slots));
            parts.closing = debezium.write_opening(text, &self.value_slots, is_update, &mut parts.opening);
        }

        parts.fields.clear();
        for (index, column) in self.columns.iter().enumerate() {
            let (Source::Value(slot) | Source::JsonText(slot) | Source::Jsonb(slot)) = column.source else { continue };
            if self.value_slots[slot].kind == Kind::Missing {
                continue;
            }

            let range = range_of(self.value_slots[slot]);
            if range.start < parts.row.start || range.end > parts.row.end {
                return None;
            }
            // The names of the fields of a change event must be readable without its row.
            if range != parts.row || parts.closing.is_empty() {
                parts.fields.push((range, index));
            }
        }
        parts.fields.sort_unstable_by_key(|(range, _)| range.start);
        Some(())
    }
}
