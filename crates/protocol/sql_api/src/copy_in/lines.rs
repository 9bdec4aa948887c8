//! Splits the data of `COPY … FROM STDIN` in the formats `text` and `csv` into Arrow columns of text.
//!
//! It removes quotes and escapes, and recognizes NULL. The values are converted to the types of the table later. The
//! input can end inside a row, which is then left for the next call.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BinaryBuilder, StringArray};
use datafusion::arrow::datatypes::Field;
use daybook_session::{CopyLines, CsvQuoting, RowError, SqlError};
use daybook_text::sqlstate;

use super::{BATCH_BYTES, BATCH_ROWS_MAX, Split, Splitter, malformed};

pub(super) struct Lines {
    names: Vec<String>,
    format: CopyLines,
    /// The bytes that end a field, or begin a quote or an escape.
    is_special: [bool; 256],
    skips_header: bool,
    /// Whether the line `\.` has ended the data.
    has_ended: bool,
    /// The last field that had quotes or escapes, without them.
    unescaped: Vec<u8>,
}

impl Splitter for Lines {
    fn split(&mut self, input: &[u8], is_last: bool) -> Result<Split, RowError> {
        let capacity = input.len().min(BATCH_BYTES) / self.names.len();
        let mut columns: Vec<_> =
            self.names.iter().map(|_| BinaryBuilder::with_capacity(capacity / 8, capacity)).collect();

        let mut bytes = 0;
        let mut rows = 0;
        while bytes < input.len().min(BATCH_BYTES) && rows < BATCH_ROWS_MAX {
            let rest = &input[bytes..];
            self.has_ended |= matches!(rest, [b'\\', b'.', b'\n' | b'\r', ..]) || is_last && rest == b"\\.";
            if self.has_ended {
                bytes = input.len();
                break;
            }

            match self.line(rest, is_last, &mut columns).map_err(|message| malformed(rows, message))? {
                Some(length) => bytes += length,
                None if is_last => return Err(malformed(rows, "the data ends inside a quoted field or an escape")),
                None => break,
            }
            rows += usize::from(!std::mem::take(&mut self.skips_header));
        }

        let columns = columns.iter_mut().filter(|_| rows > 0).map(|column| texts(column, rows));
        Ok(Split { bytes, columns: columns.collect::<Result<_, _>>()? })
    }
}

impl Lines {
    pub fn new(fields: &[Field], format: &CopyLines) -> Self {
        let mut is_special = [false; 256];
        for byte in [format.delimiter, b'\n', b'\r', format.csv.map_or(b'\\', |csv| csv.quote)] {
            is_special[usize::from(byte)] = true;
        }

        let names = fields.iter().map(|field| field.name().clone()).collect();
        Self {
            names,
            format: format.clone(),
            is_special,
            skips_header: format.header,
            has_ended: false,
            unescaped: Vec::new(),
        }
    }

    /// Appends the fields of a line, and returns its length. An incomplete line can leave some of its fields.
    fn line(&mut self, input: &[u8], is_last: bool, columns: &mut [BinaryBuilder]) -> Result<Option<usize>, String> {
        let mut start = 0;
        let mut count = 0;
        loop {
            let Some((length, is_plain)) = self.field(&input[start..]) else { return Ok(None) };
            let (field, rest) = input[start..].split_at(length);
            let line_break = match rest {
                [] | [b'\r'] if !is_last => return Ok(None),
                [] => Some(0),
                [b'\r', b'\n', ..] => Some(2),
                [b'\n', ..] | [b'\r'] => Some(1),
                [b'\r', ..] => return Err("a carriage return in a field must be quoted or escaped".to_owned()),
                _ => None,
            };

            match columns.get_mut(count) {
                _ if self.skips_header => {}
                None => return Err("extra data after last expected column".to_owned()),
                Some(column) if field == self.format.null.as_bytes() => column.append_null(),
                Some(column) => column.append_value(if is_plain { field } else { &self.unescaped }),
            }
            count += 1;

            match (line_break, self.names.get(count).filter(|_| !self.skips_header)) {
                (None, _) => start += length + 1,
                (Some(_), Some(name)) => return Err(format!("missing data for column \"{name}\"")),
                (Some(bytes), None) => return Ok(Some(start + length + bytes)),
            }
        }
    }

    /// The length of the first field, and whether it is its own value. `None` if the input ends inside quotes or an escape.
    fn field(&mut self, input: &[u8]) -> Option<(usize, bool)> {
        let mut rest = input;
        self.unescaped.clear();
        loop {
            let length = rest.iter().position(|byte| self.is_special[usize::from(*byte)]).unwrap_or(rest.len());
            let is_end =
                rest.get(length).is_none_or(|byte| *byte == self.format.delimiter || matches!(byte, b'\n' | b'\r'));
            if is_end && rest.len() == input.len() {
                return Some((length, true));
            }

            self.unescaped.extend_from_slice(&rest[..length]);
            rest = match self.format.csv {
                _ if is_end => return Some((input.len() - rest.len() + length, false)),
                Some(csv) => quoted(&rest[length + 1..], csv, &mut self.unescaped)?,
                None => escaped(&rest[length + 1..], &mut self.unescaped)?,
            };
        }
    }
}

/// Reads what follows an opening quote, and returns the input after the closing one.
fn quoted<'a>(mut rest: &'a [u8], CsvQuoting { quote, escape }: CsvQuoting, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (plain, special) = rest.split_at(rest.iter().position(|byte| *byte == quote || *byte == escape)?);
        out.extend_from_slice(plain);

        let length = match *special {
            [first, second, ..] if first == escape && (second == quote || second == escape) => 2,
            [first, ..] if first == quote => return Some(&special[1..]),
            _ => 1,
        };
        out.push(special[length - 1]);
        rest = &special[length..];
    }
}

/// Reads what follows a backslash, and returns the remaining input.
fn escaped<'a>(input: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let number = |start: usize, radix: u32| {
        let digits = input[start..input.len().min(3)].iter().map_while(|byte| char::from(*byte).to_digit(radix));
        digits.fold((0_u8, start), |(value, end), digit| ((u32::from(value) * radix + digit) as u8, end + 1))
    };

    let (byte, length) = match *input.first()? {
        b'0'..=b'7' => number(0, 8),
        b'x' if input.get(1).is_some_and(u8::is_ascii_hexdigit) => number(1, 16),
        // These are the control characters 8 to 13.
        other => (b"btnvfr".iter().position(|letter| *letter == other).map_or(other, |at| 8 + at as u8), 1),
    };
    out.push(byte);
    Some(&input[length..])
}

/// The first `rows` values.
fn texts(column: &mut BinaryBuilder, rows: usize) -> Result<ArrayRef, RowError> {
    let bytes = column.finish();
    let texts = StringArray::try_from_binary(bytes.clone()).map_err(|_| {
        let row = bytes.iter().position(|value| value.is_some_and(|value| std::str::from_utf8(value).is_err()));
        let error = SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"");
        RowError::new(row.unwrap_or_default(), error)
    })?;
    Ok(Arc::new(texts.slice(0, rows)))
}
