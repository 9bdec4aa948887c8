//! Identifies a row by the decoded key of its record, so that another spelling or another schema id is the same key.
//!
//! A tombstone has only a key. If the primary key is in the value, the key of the record therefore identifies the row.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, AsArray, LargeBinaryArray};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, SortField};
use daybook_dataflow::with_one_zero;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::PartitionId;
use daybook_value::Numeric;

use super::{ColumnBuilder, Enveloped, Source, TableDecoder};
use crate::columns::Cell;
use crate::decode::Change;
use crate::definition::TableDefinition;

/// Precedes a key that cannot be decoded. Neither an encoded row nor JSON begins with it.
const UNDECODED: u8 = 0xfe;

#[derive(Debug)]
pub(crate) enum Identity {
    /// The bytes of the key.
    Bytes,
    /// The columns of the primary key, which are all read from the key.
    Columns(Vec<ColumnBuilder>, RowConverter),
    /// The fields of a key that has a format.
    Fields,
}

impl Identity {
    pub(super) fn of(definition: &TableDefinition, columns: &[ColumnBuilder]) -> Result<Self, SqlError> {
        let in_key = |at: &usize| match columns[*at].source {
            Source::Key(slot) => Some((&definition.columns[*at], Source::Key(slot))),
            Source::WholeKey => Some((&definition.columns[*at], Source::WholeKey)),
            _ => None,
        };
        let Some(key) = definition.key_columns().and_then(|key| key.iter().map(in_key).collect::<Option<Vec<_>>>())
        else {
            let has_fields = definition.key_format.as_ref().is_some_and(|format| !format.is_whole());
            return Ok(if has_fields { Self::Fields } else { Self::Bytes });
        };

        let fields = key.iter().map(|(column, _)| SortField::new(column.data_type.clone())).collect();
        let converter = RowConverter::new(fields).map_err(|error| SqlError::syntax(error.to_string()))?;
        let builders = key.into_iter().map(|(column, source)| ColumnBuilder::new(column, source));
        Ok(Self::Columns(builders.collect::<Result<_, _>>()?, converter))
    }
}

impl TableDecoder {
    /// Replaces the bytes of record keys in `changes`, which are in the order of their `records`.
    pub(super) fn identify(
        &mut self,
        changes: &mut [Change],
        records: &[Record],
        partition: PartitionId,
    ) -> Result<(), ArrowError> {
        if matches!(self.identity, Identity::Bytes) {
            return Ok(());
        }

        let mut records = records.iter().peekable();
        let mut keyed = Vec::new();
        for change in changes.iter_mut().filter(|change| !change.clears) {
            while records.next_if(|record| record.offset != change.offset).is_some() {}
            if let Some(record) = records.peek().filter(|record| record.key.is_some()) {
                keyed.push((change, *record));
            }
        }

        let identities = self.identities(keyed.iter().map(|(_, record)| *record), partition)?;
        keyed.into_iter().zip(identities).for_each(|((change, _), identity)| change.key = identity);
        Ok(())
    }

    /// The keys under which the changes of `records` are stored. Each record must have a key.
    pub(crate) fn identities<'r>(
        &mut self,
        records: impl Iterator<Item = &'r Record> + Clone,
        partition: PartitionId,
    ) -> Result<Vec<Bytes>, ArrowError> {
        let bytes = |record: &Record| record.key.clone().unwrap_or_default();
        let decoded = match self.identity {
            Identity::Bytes => return Ok(records.map(bytes).collect()),
            Identity::Fields => records.clone().map(|record| self.key_fields(record, partition)).collect(),
            Identity::Columns(..) => self.key_columns(records.clone(), partition)?,
        };

        let undecoded = |record: &Record| Bytes::from([&[UNDECODED], &bytes(record)[..]].concat());
        Ok(decoded.into_iter().zip(records).map(|(key, record)| key.unwrap_or_else(|| undecoded(record))).collect())
    }

    fn key_fields(&mut self, record: &Record, partition: PartitionId) -> Option<Bytes> {
        let (payload, key) = self.key_reader.as_mut()?.open(record.key.as_deref()?, partition, record.offset).ok()?;
        Some(payload.to_json(key).ok()??.into_owned().into())
    }

    fn key_columns<'r>(
        &mut self,
        records: impl Iterator<Item = &'r Record>,
        partition: PartitionId,
    ) -> Result<Vec<Option<Bytes>>, ArrowError> {
        let is_captured = matches!(self.envelope, Enveloped::Debezium { .. });
        let mut are_valid = Vec::new();
        for record in records {
            let is_read = self.read_key(record, partition).is_ok();
            let Identity::Columns(columns, _) = &mut self.identity else { break };

            let mut is_valid = true;
            for ColumnBuilder { source, builder, .. } in columns {
                let cell = match source {
                    Source::Key(slot) if is_read => Cell::of(&self.key_text, self.key_slots[*slot]),
                    Source::WholeKey => record.key.as_deref().map_or(Cell::Null, Cell::Bytes),
                    _ => Cell::Null,
                };
                let pushed = if is_captured { builder.push_captured(&cell) } else { builder.push(&cell) };
                is_valid &= pushed.is_ok() && !matches!(cell, Cell::Null);
            }
            are_valid.push(is_valid);
        }

        let Identity::Columns(columns, converter) = &mut self.identity else { return Ok(Vec::new()) };
        let arrays = columns.iter_mut().map(|column| column.builder.finish().map(|values| comparable(&values)));
        let rows = converter.convert_columns(&arrays.collect::<Result<Vec<_>, _>>()?)?;
        let key = |(row, is_valid): (usize, bool)| is_valid.then(|| Bytes::copy_from_slice(rows.row(row).as_ref()));
        Ok(are_valid.into_iter().enumerate().map(key).collect())
    }
}

/// The values of a key column in a form in which equal values have equal bytes: 1.0 and 1.00, and also 0 and -0.
pub fn comparable(values: &ArrayRef) -> ArrayRef {
    match values.as_binary_opt::<i64>() {
        Some(numbers) => Arc::new(numbers.iter().map(|bytes| bytes.map(Numeric::key)).collect::<LargeBinaryArray>()),
        None => with_one_zero(values),
    }
}
