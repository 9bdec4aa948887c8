//! Encodes the rows of a result as PostgreSQL's `DataRow` messages. The values go directly from the Arrow batch into
//! the output buffer, as text or in binary, as the client has requested for each column.

use bytes::{BufMut, BytesMut};
use datafusion::arrow::array::RecordBatch;
use daybook_value::{
    Cells, EncodeError, Vector, Zone, is_vector, put_counted, put_sized, type_of_field, write_binary, write_text,
};
use postgres_types::Type;

const DATA_ROW: u8 = b'D';
/// The maximum number of columns in a `DataRow`.
const COLUMNS_MAX: usize = i16::MAX as usize;

/// How a column's values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Binary,
}

type BinaryOfText = fn(&mut BytesMut, &str) -> Result<(), EncodeError>;

/// A batch, ready to be written row by row.
#[derive(Debug)]
pub struct RowEncoder {
    columns: Vec<Cells>,
    /// For each column whose cells have the text form of another type, what writes its binary form.
    of_texts: Vec<Option<BinaryOfText>>,
    rows: usize,
}

impl RowEncoder {
    pub fn new(batch: &RecordBatch) -> Result<Self, EncodeError> {
        if batch.num_columns() > COLUMNS_MAX {
            return Err(EncodeError::Columns { max: COLUMNS_MAX });
        }
        let schema = batch.schema_ref();
        let columns = schema.fields().iter().zip(batch.columns()).map(|(field, column)| Cells::of(field, column));
        let of_texts = schema.fields().iter().map(|field| match type_of_field(field) {
            Type::INT2_VECTOR => Some(write_int2_vector as BinaryOfText),
            _ => is_vector(field).then_some(write_vector as BinaryOfText),
        });
        Ok(Self { columns: columns.collect::<Result<_, _>>()?, of_texts: of_texts.collect(), rows: batch.num_rows() })
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    pub fn columns(&self) -> &[Cells] {
        &self.columns
    }

    /// Appends one `DataRow`. On error, `out` is unchanged.
    pub fn write(&self, out: &mut BytesMut, row: usize, formats: &[Format], zone: Zone) -> Result<(), EncodeError> {
        let start = out.len();
        out.put_u8(DATA_ROW);
        let written = put_counted(out, |out| {
            out.put_i16(self.columns.len() as i16);
            for (at, cells) in self.columns.iter().enumerate() {
                if cells.is_null(row) {
                    out.put_i32(-1);
                    continue;
                }
                put_sized(out, |out| match formats.get(at).copied().unwrap_or(Format::Text) {
                    Format::Text => write_text(out, cells, row, zone),
                    Format::Binary if let (Cells::Text(texts), Some(write)) = (cells, self.of_texts[at]) => {
                        write(out, texts.value(row))
                    }
                    Format::Binary => write_binary(out, cells, row, zone),
                })?;
            }
            Ok(())
        });
        if written.is_err() {
            out.truncate(start);
        }
        written
    }
}

/// Writes a text such as `1 2` as an array whose first position is 0.
fn write_int2_vector(out: &mut BytesMut, text: &str) -> Result<(), EncodeError> {
    let items: Vec<i16> = text.split(' ').filter_map(|item| item.parse().ok()).collect();
    let dimensions = 1;
    let has_nulls = 0;
    let lower_bound = 0;
    for number in [dimensions, has_nulls, Type::INT2.oid(), items.len() as u32, lower_bound] {
        out.put_u32(number);
    }
    for item in items {
        out.put_i32(2);
        out.put_i16(item);
    }
    Ok(())
}

fn write_vector(out: &mut BytesMut, text: &str) -> Result<(), EncodeError> {
    let is_written = Vector::parse(text).is_ok_and(|vector| vector.write_binary(out));
    if is_written { Ok(()) } else { Err(EncodeError::OutOfRange { what: format!("{text:.40}"), pg_type: "vector" }) }
}

#[cfg(test)]
mod tests;
