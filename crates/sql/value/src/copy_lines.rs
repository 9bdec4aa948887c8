//! Formats rows as the lines that `COPY … TO` writes, in PostgreSQL's formats `text` and `csv`. Each value is printed
//! as text. The format `text` then escapes special characters with backslashes, and `csv` puts the value in quotes
//! where necessary.

use arrow::datatypes::Schema;
use bytes::{BufMut, BytesMut};

use crate::{Cells, EncodeError, Zone, write_text};

/// The options of the formats `text` and `csv`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyLines {
    pub header: bool,
    pub delimiter: u8,
    pub null: String,
    /// `None` for the text format, which escapes with backslashes.
    pub csv: Option<CsvQuoting>,
}

/// The options `QUOTE` and `ESCAPE` of the format `csv`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CsvQuoting {
    pub quote: u8,
    pub escape: u8,
}

impl CopyLines {
    /// The format of `(FORMAT csv, HEADER)`.
    pub fn csv_with_header() -> Self {
        Self { header: true, delimiter: b',', null: String::new(), csv: Some(CsvQuoting { quote: b'"', escape: b'"' }) }
    }

    /// The names of the columns, without a line break. `None` if the format has no header.
    pub fn header_line(&self, schema: &Schema) -> Option<BytesMut> {
        let mut line = self.header.then(BytesMut::new)?;
        for (at, field) in schema.fields().iter().enumerate() {
            line.put_bytes(self.delimiter, usize::from(at > 0));
            self.put_field(&mut line, field.name().as_bytes());
        }
        Some(line)
    }

    /// Formats one row, without a line break at its end. Fails if a value has no text in PostgreSQL.
    pub fn line(&self, columns: &[Cells], row: usize, zone: Zone) -> Result<BytesMut, EncodeError> {
        let mut line = BytesMut::new();
        let mut cell = BytesMut::new();
        for (at, cells) in columns.iter().enumerate() {
            line.put_bytes(self.delimiter, usize::from(at > 0));
            if cells.is_null(row) {
                line.put_slice(self.null.as_bytes());
                continue;
            }

            cell.clear();
            write_text(&mut cell, cells, row, zone)?;
            self.put_field(&mut line, &cell);
        }
        Ok(line)
    }

    /// Appends a value that is not NULL, with the quotes or escapes that it needs.
    pub fn put_field(&self, line: &mut BytesMut, cell: &[u8]) {
        match self.csv {
            Some(quoting) => put_csv(line, cell, self, quoting),
            None => put_escaped(line, cell, self.delimiter),
        }
    }
}

fn put_escaped(line: &mut BytesMut, cell: &[u8], delimiter: u8) {
    for byte in cell {
        match byte {
            b'\\' => line.put_slice(b"\\\\"),
            b'\n' => line.put_slice(b"\\n"),
            b'\r' => line.put_slice(b"\\r"),
            b'\t' => line.put_slice(b"\\t"),
            0x08 => line.put_slice(b"\\b"),
            0x0b => line.put_slice(b"\\v"),
            0x0c => line.put_slice(b"\\f"),
            byte if *byte == delimiter => line.put_slice(&[b'\\', delimiter]),
            byte => line.put_u8(*byte),
        }
    }
}

fn put_csv(line: &mut BytesMut, cell: &[u8], format: &CopyLines, CsvQuoting { quote, escape }: CsvQuoting) {
    let is_special = |byte: &u8| [format.delimiter, quote, b'\n', b'\r'].contains(byte);
    if cell != format.null.as_bytes() && cell != b"\\." && !cell.iter().any(is_special) {
        line.put_slice(cell);
        return;
    }

    line.put_u8(quote);
    for byte in cell {
        if [quote, escape].contains(byte) {
            line.put_u8(escape);
        }
        line.put_u8(*byte);
    }
    line.put_u8(quote);
}
