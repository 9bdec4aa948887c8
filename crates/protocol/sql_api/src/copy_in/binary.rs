//! Parses the data of `COPY … FROM STDIN` in PostgreSQL's binary format into Arrow columns.
//!
//! After a header, each row has its number of fields, and each field its length and its bytes. These bytes are the same
//! as those of a binary parameter, so the same code decodes them. The input can end inside a row, which is then left
//! for the next call.

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_session::{RowError, to_sql_error};
use daybook_value::{NUMERIC, type_for_clients};
use postgres_types::Type;

use super::{BATCH_BYTES, BATCH_ROWS_MAX, Split, Splitter, malformed};
use crate::copy_out::BINARY_HEADER;
use crate::data_row::Format;
use crate::parameter::{self, Bound};

/// The signature, and the flags that a reader must understand.
const REQUIRED_HEADER_BYTES: usize = 13;

pub(super) struct Tuples {
    columns: Vec<(String, Type, DataType)>,
    has_begun: bool,
    has_ended: bool,
}

impl Splitter for Tuples {
    fn split(&mut self, input: &[u8], is_last: bool) -> Result<Split, RowError> {
        let mut rest = input;
        if !self.has_begun {
            rest = after_header(input)
                .ok_or_else(|| malformed(0, "the data does not begin with the header of the binary format"))?;
            self.has_begun = true;
        }

        let mut columns = vec![Vec::new(); self.columns.len()];
        let mut fields = Vec::new();
        let mut rows = 0;
        while !rest.is_empty() && rows < BATCH_ROWS_MAX && input.len() - rest.len() < BATCH_BYTES {
            let count = rest.first_chunk().map(|count| i16::from_be_bytes(*count));
            if self.has_ended || count.is_some_and(|count| count != -1 && count as usize != columns.len()) {
                return Err(malformed(
                    rows,
                    format!("a row must have {} fields, and precede the trailer", columns.len()),
                ));
            }

            self.has_ended = count == Some(-1);
            match tuple(rest, &mut fields) {
                Some(after) => rest = after,
                None if is_last => return Err(malformed(rows, "the data ends inside a row")),
                None => break,
            }

            for ((bytes, (name, pg_type, data_type)), values) in fields.drain(..).zip(&self.columns).zip(&mut columns) {
                let value = parameter::decode(Bound { pg_type, format: Format::Binary, bytes }, data_type, "UTC");
                values.push(
                    value.map_err(|error| RowError { column: Some(name.clone()), ..RowError::new(rows, error) })?,
                );
            }
            rows += usize::from(!self.has_ended);
        }

        let columns = columns.into_iter().filter(|_| rows > 0).map(ScalarValue::iter_to_array);
        Ok(Split { bytes: input.len() - rest.len(), columns: columns.collect::<Result<_, _>>().map_err(to_sql_error)? })
    }
}

impl Tuples {
    pub fn new(fields: &[Field]) -> Self {
        let column = |field: &Field| (field.name().clone(), type_for_clients(field), decoded_type(field.data_type()));
        Self { columns: fields.iter().map(column).collect(), has_begun: false, has_ended: false }
    }
}

/// Each number can have its own scale.
fn decoded_type(column: &DataType) -> DataType {
    match column {
        DataType::List(item) => DataType::new_list(decoded_type(item.data_type()), true),
        _ if column.is_decimal() => NUMERIC,
        _ => column.clone(),
    }
}

fn after_header(input: &[u8]) -> Option<&[u8]> {
    let (extension_bytes, rest) =
        input.strip_prefix(&BINARY_HEADER[..REQUIRED_HEADER_BYTES])?.get(2..)?.split_first_chunk()?;
    rest.get(u32::from_be_bytes(*extension_bytes) as usize..)
}

/// Adds the fields of a row, and returns the input after it. `None` if it is incomplete.
fn tuple<'a>(input: &'a [u8], fields: &mut Vec<Option<&'a [u8]>>) -> Option<&'a [u8]> {
    let (count, mut rest) = input.split_first_chunk()?;
    for _ in 0..i16::from_be_bytes(*count) {
        let (length, after) = rest.split_first_chunk()?;
        let length = Some(u32::from_be_bytes(*length)).filter(|length| *length != u32::MAX);
        let (value, after) = after.split_at_checked(length.unwrap_or(0) as usize)?;
        fields.push(length.map(|_| value));
        rest = after;
    }
    Some(rest)
}
