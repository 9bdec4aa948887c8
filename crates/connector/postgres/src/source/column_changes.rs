//! Detects the changes of a table's definition after which earlier records no longer describe its rows.
//!
//! `ALTER TABLE` can change every row, but the change stream contains none of them. Only hashes are stored, because the
//! progress of a source is written with every step.

use daybook_connector_statements::source::ComparisonReason;
use daybook_database::fingerprint;
use serde::{Deserialize, Serialize};

use crate::source::catalog::{CatalogColumn, CatalogTable};

const TEXT: u32 = 25;
const VARCHAR: u32 = 1043;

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
    /// The highest oid of an enum label. Labels that are added later change no row.
    #[serde(rename = "e", default)]
    last_label: u32,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    partitions: Option<Partitions>,
    /// The same, but with the file of each partition in its hash.
    #[serde(rename = "q", default, skip_serializing_if = "Option::is_none")]
    partition_files: Option<Partitions>,
}

/// The highest oid of a table's partitions, and the sum of their hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Partitions(u32, u32);

/// Hashes a partition, given its oid and the number of its file.
type PartitionHash = fn((&u32, &u32)) -> u32;
const BY_OID: PartitionHash = |(oid, _)| fingerprint(&oid.to_string());
const BY_FILE: PartitionHash = |(oid, file)| fingerprint(&format!("{oid}:{file}"));

/// For a list of columns: the hash of their names and types, and the hash of the transactions that last altered them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hashes(u32, u32);

impl Layout {
    pub fn of(table: &CatalogTable) -> Self {
        let parts = table.columns.iter().flat_map(|column| &column.type_parts);
        let last_label = parts.map(|(oid, _)| *oid).max().unwrap_or_default();
        let partitions = |hash| table.partitions.keys().next_back().map(|last| Partitions::upto(table, *last, hash));
        Self {
            last: table.last_column,
            last_label,
            partitions: partitions(BY_OID),
            partition_files: partitions(BY_FILE),
            columns: Hashes::of(table, &table.columns, last_label, None),
            key: Hashes::of(table, table.key(), last_label, None),
            files: fingerprint(&table.files),
        }
    }

    /// Whether a partition may have been truncated since this layout. The change stream omits that, and the catalog does
    /// not distinguish it from a rewrite that keeps the rows.
    pub fn has_replaced_partition_file(&self, table: &CatalogTable) -> bool {
        self.partition_files.is_some_and(|files| !files.remain_in(table, BY_FILE))
    }

    /// Compares this earlier layout with the current table. Returns why earlier records no longer describe its rows.
    pub fn outdated(&self, table: &CatalogTable) -> Option<ComparisonReason> {
        // A rewrite alone (VACUUM FULL) changes no value, and neither does an altered column alone (SET NOT NULL).
        let is_rewritten = fingerprint(&table.files) != self.files;
        let differ = |columns: &[&CatalogColumn], known: Hashes| {
            let hashes = |widened_by| Hashes::of(table, columns.iter().copied(), self.last_label, widened_by);
            let now = hashes(None);
            // One statement can have changed columns from `varchar` to `text`, which keeps their values.
            let mut widening = columns.iter().filter(|column| column.type_oid == TEXT).map(|column| column.altered_by);
            let has_other_types = now.0 != known.0 && widening.all(|xid| hashes(Some(xid)).0 != known.0);
            has_other_types || (is_rewritten && now.1 != known.1)
        };
        let (old, added): (Vec<_>, Vec<_>) = table.columns.iter().partition(|column| column.number <= self.last);
        let has_new_values =
            differ(&old, self.columns) || added.iter().any(|column| is_rewritten || column.has_initial_value);
        if differ(&table.key(), self.key) {
            Some(ComparisonReason::Replaced)
        } else if self.partitions.is_some_and(|partitions| !partitions.remain_in(table, BY_OID)) {
            Some(ComparisonReason::Partitions)
        } else {
            has_new_values.then_some(ComparisonReason::Columns)
        }
    }
}

impl Partitions {
    fn upto(table: &CatalogTable, last: u32, hash: PartitionHash) -> Self {
        Self(last, table.partitions.range(..=last).map(hash).fold(0, u32::wrapping_add))
    }

    /// Whether all still exist with their hashes. Also false if several older tables were attached, which costs only a copy.
    fn remain_in(self, table: &CatalogTable, hash: PartitionHash) -> bool {
        let added = Self::upto(table, self.0, hash).1.wrapping_sub(self.1);
        added == 0 || table.partitions.iter().any(|partition| hash(partition) == added)
    }
}

impl Hashes {
    /// The `text` columns that the transaction `widened_by` has altered count as `varchar`.
    fn of<'c>(
        table: &CatalogTable,
        columns: impl IntoIterator<Item = &'c CatalogColumn>,
        last_label: u32,
        widened_by: Option<u32>,
    ) -> Self {
        let mut names = String::new();
        let mut versions = String::new();
        for CatalogColumn { number, name, type_oid, type_parts, altered_by, .. } in columns {
            let type_oid = if *type_oid == TEXT && widened_by == Some(*altered_by) { VARCHAR } else { *type_oid };
            names.push_str(&format!("|{number}|{name}|{type_oid}"));
            for (_, part) in type_parts.iter().filter(|(oid, _)| *oid <= last_label) {
                names.push_str(&format!("|{part}"));
            }
            versions.push_str(&format!("|{altered_by}"));
        }
        Self(fingerprint(&names), fingerprint(&versions))
    }
}
