//! Reads the rows of a CSV file (RFC 4180) for `daybook load`. As in PostgreSQL, an empty field is NULL unless it has
//! quotes.
//!
//! The `csv` crate reports neither that difference nor a quote that is never closed.

use std::io::{BufRead, Read};

use anyhow::{Context, ensure};
use daybook_value::files::{Text, likely_delimiter};

use super::input::ReadArguments;
use super::row::{COLUMNS_MAX, Notation, ROW_BYTES_MAX, Row, RowReader};

pub struct CsvRows {
    text: Text,
    delimiter: u8,
    line_end: u8,
    null: Vec<u8>,
    names: Vec<String>,
    lines: u64,
    /// The first row of a file without a header.
    unread: Option<Row>,
}

impl CsvRows {
    pub fn new(text: Text, arguments: &ReadArguments) -> anyhow::Result<Self> {
        let unquoted = || text.buffer().split(|byte| *byte == b'"').step_by(2).flatten().copied();
        let has_only_returns = unquoted().any(|byte| byte == b'\r') && unquoted().all(|byte| byte != b'\n');
        let mut rows = Self {
            delimiter: arguments.delimiter.unwrap_or_else(|| likely_delimiter(text.buffer())),
            line_end: if has_only_returns { b'\r' } else { b'\n' },
            null: arguments.null.clone().unwrap_or_default().into_bytes(),
            text,
            names: Vec::new(),
            lines: 0,
            unread: None,
        };

        let mut first = Row::default();
        let has_rows = rows.read(&mut first)?;
        for column in 0..first.fields.len() {
            let name =
                first.value(column).filter(|_| !arguments.no_header).map_or(&[][..], |(_, name)| name.trim_ascii());
            let name = str::from_utf8(name).context("the header is not UTF-8; convert the file with iconv")?;
            ensure!(
                rows.names.iter().all(|other| !other.eq_ignore_ascii_case(name)),
                "the header has \"{name}\" twice; rename one of them"
            );
            rows.names.push(if name.is_empty() { format!("column{}", column + 1) } else { name.to_owned() });
        }
        rows.unread = (has_rows && arguments.no_header).then_some(first);
        Ok(rows)
    }

    fn read_record(&mut self, row: &mut Row) -> anyhow::Result<bool> {
        // With one column, an empty line is a NULL.
        loop {
            row.clear();
            row.line = self.lines + 1;
            if !self.append_line(&mut row.bytes)? {
                return Ok(false);
            }
            if self.names.len() == 1 || length_without_break(&row.bytes) > 0 {
                break;
            }
        }

        let mut end = self.read_field(row, 0)?;
        while row.bytes.get(end) == Some(&self.delimiter) {
            ensure!(row.fields.len() < COLUMNS_MAX, "the row has more than {COLUMNS_MAX} fields");
            end = self.read_field(row, end + 1)?;
        }
        ensure!(
            end == length_without_break(&row.bytes),
            "text follows a closing quote; write a quote inside a field as \"\""
        );
        row.bytes.truncate(end);

        let found = row.fields.len();
        let expected = self.names.len();
        ensure!(
            found == expected || expected == 0,
            "expected {expected} fields as in the first line, but found {found}"
        );
        Ok(true)
    }

    /// Returns the index after the field.
    fn read_field(&mut self, row: &mut Row, start: usize) -> anyhow::Result<usize> {
        if row.bytes.get(start) != Some(&b'"') {
            let rest = &row.bytes[start..];
            let length =
                rest.iter().position(|byte| *byte == self.delimiter).unwrap_or_else(|| length_without_break(rest));
            let is_null = length == 0 || rest[..length] == self.null;
            row.fields.push((!is_null).then_some((Notation::Sql, start..start + length)));
            return Ok(start + length);
        }

        // Doubled quotes are removed in place.
        let mut from = start + 1;
        let mut to = start + 1;
        loop {
            match row.bytes[from..] {
                [] => {
                    ensure!(self.append_line(&mut row.bytes)?, "a quote is not closed");
                    continue;
                }
                [b'"', b'"', ..] => from += 1,
                [b'"', ..] => break,
                _ => {}
            }
            row.bytes[to] = row.bytes[from];
            from += 1;
            to += 1;
        }
        row.fields.push(Some((Notation::Sql, start + 1..to)));
        Ok(from + 1)
    }

    /// Returns false at the end.
    fn append_line(&mut self, bytes: &mut Vec<u8>) -> anyhow::Result<bool> {
        let length = self.text.by_ref().take((ROW_BYTES_MAX - bytes.len()) as u64).read_until(self.line_end, bytes)?;
        ensure!(bytes.len() < ROW_BYTES_MAX, "the row has {ROW_BYTES_MAX} bytes or more; is a quote not closed?");

        self.lines += 1;
        Ok(length > 0)
    }
}

impl RowReader for CsvRows {
    fn read(&mut self, row: &mut Row) -> anyhow::Result<bool> {
        if let Some(first) = self.unread.take() {
            *row = first;
            return Ok(true);
        }
        self.read_record(row).with_context(|| format!("line {}", row.line))
    }

    fn names(&self) -> &[String] {
        &self.names
    }
}

fn length_without_break(line: &[u8]) -> usize {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line).len()
}
