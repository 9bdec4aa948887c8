//! Prints the results of commands: aligned tables for people, or JSON for programs. It also has the small formatting
//! functions that the commands share, for times, counts, and texts that can contain control characters.

use std::io::{self, Write};

use serde::Serialize;

/// Prints one JSON document.
pub fn print_json(document: &impl Serialize) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    serde_json::to_writer_pretty(&mut out, document).map_err(io::Error::from)?;
    writeln!(out)?;
    Ok(())
}

/// Prints a human-readable line.
pub fn print_line(line: &str) -> anyhow::Result<()> {
    writeln!(io::stdout().lock(), "{line}")?;
    Ok(())
}

/// Prints each field of a JSON object on its own line.
pub fn print_fields(object: &serde_json::Value) -> anyhow::Result<()> {
    let mut table = TextTable::new(&["FIELD", "VALUE"].map(Column::Text));
    for (name, value) in object.as_object().into_iter().flatten() {
        table.row([name.clone(), cell(value)]);
    }
    table.print()
}

/// A number and a noun in the matching form: `1 batch`, `2 batches`.
pub fn counted(count: u64, noun: &str) -> String {
    match noun.strip_suffix("ry") {
        _ if count == 1 => format!("1 {noun}"),
        Some(stem) => format!("{count} {stem}ries"),
        None if noun.ends_with("ch") => format!("{count} {noun}es"),
        None => format!("{count} {noun}s"),
    }
}

/// Milliseconds since 1970 in the form of RFC 3339.
pub fn time_text(time_ms: i64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
    time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

/// Any client can choose the name of a group, which must not control the terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// A JSON value as the cell of a table.
pub fn cell(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::Null => "-".to_owned(),
        serde_json::Value::String(text) => printable(text),
        other => other.to_string(),
    }
}

/// Text columns sized to fit their contents.
#[derive(Debug)]
pub struct TextTable {
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
}

#[derive(Clone, Copy, Debug)]
pub enum Column {
    Text(&'static str),
    /// Right-aligned.
    Number(&'static str),
}

impl Column {
    fn title(self) -> &'static str {
        match self {
            Self::Text(title) | Self::Number(title) => title,
        }
    }
}

impl TextTable {
    pub fn new(columns: &[Column]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new() }
    }

    /// One cell for each column.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells: Vec<_> = cells.into_iter().collect();
        assert_eq!(cells.len(), self.columns.len(), "a row has a cell for each column");
        self.rows.push(cells);
    }

    pub fn render(&self) -> String {
        let width = |text: &str| text.chars().count();
        let widest = |at: usize| {
            let cells = self.rows.iter().map(|row| width(&row[at]));
            cells.chain([width(self.columns[at].title())]).max().unwrap_or(0)
        };
        let widths: Vec<_> = (0..self.columns.len()).map(widest).collect();
        let titles: Vec<_> = self.columns.iter().map(|column| column.title().to_owned()).collect();
        let mut text = String::new();
        for row in std::iter::once(&titles).chain(&self.rows) {
            let mut line = String::new();
            for ((cell, column), width) in row.iter().zip(&self.columns).zip(&widths) {
                if !line.is_empty() {
                    line.push_str("  ");
                }
                match column {
                    Column::Text(_) => line.push_str(&format!("{cell:<width$}")),
                    Column::Number(_) => line.push_str(&format!("{cell:>width$}")),
                }
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }

    pub fn print(&self) -> anyhow::Result<()> {
        io::stdout().lock().write_all(self.render().as_bytes())?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
