//! Splits JSON objects into the texts of their members. The objects follow each other, or are the elements of an array.
//!
//! Arrow's decoder parses the text. Its own conversion is replaced, because it needs the names in advance, cannot keep a nested
//! value as JSON, and uses recursion to describe an unexpected value.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use datafusion::arrow::array::{ArrayBuilder, ArrayRef, NullArray, StringArray, StringBuilder};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::json::reader::{
    ArrayDecoder, Decoder, DecoderContext, DecoderFactory, ReaderBuilder, Tape, TapeElement,
};
use daybook_value::files::Notation;
use daybook_value::write_json_string;
use parking_lot::Mutex;

use super::columns::column_name;
use super::failure::Failure;
use super::options::COLUMNS_MAX;
use super::text::{BATCH_ROWS, TextDecoder, TextRows};

/// Precedes the contents of a string. The text of every other value is JSON, and so cannot begin with it.
const STRING_MARK: char = '"';

pub(super) struct JsonDecoder {
    decoder: Decoder,
    members: Members,
}

/// Receives the rows that the decoder flushes.
#[derive(Clone, Default)]
struct Members(Arc<Mutex<TextRows>>);

/// The notation and the contents of a text that [`JsonDecoder`] has returned.
pub(super) fn unmarked(text: &str) -> (Notation, &str) {
    text.strip_prefix(STRING_MARK).map_or((Notation::Json, text), |contents| (Notation::JsonString, contents))
}

/// The texts for a column. In one of the type `json` or `jsonb`, a string has its quotes.
pub(super) fn column_texts(marked: &StringArray, is_json: bool) -> StringArray {
    let mut texts = StringBuilder::new();
    let mut quoted = BytesMut::new();
    for text in marked {
        match text.map(unmarked) {
            Some((Notation::JsonString, contents)) if is_json => {
                quoted.clear();
                write_json_string(&mut quoted, contents);
                texts.append_value(String::from_utf8_lossy(&quoted));
            }
            other => texts.append_option(other.map(|(_, contents)| contents)),
        }
    }
    texts.finish()
}

impl JsonDecoder {
    pub fn new() -> Result<Self, ArrowError> {
        let members = Members::default();
        let builder = ReaderBuilder::new_with_field(Field::new("row", DataType::Null, true));
        let builder = builder.with_batch_size(BATCH_ROWS).with_flatten(true);
        Ok(Self { decoder: builder.with_decoder_factory(Arc::new(members.clone())).build_decoder()?, members })
    }
}

impl TextDecoder for JsonDecoder {
    fn decode(&mut self, bytes: &[u8]) -> Result<usize, Failure> {
        Ok(self.decoder.decode(bytes)?)
    }

    fn rows(&self) -> usize {
        self.decoder.len() - usize::from(self.decoder.has_partial_record())
    }

    fn can_end_row(&self, byte: u8) -> bool {
        byte == b'}'
    }

    fn flush(&mut self) -> Result<TextRows, Failure> {
        self.decoder.flush()?;
        Ok(std::mem::take(&mut *self.members.0.lock()))
    }

    fn finish(&mut self) -> Result<TextRows, Failure> {
        let rows = self.flush()?;
        // The decoder accepts an array without its end, and accepts this byte only inside an array.
        if self.decoder.decode(b"]").is_ok() {
            return Err("the array is not closed".into());
        }
        Ok(rows)
    }
}

impl DecoderFactory for Members {
    fn make_default_decoder(
        &self,
        _: &DecoderContext,
        _: &FieldRef,
        _: bool,
    ) -> Result<Option<Box<dyn ArrayDecoder>>, ArrowError> {
        Ok(Some(Box::new(self.clone())))
    }
}

impl ArrayDecoder for Members {
    fn decode(&mut self, tape: &Tape<'_>, rows: &[u32]) -> Result<ArrayRef, ArrowError> {
        *self.0.lock() = split(tape, rows)?;
        Ok(Arc::new(NullArray::new(rows.len())))
    }
}

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Members")
    }
}

fn split(tape: &Tape<'_>, rows: &[u32]) -> Result<TextRows, ArrowError> {
    let mut columns: Vec<(String, StringBuilder)> = Vec::new();
    let mut by_key: HashMap<&str, usize> = HashMap::new();
    let mut text = BytesMut::new();

    for (row, &start) in rows.iter().enumerate() {
        let TapeElement::StartObject(end) = tape.get(start) else { return Err(invalid("each row must be an object")) };
        let mut at = start + 1;
        while at < end {
            let TapeElement::String(key) = tape.get(at) else { return Err(invalid("a key must be a string")) };
            let key = tape.get_string(key);
            let column = *by_key.entry(key).or_insert_with(|| column_of(&mut columns, key));
            if by_key.len() > COLUMNS_MAX {
                return Err(invalid(&format!("the objects have more than {COLUMNS_MAX} different keys")));
            }

            let (name, texts) = &mut columns[column];
            let missing = row.checked_sub(texts.len());
            texts.append_nulls(missing.ok_or_else(|| invalid(&format!("an object has the key \"{name}\" twice")))?);

            let value = at + 1;
            at = tape.next(value, "a value")?;
            text.clear();
            match tape.get(value) {
                TapeElement::Null => {}
                TapeElement::String(contents) => {
                    text.put_u8(STRING_MARK as u8);
                    text.put_slice(tape.get_string(contents).as_bytes());
                }
                _ => write_value(&mut text, tape, value..at),
            }
            texts.append_option((!text.is_empty()).then(|| String::from_utf8_lossy(&text)));
        }
    }

    let columns = columns.into_iter().map(|(name, mut texts)| {
        texts.append_nulls(rows.len() - texts.len());
        (name, texts.finish())
    });
    Ok(TextRows { count: rows.len(), columns: columns.collect() })
}

/// Adds the column if it is new. Keys that differ only in case have the same column.
fn column_of(columns: &mut Vec<(String, StringBuilder)>, key: &str) -> usize {
    let name = column_name(key, 0);
    columns.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
        columns.push((name, StringBuilder::new()));
        columns.len() - 1
    })
}

/// Writes the elements of one value as JSON.
fn write_value(out: &mut BytesMut, tape: &Tape<'_>, elements: std::ops::Range<u32>) {
    // For each open container: whether it is an object, and how many keys and values it has had.
    let mut open: Vec<(bool, u32)> = Vec::new();
    for element in elements.map(|at| tape.get(at)) {
        if matches!(element, TapeElement::EndObject(_) | TapeElement::EndList(_)) {
            open.pop();
        } else if let Some((is_object, count)) = open.last_mut() {
            if *count > 0 {
                out.put_u8(if *is_object && *count % 2 == 1 { b':' } else { b',' });
            }
            *count += 1;
        }

        match element {
            TapeElement::StartObject(_) => {
                open.push((true, 0));
                out.put_u8(b'{');
            }
            TapeElement::StartList(_) => {
                open.push((false, 0));
                out.put_u8(b'[');
            }
            TapeElement::EndObject(_) => out.put_u8(b'}'),
            TapeElement::EndList(_) => out.put_u8(b']'),
            TapeElement::String(contents) => write_json_string(out, tape.get_string(contents)),
            TapeElement::Number(digits) => out.put_slice(tape.get_string(digits).as_bytes()),
            TapeElement::True => out.put_slice(b"true"),
            TapeElement::False => out.put_slice(b"false"),
            // The other elements do not result from text.
            _ => out.put_slice(b"null"),
        }
    }
}

fn invalid(cause: &str) -> ArrowError {
    ArrowError::JsonError(cause.to_owned())
}
