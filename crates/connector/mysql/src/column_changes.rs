//! Decides whether an `ALTER TABLE` has changed values, by comparing the definitions of its columns (decision 197).
//!
//! The catalog shows only the latest definition, so two changes of one column can look like one harmless change, or like
//! none. Each harmless change in the catalog therefore accounts for only one clause in the binlog.

use std::collections::BTreeMap;

use daybook_connector_statements::source::TableName;

use crate::statement::ColumnClause;
use crate::table_definitions::{Catalog, CatalogColumn, CatalogTable};
use crate::types_and_values::ColumnType;

/// The changes in the catalog that have kept all values, and whose statements the binlog has not reached.
#[derive(Debug, Default)]
pub(crate) struct HarmlessChanges {
    /// The name of a column, in lower case, for each change.
    columns: BTreeMap<TableName, Vec<String>>,
}

impl HarmlessChanges {
    /// Compares two successive readings of the catalog.
    pub fn note(&mut self, old: &Catalog, new: &Catalog) {
        self.columns.retain(|name, columns| !columns.is_empty() && new.tables.contains_key(name));

        for (name, table) in &new.tables {
            let Some(before) = old.tables.get(name).filter(|before| before.columns != table.columns) else { continue };
            let harmless = table.columns.iter().filter(|column| match before.column(&column.name) {
                Some(earlier) => !earlier.has_definition_of(column) && column.keeps_values_of(earlier),
                // It is renamed if only the case of its name is new.
                None if before.columns.iter().any(|old| old.name.to_lowercase() == column.name.to_lowercase()) => false,
                None => column.attributes.is_nullable && !column.attributes.is_filled(),
            });
            self.columns.entry(name.clone()).or_default().extend(harmless.map(|column| column.name.to_lowercase()));
        }
    }

    /// Whether the clauses of a statement have kept all values. Call it once, after the catalog shows the statement.
    pub fn account_for(&mut self, table: &TableName, clauses: &[ColumnClause]) -> bool {
        let columns = self.columns.entry(table.clone()).or_default();
        let mut keeps_values = true;
        for clause in clauses {
            let found = columns.iter().position(|column| *column == clause.column);
            keeps_values &= found.map(|at| columns.swap_remove(at)).is_some() || clause.adds_nulls;
        }
        keeps_values
    }

    /// Discards the known columns of a table. Call it after a change that [`Self::account_for`] does not see.
    pub fn forget(&mut self, table: &TableName) {
        self.columns.remove(table);
    }
}

/// What the catalog says about a column, apart from its type.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ColumnAttributes {
    pub is_nullable: bool,
    pub has_default: bool,
    pub default: String,
    /// Such as `auto_increment`, `on update CURRENT_TIMESTAMP` and `INVISIBLE`.
    pub extra: String,
    /// The expression of a generated column.
    pub generation: String,
    pub comment: String,
}

impl ColumnAttributes {
    /// Whether a new column gets values other than NULL.
    fn is_filled(&self) -> bool {
        self.has_default || self.is_counted() || !self.generation.is_empty()
    }

    fn is_counted(&self) -> bool {
        self.extra.contains("auto_increment")
    }
}

impl CatalogTable {
    /// Whether every row has the key that it had in `old`, and the keys have the same order.
    pub fn keeps_keys_of(&self, old: &Self) -> bool {
        let is_kept = |(new, old): (&CatalogColumn, &CatalogColumn)| {
            new.name == old.name && new.collation == old.collation && new.keeps_values_of(old)
        };
        self.key().count() == old.key().count() && self.key().zip(old.key()).all(is_kept)
    }
}

impl CatalogColumn {
    fn has_definition_of(&self, other: &Self) -> bool {
        self.declared == other.declared && self.collation == other.collation && self.attributes == other.attributes
    }

    /// Whether each value that `old` can have is the same in a record after the server has converted it.
    fn keeps_values_of(&self, old: &Self) -> bool {
        let before = &old.attributes;
        let after = &self.attributes;
        // Outside strict mode, NULL becomes 0 or an empty text. A new counter also replaces 0.
        let replaces_values = (before.is_nullable && !after.is_nullable)
            || (after.is_counted() && !before.is_counted())
            || before.generation != after.generation;
        let keeps_encoding = self.charset == old.charset
            || (self.charset == "utf8mb4" && matches!(old.charset.as_str(), "ascii" | "utf8" | "utf8mb3"));

        !replaces_values && keeps_encoding && (self.declared == old.declared || self.is_wider_than(old))
    }

    fn is_wider_than(&self, old: &Self) -> bool {
        use ColumnType::{Datetime, Decimal, Integer, Time, Timestamp};

        match (&old.column_type, &self.column_type) {
            // The records have the largest integers as strings.
            (Integer { bytes: 8, is_unsigned: true }, new) => *new == old.column_type,
            (Integer { .. }, Integer { bytes: 8, is_unsigned: true }) => false,
            (Integer { bytes, is_unsigned }, Integer { bytes: new_bytes, is_unsigned: is_now_unsigned }) => {
                if is_unsigned == is_now_unsigned {
                    new_bytes >= bytes
                } else {
                    *is_unsigned && new_bytes > bytes
                }
            }
            (Decimal { precision, scale }, Decimal { precision: new_precision, scale: new_scale }) => {
                let loses_sign = self.declared.contains("unsigned") && !old.declared.contains("unsigned");
                new_precision >= precision && new_scale == scale && !loses_sign
            }
            (Time { digits }, Time { digits: new })
            | (Datetime { digits }, Datetime { digits: new })
            | (Timestamp { digits }, Timestamp { digits: new }) => new >= digits,
            (ColumnType::String { .. }, ColumnType::String { .. }) => self.is_wider_string_than(old),
            _ => false,
        }
    }

    fn is_wider_string_than(&self, old: &Self) -> bool {
        /// The most that a character has in any character set.
        const CHARACTER_BYTES_MAX: u64 = 4;

        let (kind, length) = old.kind_and_length();
        let (new_kind, new_length) = self.kind_and_length();
        match (kind, new_kind) {
            ("enum", "enum") => {
                let labels = self.labels().unwrap_or_default();
                old.labels().is_some_and(|old| old.iter().all(|label| labels.contains(label)))
            }
            // The text of a set has its members in their order.
            ("set", "set") => self.labels().zip(old.labels()).is_some_and(|(new, old)| new.starts_with(&old)),
            ("char", "char" | "varchar") | ("varchar", "varchar") | ("varbinary", "varbinary") => new_length >= length,
            ("char" | "varchar", _) if new_kind.ends_with("text") => new_length >= length * CHARACTER_BYTES_MAX,
            _ if kind.ends_with("text") => new_kind.ends_with("text") && new_length >= length,
            _ if kind.ends_with("blob") || kind == "varbinary" => new_kind.ends_with("blob") && new_length >= length,
            _ => false,
        }
    }

    /// The length counts bytes for the kinds of `text` and `blob`.
    fn kind_and_length(&self) -> (&str, u64) {
        let mut words = self.declared.split(['(', ')', ' ']);
        let kind = words.next().unwrap_or_default();
        let length = match kind.strip_suffix("text").or(kind.strip_suffix("blob")) {
            Some("tiny") => (1 << 8) - 1,
            Some("") => (1 << 16) - 1,
            Some("medium") => (1 << 24) - 1,
            Some(_) => (1 << 32) - 1,
            None => words.next().and_then(|number| number.parse().ok()).unwrap_or_default(),
        };
        (kind, length)
    }
}

#[cfg(test)]
mod tests;
