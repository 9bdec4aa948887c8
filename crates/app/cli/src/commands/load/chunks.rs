//! Converts the rows of a file into the text format of `COPY`, for `daybook load`.
//!
//! The rows are divided into *chunks*, each small enough for the server to commit with one entry of its log. A load
//! that continues after an interruption skips the rows that were already loaded, and checks by a checksum that the file
//! still begins with them. If the server refuses a row, its number in the chunk is translated back into a line of the
//! file.

use anyhow::{Context, ensure};
use daybook_client::sql::ServerError;
use serde_json::value::RawValue;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::infer::ROWS_PER_PROGRESS;
use super::input::Pass;
use super::row::{Notation, Row};

/// The estimated size of the records of a chunk. The server commits up to 8 MiB with one entry of the log.
const CHUNK_BYTES: usize = 3 * 1024 * 1024;
/// What a record adds to its row: framing and key, and for each field its quotes and separators.
const RECORD_BYTES: usize = 24;
const FIELD_BYTES: usize = 5;
/// As in PostgreSQL.
const ARRAY_DIMENSIONS_MAX: usize = 6;

/// The properties of a table's column that determine the text and the size of its values.
#[derive(Clone, Copy, Debug)]
pub struct Encoding {
    pub name_bytes: usize,
    pub is_json: bool,
    pub is_array: bool,
}

/// The first rows of an input: their number, and a checksum of all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Prefix {
    pub rows: u64,
    pub checksum: u64,
}

pub struct Chunk {
    /// One line for each row.
    pub text: Vec<u8>,
    /// Where each row begins in the input.
    pub lines: Vec<u64>,
    pub end: Prefix,
    pub read_bytes: u64,
}

/// Divides one pass over an input into chunks. `first_row_hash` helps to recognize the file in a later load.
pub struct Chunks {
    pub first_row_hash: u64,
    pass: Pass,
    encodings: Vec<Encoding>,
    taken: Prefix,
    /// The row after `taken`, if `has_row` is set.
    row: Row,
    has_row: bool,
}

impl Chunks {
    pub fn new(mut pass: Pass, encodings: Vec<Encoding>) -> anyhow::Result<Self> {
        let mut row = Row::default();
        let has_row = pass.rows.read(&mut row)?;
        Ok(Self { first_row_hash: xxh3_64(&row.bytes), pass, encodings, taken: Prefix::default(), row, has_row })
    }

    /// Fails unless the input begins with the rows that were `loaded`.
    pub fn skip(&mut self, loaded: Prefix, on_read: &mut dyn FnMut(u64)) -> anyhow::Result<()> {
        while self.has_row && self.taken.rows < loaded.rows {
            self.advance()?;
            if self.taken.rows.is_multiple_of(ROWS_PER_PROGRESS) {
                on_read(self.pass.read_bytes());
            }
        }

        let rows = loaded.rows;
        ensure!(
            self.taken == loaded,
            "its first {rows} rows were loaded earlier and have changed since; use --again to load all rows"
        );
        Ok(())
    }

    /// Returns `None` at the end, and after an error.
    pub fn read(&mut self) -> anyhow::Result<Option<Chunk>> {
        let row_bytes =
            RECORD_BYTES + self.encodings.iter().map(|column| column.name_bytes + FIELD_BYTES).sum::<usize>();
        let mut text = Vec::with_capacity(CHUNK_BYTES);
        let mut lines = Vec::new();

        while text.len() + lines.len() * row_bytes < CHUNK_BYTES && std::mem::take(&mut self.has_row) {
            self.write_row(&mut text).with_context(|| format!("line {}", self.row.line))?;
            lines.push(self.row.line);
            self.advance()?;
        }
        Ok((!lines.is_empty()).then(|| Chunk { text, lines, end: self.taken, read_bytes: self.pass.read_bytes() }))
    }

    fn advance(&mut self) -> anyhow::Result<()> {
        self.taken =
            Prefix { rows: self.taken.rows + 1, checksum: xxh3_64_with_seed(&self.row.bytes, self.taken.checksum) };
        self.has_row = self.pass.rows.read(&mut self.row)?;
        Ok(())
    }

    fn write_row(&self, out: &mut Vec<u8>) -> anyhow::Result<()> {
        ensure!(
            self.row.fields.len() <= self.encodings.len(),
            "the file has changed during the load; repeat the command"
        );

        for (at, column) in self.encodings.iter().enumerate() {
            if at > 0 {
                out.push(b'\t');
            }
            match self.row.value(at) {
                None => out.extend_from_slice(b"\\N"),
                Some((Notation::JsonString, text)) if column.is_json => {
                    write_escaped(out, &serde_json::to_vec(str::from_utf8(text)?)?)
                }
                Some((Notation::Json, json @ [b'[', ..])) if column.is_array => {
                    write_escaped(out, array_text(str::from_utf8(json)?, column.is_json, 1)?.as_bytes());
                }
                Some((_, text)) => write_escaped(out, text),
            }
        }
        out.push(b'\n');
        Ok(())
    }
}

impl Chunk {
    /// Replaces the server's `COPY t, line 7, column c`, which counts the rows of this chunk, with the location in the input.
    pub fn locate(&self, mut error: anyhow::Error, unit: &str) -> anyhow::Error {
        if let Some(server) = error.downcast_mut::<ServerError>()
            && let Some(detail) = server.detail.clone()
            && let Some((_, location)) = detail.strip_prefix("COPY ").and_then(|context| context.split_once(", line "))
            && let (location, cause) = location.split_once(": ").unwrap_or((location, ""))
            && let column = location.trim_start_matches(|character: char| character.is_ascii_digit())
            && let Ok(number) = location[..location.len() - column.len()].parse::<usize>()
            && let Some(line) = self.lines.get(number.wrapping_sub(1))
        {
            server.message = format!("{unit} {line}{column}: {}", server.message);
            server.detail = (!cause.is_empty()).then(|| cause.to_owned());
        }
        error
    }
}

fn write_escaped(out: &mut Vec<u8>, mut text: &[u8]) {
    while let Some(at) = text.iter().position(|byte| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r')) {
        out.extend_from_slice(&text[..at]);
        out.extend(text[at].escape_ascii());
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
}

/// A JSON array in the notation of SQL arrays.
fn array_text(json: &str, has_json_elements: bool, dimension: usize) -> anyhow::Result<String> {
    ensure!(dimension <= ARRAY_DIMENSIONS_MAX, "an array has more than {ARRAY_DIMENSIONS_MAX} dimensions");
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));

    let elements = serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter().map(|element| match element.get() {
        "null" => Ok("NULL".to_owned()),
        any if has_json_elements => Ok(quoted(any)),
        array if array.starts_with('[') => array_text(array, false, dimension + 1),
        string if string.starts_with('"') => Ok(quoted(&serde_json::from_str::<String>(string)?)),
        other => Ok(quoted(other)),
    });
    Ok(format!("{{{}}}", elements.collect::<anyhow::Result<Vec<_>>>()?.join(",")))
}
