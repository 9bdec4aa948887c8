//! Remembers the constraints that a table had when a transaction wrote to it.
//!
//! Another session can add a `CHECK` constraint or a unique index before this transaction commits. Our rows were not
//! checked against it, and that session could not see them. So the commit compares the remembered table with the
//! current one, and fails if the current one is stricter.

use std::sync::Arc;

use daybook_command::DefinitionId;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, IndexPart};
use daybook_table::TableDefinition;
use daybook_table::write::WritableTable;

use crate::execute::write::unique_claims::unique_indexes;

/// What the rows of a transaction were checked against.
#[derive(Debug)]
pub(crate) struct WrittenTable {
    pub id: DefinitionId,
    /// `None` if the rows were written through another table over its topic.
    pub table: Option<Arc<WritableTable>>,
    /// The parts of each unique index, with the names of `table`.
    pub unique: Vec<Vec<IndexPart>>,
    /// Whether rows were removed. Without a key, all columns identify them.
    pub removes_rows: bool,
}

impl WrittenTable {
    /// Whether `later`, a later version of the table, can refuse one of the rows.
    pub fn is_less_strict_than(&self, later: &CatalogItem) -> Result<bool, SqlError> {
        let old = self.table.as_ref();
        let new = later.table()?;
        let was_checked = |parts: &[IndexPart]| {
            let Some(old) = old else { return false };
            self.unique.iter().any(|known| with_ids(known, &old.definition) == with_ids(parts, new))
        };
        Ok(old.is_some_and(|old| old.definition.is_less_strict_than(new))
            || old.is_some_and(|old| self.removes_rows && !old.definition.decodes_like(new))
            || unique_indexes(later).any(|(_, index)| !was_checked(&index.parts)))
    }

    pub fn is_same(&self, other: &Self) -> bool {
        let [own, of_other] = [self, other].map(|written| written.table.as_ref().map(|table| &table.definition));
        self.id == other.id && own == of_other && self.unique == other.unique && self.removes_rows == other.removes_rows
    }
}

/// Replaces the names of columns by their ids, so that an index is recognized after a column was renamed.
fn with_ids(parts: &[IndexPart], table: &TableDefinition) -> Vec<IndexPart> {
    parts.iter().map(|part| part.with_ids(table)).collect()
}
