//! The form in which `daybook load` handles one row, whether it came from CSV, JSON or Parquet. The reader of each
//! format implements [`RowReader`], and fills the same [`Row`] again and again, so that no row needs an allocation.

use std::ops::Range;

pub use daybook_value::files::Notation;

/// Stops a missing quote or bracket from filling the memory.
pub const ROW_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The limit of a table.
pub const COLUMNS_MAX: usize = 1600;

pub trait RowReader: Send {
    /// Replaces the contents of `row`. Returns false at the end.
    fn read(&mut self, row: &mut Row) -> anyhow::Result<bool>;

    /// The columns so far. Only JSON adds more with later rows.
    fn names(&self) -> &[String];

    /// The SQL types of the columns, if the file declares them.
    fn types(&self) -> Option<&[String]> {
        None
    }
}

#[derive(Debug, Default)]
pub struct Row {
    /// Where the row begins, from 1. In Parquet, the number of the row.
    pub line: u64,
    /// Contains the values. It must depend only on the input, because a repeated load compares checksums of these bytes
    /// to recognize the rows that it has already loaded.
    pub bytes: Vec<u8>,
    /// For each column, how its value is written (as SQL text, as JSON, or as the contents of a JSON string), and where
    /// it is in `bytes`. `None` is NULL, as are the columns after the last.
    pub fields: Vec<Option<(Notation, Range<usize>)>>,
}

impl Row {
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.fields.clear();
    }

    pub fn value(&self, column: usize) -> Option<(Notation, &[u8])> {
        let (notation, range) = self.fields.get(column)?.clone()?;
        Some((notation, &self.bytes[range]))
    }

    /// Returns the span of the value in `bytes`.
    pub fn append(&mut self, value: &[u8]) -> Range<usize> {
        self.bytes.extend_from_slice(value);
        self.bytes.len() - value.len()..self.bytes.len()
    }
}
