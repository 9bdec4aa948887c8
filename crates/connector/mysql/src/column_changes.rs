//! Decides whether `ALTER TABLE` has kept the values of a MySQL column, from its definitions before and after.
//!
//! The binlog has only the statement, and not the converted rows. A change from `int` to `bigint` keeps every value, so
//! the earlier records stay right. A change from `decimal(9,2)` to `int` rounds values, so the source must copy the
//! table again.
//!
//! A [`CatalogColumn`] (`table_definitions.rs`) is a column as `information_schema` shows it. `declared` is its type as
//! MySQL writes it, such as `decimal(9,2) unsigned`, and `column_type` is the parsed form. A value is *kept* only if
//! its text in a record stays the same, so even a larger scale of a decimal counts as a change. The *progress* is the
//! state that the source stores for a restart.

use serde::{Deserialize, Serialize};

use crate::table_definitions::CatalogColumn;
use crate::types_and_values::ColumnType;

/// What the catalog says about a column, in the short form that the progress has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Definition {
    #[serde(rename = "t")]
    declared: String,
    #[serde(rename = "c", default, skip_serializing_if = "String::is_empty")]
    collation: String,
    #[serde(flatten)]
    attributes: ColumnAttributes,
}

/// What determines the values of a column, apart from its type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColumnAttributes {
    #[serde(rename = "n", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_nullable: bool,
    /// Whether it has `AUTO_INCREMENT`.
    #[serde(rename = "a", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_counted: bool,
    /// The expression of a generated column.
    #[serde(rename = "g", default, skip_serializing_if = "String::is_empty")]
    pub generation: String,
}

impl Definition {
    pub fn of(column: &CatalogColumn) -> Self {
        Self {
            declared: column.declared.clone(),
            collation: column.collation.clone(),
            attributes: column.attributes.clone(),
        }
    }

    pub fn column(&self, name: String, is_key: bool) -> CatalogColumn {
        let Self { declared, collation, attributes } = self.clone();
        // The name of a collation begins with that of its character set.
        let charset = collation.split('_').next().unwrap_or_default().to_owned();
        CatalogColumn { is_key, collation, attributes, ..CatalogColumn::new(name, declared, charset) }
    }
}

impl CatalogColumn {
    /// Whether each value that `old` can have is the same in a record after the server has converted it.
    pub fn keeps_values_of(&self, old: &Self) -> bool {
        let before = &old.attributes;
        let after = &self.attributes;
        // Outside strict mode, NULL becomes 0 or an empty text. A new counter also replaces 0.
        let replaces_values = (before.is_nullable && !after.is_nullable)
            || (after.is_counted && !before.is_counted)
            || before.generation != after.generation;
        let keeps_encoding = self.charset == old.charset
            || (self.charset == "utf8mb4" && matches!(old.charset.as_str(), "ascii" | "utf8" | "utf8mb3"));

        !replaces_values && keeps_encoding && (self.declared == old.declared || self.is_wider_than(old))
    }

    fn is_wider_than(&self, old: &Self) -> bool {
        use ColumnType::{Datetime, Decimal, Integer, Time, Timestamp};

        match (&old.column_type, &self.column_type) {
            // Records have a `bigint unsigned` as a string and all other integers as numbers, so a change between the
            // two changes every value.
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
