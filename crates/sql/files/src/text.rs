//! Reads a CSV or JSON file in batches, with each value as text. The scan later converts these texts to the types of
//! the columns. The file can be compressed.
//!
//! A decoder would collect a fixed number of rows for each batch, however large they are. So this module passes them
//! the bytes, and ends a large batch early.
//!
//! `running()` fails if the statement was interrupted, for example by a cancel request or a timeout.

use std::io::BufRead;

use datafusion::arrow::array::StringArray;
use daybook_query::FileFormat;
use daybook_value::files::{Text, decompressed};

use super::csv::CsvDecoder;
use super::failure::{Failure, running};
use super::json::JsonDecoder;
use super::options::ReadOptions;
use super::store::{Found, Sequential, Store};

pub(super) const BATCH_ROWS: usize = 1024;
/// A batch ends with the first row that ends after this many bytes.
const BATCH_BYTES: usize = 4 << 20;
/// Stops a missing quote or bracket from filling the memory. Decoded JSON can be 16 times as large.
const ROW_BYTES_MAX: usize = 16 << 20;

pub(super) struct TextReader {
    text: Text,
    /// `None` after the last batch.
    decoder: Option<Box<dyn TextDecoder>>,
}

#[derive(Default)]
pub(super) struct TextRows {
    pub count: usize,
    /// With the names of [`super::columns::column_names`]. JSON has only those that occur in these rows, with its strings marked.
    pub columns: Vec<(String, StringArray)>,
}

pub(super) trait TextDecoder {
    /// Decodes rows from `bytes`, and returns how many bytes it has used. It stops after [`BATCH_ROWS`] rows.
    fn decode(&mut self, bytes: &[u8]) -> Result<usize, Failure>;

    /// The complete rows since the last flush.
    fn rows(&self) -> usize;

    /// Whether this can be the last byte of a row.
    fn can_end_row(&self, byte: u8) -> bool;

    /// Takes the rows that were decoded since the last flush. Call it only at the end of a row.
    fn flush(&mut self) -> Result<TextRows, Failure>;

    /// Like [`Self::flush`], at the end of the file. Fails if the file is incomplete.
    fn finish(&mut self) -> Result<TextRows, Failure>;
}

impl TextReader {
    /// Opens a CSV or JSON file, which can be compressed. `declared` replaces the names in the header of CSV, unless
    /// only their order differs.
    pub fn open(
        store: &dyn Store,
        file: &Found,
        options: &ReadOptions,
        declared: Option<&[String]>,
    ) -> Result<Self, Failure> {
        let (mut text, _) = decompressed(Sequential::new(store.open(file)?, file.bytes))?;
        let decoder: Box<dyn TextDecoder> = match options.format {
            _ if text.fill_buf()?.is_empty() => return Ok(Self { text, decoder: None }),
            FileFormat::Json => Box::new(JsonDecoder::new()?),
            _ => Box::new(CsvDecoder::new(text.buffer(), &options.csv, declared)?),
        };
        Ok(Self { text, decoder: Some(decoder) })
    }

    /// Reads the next batch of rows, or returns `None` after the end of the file. The last batch can be empty.
    pub fn next_rows(&mut self) -> Result<Option<TextRows>, Failure> {
        let Some(decoder) = &mut self.decoder else { return Ok(None) };
        let mut batch_bytes = 0;
        loop {
            running()?;
            let buffer = self.text.fill_buf()?;
            if buffer.is_empty() {
                let last = decoder.finish()?;
                self.decoder = None;
                return Ok(Some(last));
            }

            let is_large = batch_bytes > BATCH_BYTES;
            let last = is_large.then(|| buffer.iter().position(|byte| decoder.can_end_row(*byte))).flatten();
            let rows_before = decoder.rows();
            let used = decoder.decode(last.map_or(buffer, |last| &buffer[..=last]))?;
            self.text.consume(used);
            batch_bytes += used;

            if decoder.rows() == BATCH_ROWS || (is_large && decoder.rows() > rows_before) {
                return decoder.flush().map(Some);
            }
            if batch_bytes > BATCH_BYTES + ROW_BYTES_MAX {
                let mebibytes = ROW_BYTES_MAX >> 20;
                return Err(format!("a row has more than {mebibytes} MiB, or a quote or bracket is not closed").into());
            }
        }
    }
}
