//! Reads CSV as columns of texts.
//!
//! As in PostgreSQL, an empty field is NULL, but `""` is an empty text. Arrow's decoder cannot distinguish the two, so this
//! module takes the fields from the parser that Arrow uses.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use datafusion::arrow::array::{StringArray, StringBuilder};
use datafusion::arrow::csv::reader::Format;
use datafusion::arrow::datatypes::DataType;
use daybook_table::Column;
use daybook_value::files::likely_delimiter;

use super::columns::column_names;
use super::failure::Failure;
use super::options::CsvOptions;
use super::text::{BATCH_ROWS, TextDecoder, TextRows};

/// The first size of the buffer for a field.
const FIELD_BYTES: usize = 1024;

pub(super) struct CsvDecoder {
    reader: Reader,
    quote: u8,
    null: Option<String>,
    columns: Vec<(String, StringBuilder)>,
    field: Field,
    is_in_header: bool,
    /// The complete rows since the last flush, and before it.
    rows: usize,
    flushed_rows: usize,
}

/// The field that is being read.
#[derive(Default)]
struct Field {
    column: usize,
    /// Its first `len` bytes are used.
    buffer: Vec<u8>,
    len: usize,
    /// Whether the field has quotes. It is maintained only while the field is empty, to tell `""` from NULL.
    is_quoted: bool,
}

/// Some programs quote every field. So `""` still means NULL in a column whose type has no empty value.
pub(super) fn csv_texts(texts: StringArray, column: &Column) -> StringArray {
    if column.data_type == DataType::Utf8 && !matches!(column.pg_type, Some("uuid" | "json" | "jsonb")) {
        return texts;
    }
    texts.iter().map(|text| text.filter(|text| !text.is_empty())).collect()
}

impl CsvDecoder {
    /// `start` is the beginning of the file, with its first line. `declared` are the names that the query lists. They
    /// replace the names in the header by position, unless the header has the same names in any order.
    pub fn new(start: &[u8], options: &CsvOptions, declared: Option<&[String]>) -> Result<Self, Failure> {
        let delimiter = options.delimiter.unwrap_or_else(|| likely_delimiter(start));
        let format = Format::default().with_header(options.has_header).with_delimiter(delimiter);
        let format = options.escape.into_iter().fold(format.with_quote(options.quote), Format::with_escape);

        let own_names = || -> Result<Vec<String>, Failure> {
            let (first_line, _) = format.infer_schema(start, Some(0))?;
            let written = first_line.fields().iter().map(|field| field.name().as_str());
            Ok(column_names(written.map(|name| if options.has_header { name } else { "" }))?)
        };
        let names = match declared {
            Some(declared) => {
                let are_same =
                    |own: &Vec<String>| own.len() == declared.len() && own.iter().all(|name| declared.contains(name));
                own_names().ok().filter(are_same).unwrap_or_else(|| declared.to_vec())
            }
            None => own_names()?,
        };
        if names.is_empty() {
            return Err("it has only empty lines".into());
        }

        Ok(Self {
            reader: ReaderBuilder::new().delimiter(delimiter).quote(options.quote).escape(options.escape).build(),
            quote: options.quote,
            null: options.null.clone(),
            columns: names.into_iter().map(|name| (name, StringBuilder::new())).collect(),
            field: Field { buffer: vec![0; FIELD_BYTES], ..Field::default() },
            is_in_header: options.has_header,
            rows: 0,
            flushed_rows: 0,
        })
    }

    fn end_field(&mut self, ends_row: bool) -> Result<(), Failure> {
        let Field { column, buffer, len, is_quoted } = &mut self.field;
        let row = self.flushed_rows + self.rows + 1;
        if ends_row != (*column + 1 == self.columns.len()) {
            let place = if self.is_in_header { "the header".to_owned() } else { format!("row {row}") };
            return Err(format!("{place} does not have exactly {} fields", self.columns.len()).into());
        }

        if !self.is_in_header {
            let text = str::from_utf8(&buffer[..*len]).map_err(|_| format!("row {row} is not valid UTF-8"))?;
            let is_null = text.is_empty() && !*is_quoted || self.null.as_deref() == Some(text);
            self.columns[*column].1.append_option((!is_null).then_some(text));
            self.rows += usize::from(ends_row);
        }

        self.is_in_header &= !ends_row;
        *column = if ends_row { 0 } else { *column + 1 };
        *len = 0;
        *is_quoted = false;
        Ok(())
    }
}

impl TextDecoder for CsvDecoder {
    fn decode(&mut self, bytes: &[u8]) -> Result<usize, Failure> {
        let mut rest = bytes;
        while !rest.is_empty() && self.rows < BATCH_ROWS {
            let field = &mut self.field;
            let (result, read, written) = self.reader.read_field(rest, &mut field.buffer[field.len..]);
            field.len += written;
            field.is_quoted |= field.len == 0 && rest[..read].contains(&self.quote);
            rest = &rest[read..];

            match result {
                ReadFieldResult::Field { record_end } => self.end_field(record_end)?,
                ReadFieldResult::OutputFull => field.buffer.resize(2 * field.buffer.len(), 0),
                ReadFieldResult::InputEmpty | ReadFieldResult::End => {}
            }
        }
        Ok(bytes.len() - rest.len())
    }

    fn rows(&self) -> usize {
        self.rows
    }

    fn can_end_row(&self, byte: u8) -> bool {
        matches!(byte, b'\n' | b'\r')
    }

    fn flush(&mut self) -> Result<TextRows, Failure> {
        let count = std::mem::take(&mut self.rows);
        self.flushed_rows += count;
        let columns = self.columns.iter_mut().map(|(name, texts)| (name.clone(), texts.finish()));
        Ok(TextRows { count, columns: columns.collect() })
    }

    fn finish(&mut self) -> Result<TextRows, Failure> {
        // A line break ends the last row, unless it is inside quotes.
        self.decode(b"\n")?;
        if self.field.len > 0 || self.field.column > 0 {
            return Err("a quote is not closed".into());
        }
        self.flush()
    }
}
