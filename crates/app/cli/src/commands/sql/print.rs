//! Prints the results of `daybook sql` as an aligned table, as CSV, as JSON or as Parquet.
//!
//! Rows are printed as they arrive, because a result can be very large, and a *subscription* (the statement
//! `SUBSCRIBE`, which streams the changes of a result) never ends. An aligned table needs the widths of its columns
//! first, so it collects a limited number of rows. Other commands use the same printer to collect rows for their own
//! use.

use std::io::{self, BufWriter, Stdout, Write};
use std::time::Instant;

use clap::ValueEnum;
use daybook_client::sql::ServerError;
use postgres_types::{Kind, Type};

use super::parquet::{ParquetOutput, elements};
use super::table::Columns;

/// Maximum rows used to compute column widths. Further rows start a new table, so that memory stays bounded.
const TABLE_ROWS_MAX: usize = 10_000;
/// Minimum column width for a subscription, whose future rows are unknown.
const LIVE_WIDTH: usize = 8;
/// The first column of a subscription.
const LIVE_COLUMN: &str = "daybook_lsn";

// PostgreSQL's object ids of types.
const BOOL: u32 = 16;
const JSON: [u32; 2] = [114, 3802];
const NUMBERS: [u32; 7] = [20, 21, 23, 26, 700, 701, 1700];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Aligned columns.
    Table,
    /// With a header. NULL is an empty field, and the empty text is "".
    Csv,
    /// One object per line.
    Json,
    /// The result of one query.
    Parquet,
}

#[derive(Debug)]
pub struct Printer {
    mode: Mode,
    pub is_expanded: bool,
    pub is_timing: bool,
    out: BufWriter<Stdout>,
    table: Option<ResultTable>,
    /// Stays set after its result has ended.
    parquet: Option<ParquetOutput>,
    started: Instant,
    shown: Shown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Table,
    /// One JSON object per row, each on its own line.
    Json,
    Csv,
    Parquet,
    Collect,
    Silent,
}

/// The collected output.
#[derive(Debug)]
pub enum Shown {
    Nothing,
    Rows(Vec<Vec<Option<String>>>),
}

/// The table that is being printed.
#[derive(Debug)]
struct ResultTable {
    columns: Columns,
    oids: Vec<u32>,
    waiting: Vec<Vec<Option<String>>>,
    /// Column widths of the rows already printed.
    widths: Option<Vec<usize>>,
    count: usize,
    /// Whether the result is a subscription.
    is_live: bool,
}

impl Printer {
    pub fn new(format: OutputFormat) -> Self {
        Self::of(match format {
            OutputFormat::Table => Mode::Table,
            OutputFormat::Csv => Mode::Csv,
            OutputFormat::Json => Mode::Json,
            OutputFormat::Parquet => Mode::Parquet,
        })
    }

    pub fn silent() -> Self {
        Self::of(Mode::Silent)
    }

    pub fn collecting() -> Self {
        Self::of(Mode::Collect)
    }

    fn of(mode: Mode) -> Self {
        Self {
            mode,
            is_expanded: false,
            is_timing: false,
            out: BufWriter::new(io::stdout()),
            table: None,
            parquet: None,
            started: Instant::now(),
            shown: Shown::Nothing,
        }
    }

    pub fn into_shown(self) -> Shown {
        self.shown
    }

    pub fn begin(&mut self, fields: Vec<(String, u32)>, modifiers: &[i32]) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.parquet.is_none(),
            "a Parquet file has the result of only one query; run each query separately"
        );
        match self.mode {
            Mode::Csv => write_csv(&mut self.out, fields.iter().map(|(name, _)| Some(name.as_str())))?,
            Mode::Parquet => self.parquet = Some(ParquetOutput::new(&fields, modifiers)?),
            _ => {}
        }

        let columns = Columns::new(&fields);
        let is_live = columns.names().first().is_some_and(|name| name == LIVE_COLUMN);
        let oids = fields.into_iter().map(|(_, oid)| oid).collect();
        self.table = Some(ResultTable { columns, oids, waiting: Vec::new(), widths: None, count: 0, is_live });
        Ok(())
    }

    pub fn row(&mut self, cells: &[Option<&[u8]>]) -> io::Result<()> {
        let Some(table) = &mut self.table else { return Ok(()) };
        let cells: Vec<_> =
            cells.iter().map(|cell| cell.map(|cell| String::from_utf8_lossy(cell).into_owned())).collect();
        table.count += 1;
        match self.mode {
            Mode::Json => writeln!(self.out, "{}", object(table, &cells)),
            Mode::Csv => write_csv(
                &mut self.out,
                cells.iter().zip(&table.oids).map(|(cell, oid)| match cell.as_deref() {
                    Some(flag) if *oid == BOOL => Some(if flag == "t" { "true" } else { "false" }),
                    other => other,
                }),
            ),
            Mode::Parquet => self.parquet.as_mut().map_or(Ok(()), |file| file.push(cells).map_err(io::Error::other)),
            Mode::Table if self.is_expanded => write!(self.out, "{}", table.columns.expanded(&cells, table.count)),
            Mode::Table => {
                table.waiting.push(cells);
                if table.waiting.len() >= TABLE_ROWS_MAX { table.print(&mut self.out) } else { Ok(()) }
            }
            Mode::Collect => {
                match &mut self.shown {
                    Shown::Rows(rows) => rows.push(cells),
                    shown @ Shown::Nothing => *shown = Shown::Rows(vec![cells]),
                }
                Ok(())
            }
            Mode::Silent => Ok(()),
        }
    }

    /// Prints pending subscription rows. Called before waiting for the server.
    pub fn pause(&mut self) -> io::Result<()> {
        match &mut self.table {
            Some(table) if table.is_live && !table.waiting.is_empty() => table.print(&mut self.out)?,
            Some(table) if table.is_live => {}
            _ => return Ok(()),
        }
        self.out.flush()
    }

    pub fn complete(&mut self, tag: &str) -> io::Result<()> {
        if self.mode == Mode::Table {
            match self.table.take() {
                Some(mut table) => {
                    if !self.is_expanded {
                        table.print(&mut self.out)?;
                    }
                    let plural = if table.count == 1 { "" } else { "s" };
                    writeln!(self.out, "({} row{plural})\n", table.count)?;
                }
                None if !tag.starts_with("COPY") => writeln!(self.out, "{tag}")?,
                None => {}
            }
            if self.is_timing {
                writeln!(self.out, "Time: {:.3} ms", self.started.elapsed().as_secs_f64() * 1000.0)?;
            }
        }
        if let (Some(_), Some(file)) = (self.table.take(), &mut self.parquet) {
            file.finish().map_err(io::Error::other)?;
        }
        self.out.flush()
    }

    /// Starts timing a statement.
    pub fn start_clock(&mut self) {
        self.started = Instant::now();
    }

    /// Rows that came before an error are shown.
    pub fn abandon(&mut self) -> io::Result<()> {
        if let Some(mut table) = self.table.take().filter(|table| !table.waiting.is_empty()) {
            table.print(&mut self.out)?;
        }
        self.out.flush()
    }

    /// Rows of a COPY.
    pub fn raw(&mut self, data: &[u8]) -> io::Result<()> {
        self.out.write_all(data)
    }

    pub fn notice(&mut self, notice: &ServerError) {
        if self.mode != Mode::Silent {
            eprintln!("{}:  {}", notice.severity, notice.message);
            for (label, text) in [("DETAIL", &notice.detail), ("HINT", &notice.hint)] {
                if let Some(text) = text {
                    eprintln!("{label}:  {text}");
                }
            }
        }
    }
}

impl ResultTable {
    fn print(&mut self, out: &mut impl Write) -> io::Result<()> {
        let least = if self.is_live { LIVE_WIDTH } else { 0 };
        let widths = match (&self.widths, self.is_live) {
            // A subscription prints its header once; wider values overflow their column.
            (Some(widths), true) => widths.clone(),
            _ => {
                let widths = self.columns.widths(&self.waiting, least);
                write!(out, "{}", self.columns.head(&widths))?;
                widths
            }
        };
        for row in self.waiting.drain(..) {
            write!(out, "{}", self.columns.row(&row, &widths))?;
        }
        self.widths = Some(widths);
        Ok(())
    }
}

fn write_csv<'a>(out: &mut impl Write, cells: impl Iterator<Item = Option<&'a str>>) -> io::Result<()> {
    for (at, cell) in cells.enumerate() {
        out.write_all(if at == 0 { b"" } else { b"," })?;
        match cell {
            // `\.` ends the input of PostgreSQL's COPY.
            Some(text) if matches!(text, "" | "\\.") || text.contains([',', '"', '\n', '\r']) => {
                write!(out, "\"{}\"", text.replace('"', "\"\""))?;
            }
            plain => out.write_all(plain.unwrap_or_default().as_bytes())?,
        }
    }
    writeln!(out)
}

fn object(table: &ResultTable, cells: &[Option<String>]) -> String {
    let members = table.columns.names().iter().zip(&table.oids).zip(cells).map(|((name, oid), cell)| {
        format!("{}:{}", serde_json::Value::from(name.as_str()), json_value(*oid, cell.as_deref()))
    });
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

/// Formats numbers, booleans, arrays and JSON as JSON values, and everything else as strings.
fn json_value(oid: u32, cell: Option<&str>) -> String {
    match cell {
        None => "null".to_owned(),
        Some("t") if oid == BOOL => "true".to_owned(),
        Some("f") if oid == BOOL => "false".to_owned(),
        Some(text)
            if NUMBERS.contains(&oid) && text.bytes().all(|byte| !byte.is_ascii_alphabetic() || byte == b'e') =>
        {
            text.to_owned()
        }
        Some(text) if JSON.contains(&oid) => text.replace(['\n', '\r'], " "),
        Some(text) => json_array(oid, text).unwrap_or_else(|| serde_json::Value::from(text).to_string()),
    }
}

/// `None` unless the value is an array with one dimension.
fn json_array(oid: u32, text: &str) -> Option<String> {
    let pg_type = Type::from_oid(oid)?;
    let Kind::Array(element) = pg_type.kind() else { return None };

    let items: Vec<_> = elements(text)?.iter().map(|item| json_value(element.oid(), item.as_deref())).collect();
    Some(format!("[{}]", items.join(",")))
}
