//! Finds the bytes from which the columns of a record are read, so that a table need not store them twice.

use std::ops::Range;

use daybook_format::Payload;
use daybook_format::json::{self, Kind, Slot};
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::PartitionId;

use super::{Enveloped, Source, TableDecoder};
use crate::debezium::Operation;

/// What a table keeps of a value: `opening`, the bytes of `row`, and `closing`.
#[derive(Default)]
pub(crate) struct ValueParts {
    /// The schema id, and what a change event needs before its row. It has no values of rows.
    pub opening: Vec<u8>,
    pub row: Range<usize>,
    /// Ascending ranges within `row`, each with the index of the column that reads it.
    pub fields: Vec<(Range<usize>, usize)>,
    pub closing: &'static [u8],
    /// Whether the record names a schema version of which the table has all columns.
    pub is_fully_declared: bool,
}

impl TableDecoder {
    /// Fills `parts` for a record. If its value is not valid JSON, all of it is the row, and no fields are found.
    pub(crate) fn locate(
        &mut self,
        record: &Record,
        partition: PartitionId,
        parts: &mut ValueParts,
    ) -> Result<(), SqlError> {
        self.select_version(partition.topic, record.schema_version())?;
        parts.is_fully_declared = self.schema_versions.as_ref().is_some_and(|versions| versions.has_all_columns);

        if self.locate_in_json(record, partition, parts).is_none() {
            parts.opening.clear();
            parts.row = 0..record.value.as_ref().map_or(0, |value| value.len());
            parts.fields.clear();
            parts.closing = b"";
        }
        Ok(())
    }

    /// Whether a source writes the records, and the columns are read by their ids.
    pub(crate) fn is_captured(&self) -> bool {
        self.schema_versions.is_some()
    }

    /// For a change event with a new row, returns whether it is an update, and the names of the fields whose values it has.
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

    fn locate_in_json(&mut self, record: &Record, partition: PartitionId, parts: &mut ValueParts) -> Option<()> {
        let value = record.value.as_deref()?;
        let (Payload::Json, body) = self.value_reader.open(value, partition, record.offset).ok()? else { return None };
        let text = str::from_utf8(body).ok()?;
        json::scan(text, &self.value, &mut self.value_slots).ok()?;

        let prefix = value.len() - body.len();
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
