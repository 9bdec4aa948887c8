//! Decodes the rows and the retained changes in a store of format 3. Both tables and views had Arrow's row format there.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{FieldRef, Schema, SchemaRef};
use datafusion::arrow::row::{RowConverter, SortField};
use daybook_dataflow::ZBatch;
use daybook_migration::Progress;
use daybook_types::codec::Reader;
use daybook_view::{Change, StateWriter};

use super::old_store::{OldStore, TableWriter};
use crate::Result;

const BATCH_ROWS_MAX: usize = 8192;
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// In place of the length of a row that equals its key.
const EQUALS_KEY: u32 = u32::MAX;
/// The LSNs, the time and the flag before the rows of a change.
const CHANGE_HEAD_BYTES: usize = 25;

pub(super) struct OldRows {
    converter: RowConverter,
    /// The position in an old row of each present column.
    positions: Vec<usize>,
    /// The present columns. All allow NULL, as they do in held changes.
    schema: SchemaRef,
}

impl OldRows {
    /// For rows that were stored with the columns `stored`, and have the same names and types in `present`.
    pub fn of_table(stored: &Schema, present: &Schema) -> Option<Self> {
        let position = |field: &FieldRef| {
            stored
                .column_with_name(field.name())
                .filter(|(_, old)| old.data_type() == field.data_type())
                .map(|(at, _)| at)
        };
        Self::new(stored, present.fields().iter().map(position).collect::<Option<_>>()?, present).ok()
    }

    /// For rows that were stored with these columns.
    pub fn of_view(schema: &Schema) -> Result<Self> {
        Self::new(schema, (0..schema.fields().len()).collect(), schema)
    }

    fn new(stored: &Schema, positions: Vec<usize>, present: &Schema) -> Result<Self> {
        let converter =
            RowConverter::new(stored.fields().iter().map(|field| SortField::new(field.data_type().clone())).collect())?;
        let fields = Vec::from_iter(present.fields().iter().map(|field| field.as_ref().clone().with_nullable(true)));
        Ok(Self { converter, positions, schema: Arc::new(Schema::new(fields)) })
    }

    /// Passes all rows of the result to `take`, in batches.
    pub fn read_result(&self, old: &OldStore, mut take: impl FnMut(ZBatch) -> Result<()>) -> Result<()> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for entry in old.scan("result") {
            let (key, value) = entry?;
            bytes += key.len() + value.len();
            rows.append(&mut Reader::new(value).list_to_end(|from| {
                let length = from.u32()?;
                let row = if length == EQUALS_KEY { key.clone() } else { from.take(length as usize)? };
                Ok((from.i64()?, row))
            })?);

            if rows.len() >= BATCH_ROWS_MAX || bytes >= BATCH_BYTES_MAX {
                take(self.decode(std::mem::take(&mut rows))?)?;
                bytes = 0;
            }
        }
        take(self.decode(rows)?)
    }

    /// Copies the changes from which `AS OF` reads, and those that are held for a view or a sink that is behind.
    pub fn copy_changes(&self, old: &OldStore, new: &StateWriter<'_>, progress: &mut Progress) -> Result<()> {
        let mut window = TableWriter::new(new.tables(), "window")?;
        for entry in old.scan("window") {
            let (lsn, change) = entry?;
            window.put(&lsn, new.encode_change(&self.decode_change(change)?)?)?;
            progress.advance(1);
        }
        window.commit()?;

        // The list of the held changes has the head of each, and the size of its rows.
        old.copy("held pieces", new.tables(), progress)?;
        let mut list = TableWriter::new(new.tables(), "held pieces")?;
        let mut held = TableWriter::new(new.tables(), "held changes")?;
        for entry in old.scan("held changes") {
            let (number, change) = entry?;
            let change = new.encode_change(&self.decode_change(change)?)?;
            let (head, rows) = change.split_at(CHANGE_HEAD_BYTES);
            list.put(&number, [head, &(rows.len() as u64).to_be_bytes()].concat())?;
            held.put(&number, change)?;
        }
        list.commit()?;
        held.commit()
    }

    fn decode_change(&self, stored: Bytes) -> Result<Change> {
        let from = &mut Reader::new(stored);
        Ok(Change {
            lsn: from.get()?,
            time: from.get()?,
            after: from.get()?,
            skips_lsns: from.get()?,
            batch: self.decode(from.list_to_end(|from| Ok((from.i64()?, from.slice()?)))?)?,
        })
    }

    /// Each row comes with its number of copies.
    fn decode(&self, rows: Vec<(i64, Bytes)>) -> Result<ZBatch> {
        let parser = self.converter.parser();
        let stored = self.converter.convert_rows(rows.iter().map(|(_, row)| parser.parse(row)))?;
        let columns = self.positions.iter().map(|at| Arc::clone(&stored[*at])).collect();

        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)?;
        Ok(ZBatch { rows: batch, weights: rows.into_iter().map(|(weight, _)| weight).collect() })
    }
}
