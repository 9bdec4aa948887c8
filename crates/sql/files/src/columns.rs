//! Chooses the names and types of the columns that `read_csv`, `read_json` or `read_parquet` returns.
//!
//! A query needs them before it runs, so they come from a sample of the first and the last files. A directory such as
//! `year=2026` in the paths adds a column too. If a later value does not fit the sampled type, the query fails instead
//! of changing that value.
//!
//! A *partition* is such a column from the name of a directory. Types are handled as their SQL names, and `common_type`
//! returns the one that can hold the values of two others.

use std::collections::{HashMap, HashSet};

use datafusion::arrow::array::StringArray;
use daybook_query::{FileFormat, SqlError};
use daybook_table::{Column, CreateTable};
use daybook_text::sqlstate;
use daybook_value::files::{Notation, common_type, type_of_text};
use percent_encoding::percent_decode_str;

use super::allowed_paths::FileLocation;
use super::failure::{Failure, with_path};
use super::json::unmarked;
use super::options::{COLUMNS_MAX, ReadOptions};
use super::parquet::{Budget, ParquetFile};
use super::store::Found;
use super::text::TextReader;
use super::wildcards::NAMES_MAX;

/// The files at each end of the list that are sampled. A column that was added later is in the last ones.
const SAMPLED_FILES: usize = 8;
/// The value of a partition for NULL.
const HIVE_NULL: &str = "__HIVE_DEFAULT_PARTITION__";
/// The assumed size of a row in CSV or JSON, for an estimate of the number of rows.
const TEXT_ROW_BYTES: u64 = 100;

/// Names with SQL types, in the order of their first appearance.
#[derive(Default)]
pub(super) struct ColumnTypes {
    /// The type is `None` while all values are NULL.
    columns: Vec<(String, Option<String>)>,
    indexes: HashMap<String, usize>,
}

impl ColumnTypes {
    pub fn has(&self, name: &str) -> bool {
        self.indexes.contains_key(name)
    }

    /// Adds a column, or widens its type if the name is known. Fails if there are too many columns.
    pub fn add(&mut self, name: &str, sql_type: Option<&str>) -> Result<(), SqlError> {
        let index = *self.indexes.entry(name.to_owned()).or_insert(self.columns.len());
        if index == COLUMNS_MAX {
            return Err(too_many_columns());
        }
        if index == self.columns.len() {
            self.columns.push((name.to_owned(), None));
        }

        let known = &mut self.columns[index].1;
        *known = known.as_deref().into_iter().chain(sql_type).reduce(common_type).map(str::to_owned);
        Ok(())
    }

    pub fn add_texts(&mut self, name: &str, texts: &StringArray, is_json: bool) -> Result<(), SqlError> {
        let texts = texts.iter().flatten().filter(|text| is_json || !text.is_empty());
        self.add(name, texts.map(|text| apparent_type(text, is_json)).reduce(common_type))
    }

    pub fn into_list(self) -> Vec<(String, String)> {
        self.columns.into_iter().map(|(name, found)| (name, found.unwrap_or_else(|| "TEXT".to_owned()))).collect()
    }
}

/// The type that a value of CSV or JSON would get in a sample.
pub(super) fn apparent_type(text: &str, is_json: bool) -> &'static str {
    let (notation, contents) = if is_json { unmarked(text) } else { (Notation::Sql, text) };
    type_of_text((notation, contents.as_bytes()))
}

/// Fails if a value of the type `found` could change in a column whose sample had the type `sampled`. A cast would accept many
/// such values: it rounds numbers, and drops leading zeros and the time of a date.
pub(super) fn check_fits(sampled: &str, found: &str) -> Result<(), SqlError> {
    // The cast checks the range of an integer.
    let common = common_type(sampled, found);
    if common == sampled || common == "BIGINT" || sampled == "TEXT" {
        return Ok(());
    }

    let sampled = sampled.to_lowercase();
    let found = found.to_lowercase();
    let message = format!("a value has the type {found}, but the sample of its column had the type {sampled}");
    Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
}

/// The columns inside the files, and an estimate of their rows.
pub(super) fn sample(
    location: &FileLocation,
    files: &[Found],
    options: &ReadOptions,
    memory_bytes_max: u64,
) -> Result<(ColumnTypes, u64), SqlError> {
    let is_sampled = |at: usize| options.samples_all_files || at < SAMPLED_FILES || at + SAMPLED_FILES >= files.len();
    let sampled = Vec::from_iter((0..files.len()).filter(|at| is_sampled(*at)).map(|at| &files[at]));

    let mut types = ColumnTypes::default();
    let mut rows = 0_u64;
    for file in &sampled {
        let found = with_path("read", &location.shown(&file.path), || {
            if options.format != FileFormat::Parquet {
                let reader = TextReader::open(&*location.store, file, options, None)?;
                let counted = sample_text(reader, options, options.sample_rows / sampled.len(), &mut types)?;
                return Ok(counted.unwrap_or(file.bytes / TEXT_ROW_BYTES));
            }

            let parquet = ParquetFile::open(&*location.store, file, &Budget::new(memory_bytes_max))?;
            parquet.columns().try_for_each(|(name, sql_type)| types.add(name, Some(&sql_type)))?;
            Ok(parquet.rows())
        })?;
        rows = rows.saturating_add(found);
    }

    let share = total_bytes(files) as f64 / total_bytes(sampled.iter().copied()).max(1) as f64;
    Ok((types, (rows as f64 * share) as u64))
}

/// An estimate that reads nothing.
pub(super) fn rows_by_size(files: &[Found]) -> u64 {
    total_bytes(files) / TEXT_ROW_BYTES
}

pub(super) fn total_bytes<'f>(files: impl IntoIterator<Item = &'f Found>) -> u64 {
    files.into_iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
}

/// Returns the number of rows if it has read all of them.
fn sample_text(
    mut reader: TextReader,
    options: &ReadOptions,
    rows_wanted: usize,
    types: &mut ColumnTypes,
) -> Result<Option<u64>, Failure> {
    let mut count = 0;
    while let Some(rows) = reader.next_rows()? {
        for (name, texts) in &rows.columns {
            if options.csv.is_all_text {
                types.add(name, None)?;
            } else {
                types.add_texts(name, texts, options.format == FileFormat::Json)?;
            }
        }
        count += rows.count;
        if count >= rows_wanted {
            return Ok(None);
        }
    }
    Ok(Some(count as u64))
}

/// The columns that the paths provide, each with one text for each file: `NAME=VALUE` in a directory, and `filename`.
pub(super) fn of_paths(
    location: &FileLocation,
    files: &[Found],
    options: &ReadOptions,
) -> Result<Vec<(String, StringArray)>, SqlError> {
    let mut columns: Vec<(String, Vec<Option<String>>)> = Vec::new();
    for (at, file) in files.iter().enumerate().filter(|_| options.adds_partitions) {
        let directories = file.path.rsplit_once('/').map_or("", |(directories, _)| directories);
        for (key, value) in directories.split('/').filter_map(|name| name.split_once('=')) {
            let name = column_name(&percent_decode_str(key).decode_utf8_lossy(), 0);
            let index = columns.iter().position(|(known, _)| *known == name).unwrap_or(columns.len());
            if index == NAMES_MAX {
                let error =
                    SqlError::new(sqlstate::TOO_MANY_COLUMNS, "the directories name too many partition columns");
                return Err(error.with_hint("add the option hive_partitioning => false"));
            }
            if index == columns.len() {
                columns.push((name, vec![None; files.len()]));
            }
            columns[index].1[at] =
                (value != HIVE_NULL).then(|| percent_decode_str(value).decode_utf8_lossy().into_owned());
        }
    }

    if options.adds_filename {
        columns.retain(|(name, _)| name != "filename");
        columns.push(("filename".to_owned(), files.iter().map(|file| Some(location.shown(&file.path))).collect()));
    }
    Ok(columns.into_iter().map(|(name, texts)| (name, StringArray::from(texts))).collect())
}

/// Columns as a table with these names and types has them.
pub(super) fn typed(list: &[(String, String)]) -> Result<Vec<Column>, SqlError> {
    if list.len() > COLUMNS_MAX {
        return Err(too_many_columns());
    }

    // The types are read by the parser of `CREATE TABLE`. That reserves some names which a file can have, so the
    // columns get numbers as names meanwhile.
    let numbered = list.iter().enumerate().map(|(at, (_, sql_type))| (format!("c{at}"), sql_type.clone()));
    let table = CreateTable::of_result("CREATE TABLE files", &Vec::from_iter(numbered), "")?;
    let columns = table.definition.columns.iter().zip(list);
    Ok(columns.map(|(column, (name, _))| Column { name: name.clone(), nullable: true, ..column.clone() }).collect())
}

/// The names of all columns of one file.
pub(super) fn column_names<'n>(written: impl Iterator<Item = &'n str>) -> Result<Vec<String>, SqlError> {
    let names = Vec::from_iter(written.enumerate().map(|(at, name)| column_name(name, at)));
    if names.len() > COLUMNS_MAX {
        return Err(too_many_columns());
    }

    let mut seen = HashSet::new();
    if let Some(name) = names.iter().find(|name| !seen.insert(name.as_str())) {
        return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once"))
            .with_hint("names that differ only in case are the same; rename one of them"));
    }
    Ok(names)
}

/// It is in lower case, so that a query needs no quotes. A column without a name gets its position `at`, counted from 1.
pub(super) fn column_name(written: &str, at: usize) -> String {
    match written.replace(char::is_control, " ").trim() {
        "" => format!("column{}", at + 1),
        name => name.to_lowercase(),
    }
}

fn too_many_columns() -> SqlError {
    SqlError::new(sqlstate::TOO_MANY_COLUMNS, format!("files can have at most {COLUMNS_MAX} columns"))
}
