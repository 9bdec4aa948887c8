//! Parses and checks the options of `read_parquet`, `read_csv` and `read_json`, as in
//! `read_csv('a.csv', header => false)`. They have the names that DuckDB and PostgreSQL's COPY use, so that existing
//! queries work.

use daybook_connector_statements::sink::SinkOptions;
use daybook_query::{FileCall, FileFormat, SqlError};

const OF_ALL: &[&str] = &["connection", "filename", "hive_partitioning", "union_by_name"];
const OF_JSON: &[&str] = &["sample_size"];
const OF_CSV: &[&str] = &["sample_size", "header", "delimiter", "quote", "escape", "null", "all_varchar"];
const SYNONYMS: [(&str, &str); 3] = [("delim", "delimiter"), ("sep", "delimiter"), ("nullstr", "null")];

const SAMPLE_ROWS_DEFAULT: i64 = 20_480;

/// The limit of a table.
pub(super) const COLUMNS_MAX: usize = 1600;

pub(super) struct ReadOptions {
    pub format: FileFormat,
    pub connection: Option<String>,
    pub adds_filename: bool,
    pub adds_partitions: bool,
    pub samples_all_files: bool,
    /// The rows from which the types of CSV and JSON are chosen, for all files together.
    pub sample_rows: usize,
    pub csv: CsvOptions,
}

pub(super) struct CsvOptions {
    pub has_header: bool,
    /// `None` lets the first line decide.
    pub delimiter: Option<u8>,
    pub quote: u8,
    /// A doubled quote is always understood.
    pub escape: Option<u8>,
    /// A text that means NULL, in addition to an empty field.
    pub null: Option<String>,
    pub is_all_text: bool,
}

impl ReadOptions {
    pub fn of(call: &FileCall) -> Result<Self, SqlError> {
        let own: &[&str] = match call.format {
            FileFormat::Parquet => &[],
            FileFormat::Csv => OF_CSV,
            FileFormat::Json => OF_JSON,
        };
        let known = [OF_ALL, own].concat();

        let mut given = SinkOptions::default();
        for (written, value) in &call.options {
            let synonym = SYNONYMS.iter().find(|(synonym, _)| synonym == written);
            let name = synonym.map_or(written.as_str(), |(_, name)| *name);
            if !known.contains(&name) {
                let message = format!("{} has no option \"{written}\"", call.format.function());
                let hint = format!("its options are {}; choose columns with AS t (id bigint, …)", known.join(", "));
                return Err(SqlError::invalid_parameter(message).with_hint(hint));
            }
            if given.contains(name) {
                return Err(SqlError::syntax(format!("the option {name} is given more than once")));
            }
            given.insert(name, value.clone());
        }

        let sample_rows = usize::try_from(given.number("sample_size", SAMPLE_ROWS_DEFAULT, -1, i64::MAX)?).ok();
        Ok(Self {
            format: call.format,
            connection: given.text("connection").map(str::to_owned),
            adds_filename: given.flag("filename", false)?,
            adds_partitions: given.flag("hive_partitioning", true)?,
            samples_all_files: given.flag("union_by_name", false)? || sample_rows.is_none(),
            sample_rows: sample_rows.unwrap_or(usize::MAX),
            csv: CsvOptions::of(&given)?,
        })
    }

    /// The names of the files that a directory stands for.
    pub fn names_in_directory(&self) -> &'static str {
        match self.format {
            FileFormat::Parquet => "*.parquet",
            FileFormat::Csv => "*.?sv*",
            FileFormat::Json => "*.*json*",
        }
    }
}

impl CsvOptions {
    fn of(given: &SinkOptions) -> Result<Self, SqlError> {
        let byte = |name: &str| match given.values().get(name).map(String::as_bytes) {
            None => Ok(None),
            Some(b"\\t") => Ok(Some(b'\t')),
            Some([byte]) if !matches!(byte, b'\n' | b'\r') => Ok(Some(*byte)),
            Some(_) => {
                Err(SqlError::invalid_parameter(format!("the {name} must be a single byte, and not a line break")))
            }
        };
        let delimiter = byte("delimiter")?;
        let quote = byte("quote")?.unwrap_or(b'"');
        if delimiter == Some(quote) {
            return Err(SqlError::invalid_parameter("the delimiter and the quote must be different"));
        }

        Ok(Self {
            has_header: given.flag("header", true)?,
            delimiter,
            quote,
            escape: byte("escape")?.filter(|escape| *escape != quote),
            null: given.values().get("null").cloned(),
            is_all_text: given.flag("all_varchar", false)?,
        })
    }
}
