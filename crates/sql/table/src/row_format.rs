//! The bytes of a row of a stored table, in memory and on disk.
//!
//! A migration must not rewrite the rows, and indexes, chunks and changes find a row by its bytes. So the bytes depend
//! on as little of the definition as possible:
//!
//! - The values are in the order of the ids of their columns. Names and positions do not matter.
//! - A value is omitted if older rows have it too: the `MISSING` value of its column, or else NULL.
//! - An integer or a decimal has only the bytes that its value needs.
//!
//! For example, the row `(7, NULL, 'ab')` is `02 07`, `03` (skip one id), `04 61 62`. It has the same bytes after
//! `ADD COLUMN paid boolean DEFAULT false`, after a rename, and after a change from `int` to `bigint`. After
//! `DROP COLUMN`, it has a value that no column reads, until [`RowFormat::without_dropped`] removes that.
//!
//! Invariant: two rows without dropped values are equal exactly if their bytes are equal.
//!
//! A *stored table* is a table with a key whose rows are kept on disk. Each value begins with a header (`values.rs`).
//! An even header is twice the length of the bytes that follow, 1 is NULL, and any other odd header `2n + 1` skips `n`
//! ids.

mod key;
#[cfg(test)]
mod tests;
mod values;

use std::borrow::Cow;

use datafusion::arrow::array::{ArrayRef, new_null_array};
use datafusion::arrow::datatypes::Field;
use datafusion::arrow::error::ArrowError;

pub use self::key::{PrimaryKeyFormat, primary_key_values, widened};
pub(crate) use self::values::printed_uuid;
use self::values::{NULL, PackedValues, contents, take_value, unpack};
pub use self::values::{put_varint, take_varint};
use crate::columns::Builder;
use crate::definition::{Column, Envelope, TableDefinition};
use crate::table::MissingValue;
use crate::type_change::is_wider;

/// Encodes and decodes the rows of one version of a table.
#[derive(Clone, Debug)]
pub struct RowFormat {
    /// In the order of their places.
    columns: Vec<PlacedColumn>,
}

#[derive(Clone, Debug)]
struct PlacedColumn {
    /// The id of the column minus 1.
    place: u64,
    /// Its index in the table.
    index: usize,
    field: Field,
    /// The encoded value that is not written to a row, because older rows have it too.
    omitted: Box<[u8]>,
}

/// The result of [`RowFormat::encode`].
#[derive(Debug)]
pub struct PackedRows(PackedValues);

/// The part of a row that was not read yet.
struct RowReader<'r> {
    rest: &'r [u8],
    /// The place at which `rest` begins.
    place: u64,
}

impl RowFormat {
    /// Fails if two columns have the same id.
    pub fn of_table(table: &TableDefinition) -> Result<Self, ArrowError> {
        let mut columns = Vec::new();
        for (index, column) in table.columns.iter().enumerate() {
            let field = column.field();
            let value = table.value_of_older_rows(index).unwrap_or_else(|| new_null_array(&column.data_type, 1));
            let mut omitted = PackedValues::with_capacity(1, 0);
            omitted.push_all(&value, &field)?;

            let place = column.id.0.wrapping_sub(1).into();
            columns.push(PlacedColumn { place, index, field, omitted: omitted.get(0).into() });
        }

        columns.sort_by_key(|column| column.place);
        if !columns.is_sorted_by(|earlier, later| earlier.place < later.place) {
            return Err(ArrowError::SchemaError("two columns have the same id".to_owned()));
        }
        Ok(Self { columns })
    }

    /// Encodes `count` rows. `arrays` has the columns in the order of the table, and any of them can have NULL.
    pub fn encode(&self, arrays: &[ArrayRef], count: usize) -> Result<PackedRows, ArrowError> {
        if arrays.len() != self.columns.len() || arrays.iter().any(|array| array.len() != count) {
            return Err(ArrowError::SchemaError("the rows do not have the columns of their table".to_owned()));
        }

        let value_count = count * arrays.len();
        let mut values = PackedValues::with_capacity(value_count, value_count * size_of::<u64>());
        for column in &self.columns {
            values.push_all(&arrays[column.index], &column.field)?;
        }

        let mut rows = PackedValues::with_capacity(count, values.bytes.len() + count);
        for row in 0..count {
            let mut place = 0;
            for (at, column) in self.columns.iter().enumerate() {
                column.write(values.get(at * count + row), &mut place, &mut rows.bytes);
            }
            rows.end_value();
        }
        Ok(PackedRows(rows))
    }

    /// Returns the columns in the order of the table. It ignores the values of columns that the table does not have.
    pub fn decode<'r>(&self, rows: impl IntoIterator<Item = &'r [u8]>) -> Result<Vec<ArrayRef>, ArrowError> {
        self.decode_where(rows, |_| true)
    }

    /// Like [`Self::decode`], but returns only the columns whose index in the table `is_wanted` accepts.
    pub fn decode_where<'r>(
        &self,
        rows: impl IntoIterator<Item = &'r [u8]>,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<Vec<ArrayRef>, ArrowError> {
        let mut readers = Vec::from_iter(rows.into_iter().map(|rest| RowReader { rest, place: 0 }));
        let mut values = Vec::with_capacity(readers.len());
        let mut arrays = vec![None; self.columns.len()];
        for column in self.columns.iter().filter(|column| is_wanted(column.index)) {
            values.clear();
            for reader in &mut readers {
                values.push(contents(column.read(reader).ok_or_else(malformed)?));
            }
            arrays[column.index] = Some(unpack(&values, &column.field)?);
        }
        Ok(arrays.into_iter().flatten().collect())
    }

    /// The bytes that a row of an earlier version of the table has now. A malformed row is returned unchanged.
    pub fn without_dropped<'r>(&self, row: &'r [u8]) -> Cow<'r, [u8]> {
        let mut reader = RowReader { rest: row, place: 0 };
        let mut place = 0;
        let mut out = Vec::with_capacity(row.len());
        for column in &self.columns {
            let Some(value) = column.read(&mut reader) else { return Cow::Borrowed(row) };
            column.write(value, &mut place, &mut out);
        }
        if out == row { Cow::Borrowed(row) } else { Cow::Owned(out) }
    }
}

impl PlacedColumn {
    /// Appends a value to a row that ends before `place`.
    #[inline]
    fn write(&self, value: &[u8], place: &mut u64, row: &mut Vec<u8>) {
        if *value == *self.omitted {
            return;
        }
        if self.place > *place {
            put_varint(row, 2 * (self.place - *place) + 1);
        }
        row.extend_from_slice(value);
        *place = self.place + 1;
    }

    /// Returns its value with the header. `None` if the row is malformed.
    #[inline]
    fn read<'v, 'r: 'v>(&'v self, reader: &mut RowReader<'r>) -> Option<&'v [u8]> {
        while reader.place <= self.place && !reader.rest.is_empty() {
            let (header, value) = take_value(&mut reader.rest)?;
            if header & 1 == 1 && header != u64::from(NULL) {
                reader.place += header / 2;
                continue;
            }

            reader.place += 1;
            if reader.place > self.place {
                return Some(value);
            }
        }
        Some(&self.omitted)
    }
}

impl PackedRows {
    pub fn row(&self, index: usize) -> &[u8] {
        self.0.get(index)
    }

    /// The size in memory.
    pub fn bytes(&self) -> usize {
        self.0.memory_bytes()
    }
}

impl TableDefinition {
    /// The value of a column in the rows from before it was added, as an array with one element. `None` if its `MISSING`
    /// value does not fit its type.
    pub fn value_of_older_rows(&self, index: usize) -> Option<ArrayRef> {
        let column = &self.columns[index];
        let Some(missing) = MissingValue::of(column).ok()? else { return Some(new_null_array(&column.data_type, 1)) };

        let mut builder = Builder::new(&column.data_type, column.pg_type, column.unit)?;
        if self.envelope == Envelope::Debezium || self.stores_json_as_text(index) {
            builder.push_captured(&missing.cell()).ok()?;
        } else {
            builder.push(&missing.cell()).ok()?;
        }
        builder.finish().ok()
    }
}

impl Column {
    /// Whether each value that fits `earlier`, an earlier version of this column, keeps its meaning and its stored bytes.
    pub fn keeps_values_of(&self, earlier: &Self) -> bool {
        (self.data_type == earlier.data_type || is_wider(&earlier.data_type, &self.data_type))
            && self.pg_type == earlier.pg_type
            && self.origin == earlier.origin
            && self.unit == earlier.unit
            && self.missing_value == earlier.missing_value
    }
}

fn malformed() -> ArrowError {
    ArrowError::ParseError("a stored row is malformed".to_owned())
}
