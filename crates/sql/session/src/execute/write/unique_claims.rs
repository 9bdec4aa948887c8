//! The unique indexes of a table, and the *claims* of new rows: the values that they need in such an index.
//!
//! For example, an insert of a user claims its e-mail address. [`Claims`] has the hashes of the wanted values, and the
//! existing rows that already have one of them. `unique.rs` fills it. The insert then reports a violation, or
//! `ON CONFLICT` updates the existing row.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, IndexDefinition, IndexKind, indexes_of};
use daybook_table::write::{KeyHash, RowError, WritableTable};
use daybook_text::sqlstate;
use daybook_view::IndexKey;

#[derive(Debug)]
pub(crate) struct UniqueIndex {
    /// The name of the index, without a schema.
    pub name: String,
    table: String,
    pub definition: IndexDefinition,
    pub key: Arc<IndexKey>,
}

/// What some new rows need of one unique index.
pub(super) struct Claims<'a> {
    pub index: &'a UniqueIndex,
    /// The hash of the value that each new row needs. `None` for a row that needs none.
    pub values: Vec<Option<KeyHash>>,
    /// The rows that have one of these values now.
    pub holders: RecordBatch,
    /// For each of these values that is taken, the keys of its rows. The erasure of a field can give it several.
    pub taken: HashMap<KeyHash, Vec<KeyHash>>,
}

/// The unique indexes of `table`, by their names without a schema.
pub(crate) fn unique_indexes(table: &CatalogItem) -> impl Iterator<Item = (&str, IndexDefinition)> {
    indexes_of(table).filter(|(_, index)| index.is_unique())
}

impl UniqueIndex {
    pub fn all_of(item: &CatalogItem, table: &WritableTable) -> Result<Vec<Self>, SqlError> {
        let planned = |(name, definition): (&str, IndexDefinition)| {
            let key = Arc::new(IndexKey::of_table(&table.definition, &definition)?);
            Ok(Self { name: name.to_owned(), table: table.definition.name.clone(), definition, key })
        };
        unique_indexes(item).map(planned).collect()
    }

    pub fn is_constraint(&self, name: &str) -> bool {
        self.definition.kind == IndexKind::Constraint && self.name == name
    }

    pub fn uses_column(&self, name: &str) -> bool {
        self.key.parts.iter().any(|part| part.compared.column_refs().iter().any(|column| column.name == name))
    }

    pub fn violated(&self, rows: &RecordBatch, row: usize) -> RowError {
        RowError::new(row, SqlError::duplicate_key(&self.table, &self.name, &self.key.describe(rows, row)))
    }
}

impl Claims<'_> {
    /// Fails if a value does not identify the row that `ON CONFLICT` has to update.
    pub fn require_single_holders(&self) -> Result<(), SqlError> {
        if self.taken.values().all(|keys| keys.len() == 1) {
            return Ok(());
        }

        let message = format!("several rows have the same value in unique index \"{}\"", self.index.name);
        Err(SqlError::new(sqlstate::UNIQUE_VIOLATION, message)
            .with_detail("The erasure of a field can make values equal.")
            .with_hint("give these rows different values, or delete them"))
    }
}
