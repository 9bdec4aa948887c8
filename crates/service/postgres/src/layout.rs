//! Detects the changes of a table's definition after which earlier records no longer describe its rows.
//!
//! `ALTER TABLE` can change every row, but the change stream contains none of them. Only hashes are stored, because the
//! progress of a source is written with every step.

use serde::{Deserialize, Serialize};

use crate::catalog::{CatalogColumn, CatalogTable};
use crate::table::fingerprint;

/// A summary of a table's definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// The highest column number.
    #[serde(rename = "n")]
    last: u32,
    #[serde(rename = "c")]
    columns: Hashes,
    #[serde(rename = "k")]
    key: Hashes,
    /// The hash of the table's files, which changes when PostgreSQL rewrites the table.
    #[serde(rename = "f")]
    files: u32,
}

/// For a list of columns: the hash of their names and types, and the hash of the transactions that last altered them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hashes(u32, u32);

/// What is out of date in the earlier records of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outdated {
    Nothing,
    /// New records with the same keys can replace them.
    Values,
    /// They must be invalidated, because new records would not replace them.
    Keys,
}

impl Layout {
    pub fn of(table: &CatalogTable) -> Self {
        Self {
            last: table.columns.last().map_or(0, |column| column.number),
            columns: Hashes::of(table, &table.columns),
            key: Hashes::of(table, table.key()),
            files: fingerprint(&table.files),
        }
    }

    /// Compares this earlier layout with the current table.
    pub fn outdated(&self, table: &CatalogTable) -> Outdated {
        let now = Self::of(table);
        // A rewrite alone (VACUUM FULL) changes no value, and neither does an altered column alone (SET NOT NULL).
        let is_rewritten = now.files != self.files;
        let differ = |a: Hashes, b: Hashes| a.0 != b.0 || (is_rewritten && a.1 != b.1);
        let (old, added): (Vec<_>, Vec<_>) = table.columns.iter().partition(|column| column.number <= self.last);
        let has_new_values = differ(Hashes::of(table, old), self.columns)
            || added.iter().any(|column| is_rewritten || column.has_initial_value);
        if differ(now.key, self.key) || (has_new_values && table.key().is_empty()) {
            Outdated::Keys
        } else if has_new_values {
            Outdated::Values
        } else {
            Outdated::Nothing
        }
    }
}

impl Hashes {
    fn of<'c>(table: &CatalogTable, columns: impl IntoIterator<Item = &'c CatalogColumn>) -> Self {
        // A renamed table has another topic.
        let (mut names, mut versions) = (table.name.to_string(), String::new());
        for CatalogColumn { number, name, type_oid, altered_by, .. } in columns {
            names.push_str(&format!("|{number}|{name}|{type_oid}"));
            versions.push_str(&format!("|{altered_by}"));
        }
        Self(fingerprint(&names), fingerprint(&versions))
    }
}
