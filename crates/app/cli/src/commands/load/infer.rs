//! Finds the names and the SQL types of the columns in the files of `daybook load`, so that it can create a table for
//! them.
//!
//! A column gets a type only if all its values have it, because otherwise the load would fail halfway. The columns of
//! several files are then merged.

use anyhow::ensure;
use daybook_client::progress::{ProgressDisplay, Unit};
use daybook_value::files::{Notation, common_type, type_of_text};

use super::input::{Input, InputFormat};
use super::row::Row;

pub const ROWS_PER_PROGRESS: u64 = 4096;

#[derive(Clone, Debug)]
pub struct FileColumn {
    pub name: String,
    /// `None` if all values are NULL, or if the type was not needed.
    pub sql_type: Option<String>,
}

/// The columns of one input. `needs_types` is false if the table exists. JSON is read to its end even then, because any
/// object can add a column.
pub fn columns(input: &Input, needs_types: bool) -> anyhow::Result<Vec<FileColumn>> {
    let mut pass = input.read()?;
    let mut row = Row::default();
    let mut bar = ProgressDisplay::new(Unit::Bytes, Some(input.bytes));
    let mut types: Vec<Option<&str>> = Vec::new();

    let reads_rows = input.format == InputFormat::Json || needs_types && pass.rows.types().is_none();
    let mut rows = 0;
    while reads_rows && pass.rows.read(&mut row)? {
        types.resize(types.len().max(row.fields.len()), None);
        for (column, known) in types.iter_mut().enumerate() {
            *known = match (row.value(column), *known) {
                (None, _) | (Some((Notation::Sql | Notation::JsonString, _)), Some("TEXT")) => continue,
                (Some(value), None) => Some(type_of_text(value)),
                (Some(value), Some(known)) => Some(common_type(known, type_of_text(value))),
            };
        }

        rows += 1;
        if rows % ROWS_PER_PROGRESS == 0 {
            bar.advance_to(pass.read_bytes());
        }
    }
    bar.finish();

    let sql_type = |at: usize| match pass.rows.types() {
        Some(declared) => declared.get(at).cloned(),
        None => types.get(at).copied().flatten().map(str::to_owned),
    };
    Ok(pass
        .rows
        .names()
        .iter()
        .enumerate()
        .map(|(at, name)| FileColumn { name: name.clone(), sql_type: sql_type(at) })
        .collect())
}

/// The columns of a table for all inputs. Names that differ only in the case of ASCII letters become one column. Names
/// are then put in lower case, unless that makes two of them equal, as with `Ä` and `ä`.
pub fn merge(inputs: &[Vec<FileColumn>]) -> anyhow::Result<Vec<FileColumn>> {
    let mut merged: Vec<FileColumn> = Vec::new();
    for column in inputs.iter().flatten() {
        match merged.iter_mut().find(|known| known.name.eq_ignore_ascii_case(&column.name)) {
            Some(known) => {
                let types = known.sql_type.as_deref().into_iter().chain(column.sql_type.as_deref());
                known.sql_type = types.reduce(common_type).map(str::to_owned);
            }
            None => merged.push(column.clone()),
        }
    }
    ensure!(!merged.is_empty(), "the input is empty, so the columns are unknown; create the table first");

    let lower: Vec<_> = merged.iter().map(|column| column.name.to_lowercase()).collect();
    for (column, name) in merged.iter_mut().zip(&lower) {
        if lower.iter().filter(|other| *other == name).count() == 1 {
            column.name.clone_from(name);
        }
    }
    Ok(merged)
}
