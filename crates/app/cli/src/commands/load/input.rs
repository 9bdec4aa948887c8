//! Opens a file for `daybook load`, and recognizes its compression and its format by its first bytes. The load reads
//! each input twice: once to find its columns, and once to send its rows.
//!
//! Every input can be read more than once: a pipe is first copied to a temporary file.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use daybook_value::files::decompressed;

use super::csv::CsvRows;
use super::json::JsonRows;
use super::parquet::ParquetRows;
use super::row::RowReader;

#[derive(Clone, Debug, Default, Args)]
pub struct ReadArguments {
    /// The format, if the first bytes of the files are misleading.
    #[arg(long, value_enum)]
    format: Option<InputFormat>,

    /// The separator of CSV. By default, the most frequent of comma, semicolon, tab and `|` in the first line.
    #[arg(long, value_name = "CHAR", value_parser = delimiter)]
    pub delimiter: Option<u8>,

    /// The first line of CSV is a row, and its fields are in the order of the table's columns.
    #[arg(long)]
    pub no_header: bool,

    /// A field of CSV that means NULL, in addition to an empty field without quotes.
    #[arg(long, value_name = "TEXT")]
    pub null: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    Csv,
    Json,
    Parquet,
}

pub struct Input {
    /// The name in messages.
    pub label: String,
    /// Absolute, or `-` for a pipe.
    pub path: PathBuf,
    pub bytes: u64,
    pub format: InputFormat,
    copy: Option<File>,
    arguments: ReadArguments,
}

/// One pass over an input.
pub struct Pass {
    pub rows: Box<dyn RowReader>,
    /// Shares its position with the reader.
    file: File,
}

impl Input {
    pub fn open(path: &Path, arguments: &ReadArguments) -> anyhow::Result<Self> {
        let (absolute, mut copy) = if path == "-" {
            ensure!(!io::stdin().is_terminal(), "it is a terminal; name a file, or use a pipe");
            ("-".into(), Some(temporary_copy(io::stdin())?))
        } else if path.metadata()?.is_file() {
            (path.canonicalize()?, None)
        } else {
            ensure!(!path.is_dir(), "it is a directory; name the files in it");
            ("-".into(), Some(temporary_copy(File::open(path)?)?))
        };

        let (mut text, is_compressed) = decompressed(from_start(&absolute, copy.as_ref())?)?;
        let format = arguments.format.map_or_else(|| format_of(text.buffer()), Ok)?;
        if format == InputFormat::Parquet && is_compressed {
            copy = Some(temporary_copy(&mut text)?);
        }

        let bytes = from_start(&absolute, copy.as_ref())?.metadata()?.len();
        Ok(Self { label: label(path), path: absolute, bytes, format, copy, arguments: arguments.clone() })
    }

    pub fn read(&self) -> anyhow::Result<Pass> {
        let file = from_start(&self.path, self.copy.as_ref())?;
        let rows: Box<dyn RowReader> = match self.format {
            InputFormat::Csv => Box::new(CsvRows::new(decompressed(file.try_clone()?)?.0, &self.arguments)?),
            InputFormat::Json => Box::new(JsonRows::new(decompressed(file.try_clone()?)?.0)),
            InputFormat::Parquet => Box::new(ParquetRows::new(file.try_clone()?)?),
        };
        Ok(Pass { rows, file })
    }

    pub fn has_names(&self) -> bool {
        self.format != InputFormat::Csv || !self.arguments.no_header
    }

    /// What the number of a row counts.
    pub fn unit(&self) -> &'static str {
        if self.format == InputFormat::Parquet { "row" } else { "line" }
    }
}

impl Pass {
    pub fn read_bytes(&self) -> u64 {
        (&self.file).stream_position().unwrap_or(0)
    }
}

pub fn label(path: &Path) -> String {
    if path == "-" { "standard input".to_owned() } else { path.display().to_string() }
}

fn from_start(path: &Path, copy: Option<&File>) -> io::Result<File> {
    let mut file = copy.map_or_else(|| File::open(path), File::try_clone)?;
    file.rewind().map(|()| file)
}

fn temporary_copy(mut from: impl Read) -> anyhow::Result<File> {
    let copy = tempfile::tempfile().and_then(|mut file| io::copy(&mut from, &mut file).map(|_| file));
    copy.with_context(|| {
        format!("can't copy it to {} (set TMPDIR to use another directory)", std::env::temp_dir().display())
    })
}

fn format_of(start: &[u8]) -> anyhow::Result<InputFormat> {
    match start.trim_ascii_start() {
        [b'P', b'A', b'R', b'1', ..] => Ok(InputFormat::Parquet),
        [b'{' | b'[', ..] => Ok(InputFormat::Json),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => bail!("the text is UTF-16; convert it with `iconv -f utf-16 -t utf-8`"),
        _ => Ok(InputFormat::Csv),
    }
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character that is not a quote or a line break"),
    }
}
