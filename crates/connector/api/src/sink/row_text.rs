//! Formats values and keys as text, for the targets that identify a row by a string, such as a Redis key or the id of
//! an OpenSearch document.
//!
//! Values have PostgreSQL's text format. A key with the values `7` and `a:b` becomes `7:a\:b`.

#[cfg(test)]
mod tests;

use bytes::BytesMut;
use daybook_value::{Cells, Zone, write_text};

use crate::sink::{SinkBatch, TargetError};

/// Formats the cells of one batch, with times in UTC. An error is the reason to refuse that row.
pub struct RowText {
    columns: Vec<Cells>,
    zone: Zone,
    buffer: BytesMut,
}

impl RowText {
    pub fn of(batch: &SinkBatch) -> Result<Self, TargetError> {
        Ok(Self { columns: batch.cells()?, zone: Zone::named("UTC"), buffer: BytesMut::new() })
    }

    /// Returns a value in PostgreSQL's text format, or `None` for NULL.
    pub fn cell(&mut self, row: usize, column: usize) -> Result<Option<&str>, String> {
        let cells = &self.columns[column];
        if cells.is_null(row) {
            return Ok(None);
        }

        self.buffer.clear();
        write_text(&mut self.buffer, cells, row, self.zone).map_err(|error| error.to_string())?;
        str::from_utf8(&self.buffer).map(Some).map_err(|error| error.to_string())
    }

    /// The columns joined by `:`. Different keys have different texts: NULL is `\N`, and a backslash precedes each
    /// backslash and, if there are several columns, each colon. Applications build these texts, so they must not change.
    pub fn key(&mut self, row: usize, columns: &[usize]) -> Result<String, String> {
        let mut key = String::new();
        for (at, column) in columns.iter().enumerate() {
            if at > 0 {
                key.push(':');
            }
            let Some(text) = self.cell(row, *column)? else {
                key.push_str("\\N");
                continue;
            };

            for character in text.chars() {
                if character == '\\' || (character == ':' && columns.len() > 1) {
                    key.push('\\');
                }
                key.push(character);
            }
        }
        Ok(key)
    }
}
