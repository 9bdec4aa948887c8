//! Keeps a plain view or a row policy from reading a column whose values are missing because of a migration. It
//! concerns *captured tables*, which a source copies from another database.
//!
//! A source can drop such a column after the plan was made. It can also give it a *successor*, a new column with the
//! same name that is read in its place, and whose values arrive later than its definition. In both cases the plan would
//! read NULLs, and `USING (hidden IS NOT TRUE)` would allow every row. So a plan runs only while these columns are the
//! same, and only at an LSN at which they have their values.

use std::sync::Arc;

use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, ReadColumn, SqlCatalog};
use daybook_text::sqlstate;
use daybook_types::{ColumnId, Lsn};

#[derive(Clone, Debug)]
pub(crate) struct CapturedColumns {
    planned_with: Arc<SqlCatalog>,
    columns: Vec<(ReadColumn, Values)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Values {
    Gone,
    /// The column is defined, but the source has not delivered its values yet.
    Awaited,
    /// The values are in the column with this id, from this LSN on.
    Present(ColumnId, Lsn),
}

impl CapturedColumns {
    pub fn read_by<'a>(readers: impl Iterator<Item = &'a Arc<CatalogItem>>, definitions: &Arc<SqlCatalog>) -> Self {
        let read = readers.flat_map(|reader| definitions.read_columns(reader.scope()));
        let columns = read.filter_map(|column| Some((column, values_of(column, definitions)?))).collect();
        Self { planned_with: Arc::clone(definitions), columns }
    }

    pub fn are_current(&self, definitions: &SqlCatalog) -> bool {
        // The checks of a plan's inputs report a dropped table.
        let is_same =
            |(column, old): &(ReadColumn, Values)| values_of(*column, definitions).is_none_or(|new| new == *old);
        std::ptr::eq(definitions, &*self.planned_with) || self.columns.iter().all(is_same)
    }

    pub fn differ_between(&self, earlier: &SqlCatalog, later: &SqlCatalog) -> bool {
        self.columns.iter().any(|(column, _)| values_of(*column, earlier) != values_of(*column, later))
    }

    /// The first LSN at which all have their values. `None` while some are awaited.
    pub fn values_from(&self) -> Option<Lsn> {
        self.columns.iter().try_fold(Lsn(0), |latest, (_, values)| match values {
            Values::Gone => Some(latest),
            Values::Awaited => None,
            Values::Present(_, from) => Some(latest.max(*from)),
        })
    }

    /// Fails unless all have their values at `lsn`. `is_past` says that the client has chosen that position.
    pub fn check_at(&self, lsn: Lsn, is_past: bool) -> Result<(), SqlError> {
        const SUBJECT: &str = "a row policy or a view of this statement reads a column";
        match self.values_from() {
            Some(from) if from <= lsn => Ok(()),
            Some(from) if is_past => {
                let message = format!("{SUBJECT} that has its values only since a migration at LSN {from}");
                Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("read at that LSN or a later one"))
            }
            _ => {
                let message = format!("{SUBJECT} whose values have not arrived since a migration");
                Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
                    .with_hint("run the transaction again; daybook.sources shows how far the source is behind"))
            }
        }
    }
}

/// `None` unless the table is captured.
fn values_of(read: ReadColumn, definitions: &SqlCatalog) -> Option<Values> {
    let table = definitions.get(&definitions.by_id(read.table)?.name)?;
    let captured = table.captured()?;
    let Some(column) = table.table().ok()?.column_for(read.column) else { return Some(Values::Gone) };
    Some(captured.values_from(column.id).map_or(Values::Awaited, |from| Values::Present(column.id, from)))
}
