//! Decides whether a reader of a table would get a wrong value, because a record has a value that does not fit its
//! column.
//!
//! In a table with a key, such a record still gives a row, since omitting it would look like a deletion. The row has a
//! placeholder in that column, usually NULL, and is called *unfit*. No reader may take the placeholder for a real
//! value.
//!
//! Unfit rows are described by their other values. If the balance of account 1 does not fit, the column `balance` has
//! the unfit rows `id = 1 AND name = 'Ann'`. A query fails if it reads that column, unless its conditions reject these
//! values.
//!
//! Such a description is an `AffectedRows`. Descriptions are stored, and a migration can move a column or change its
//! type. So a stored description does not have the index of a column, but a *tag* that is made of its id and its type.
//! A value with an unknown tag is forgotten, which only makes the description cover more rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_dataflow::{AffectedRows, type_digest};
use daybook_text::{ErrorCause, SqlError, sqlstate};
use daybook_types::ColumnId;

use crate::definition::{Column, TableDefinition};
use crate::record_faults::SKIP_ACTION;
use crate::write::type_name;

/// In place of the id of a column, for rows that fail every reader.
pub(crate) const WHOLE_ROW: ColumnId = ColumnId(u32::MAX);
/// Likewise, for the rows that are missing, because their records have no readable key or were lost.
pub(crate) const MISSING_ROW: ColumnId = ColumnId(u32::MAX - 1);
/// The end of the reason for the rows of [`WHOLE_ROW`].
const DUPLICATE_KEY: &str = "has several records with the same primary key";

/// Returns false if a reader discards all of these rows.
pub type NeedsRows = Arc<dyn Fn(&AffectedRows) -> bool + Send + Sync>;

/// The stored descriptions of the unfit rows of each column. A description includes the placeholder in that column.
pub type UnfitRows = BTreeMap<ColumnId, BTreeSet<AffectedRows>>;

/// The tags of the columns of a table, in their order.
#[derive(Clone, Debug, Default)]
pub struct ColumnTags(Vec<usize>);

/// A column that has unfit rows.
#[derive(Clone, Debug)]
pub struct UnfitColumn {
    /// `None` if the rows fail every reader.
    pub index: Option<usize>,
    /// It quotes no value, because the reader may not be allowed to see the row.
    pub reason: Arc<str>,
}

impl ColumnTags {
    /// The tags of the present columns of `table`.
    pub fn of(table: &TableDefinition) -> Self {
        let tag =
            |column: &Column| ((column.id.0 as usize) << u32::BITS) | type_digest(&column.data_type) as u32 as usize;
        Self(table.columns.iter().map(tag).collect())
    }

    /// Gives a stored description the indexes that its columns have now.
    pub fn to_indexes(&self, stored: &AffectedRows) -> AffectedRows {
        stored.renumbered(|tag| self.0.iter().position(|own| *own == tag))
    }

    pub(crate) fn tag(&self, column: usize) -> usize {
        self.0[column]
    }

    pub(crate) fn id_in(tag: usize) -> ColumnId {
        ColumnId((tag >> u32::BITS) as u32)
    }
}

impl UnfitColumn {
    /// Finds the column with this id in `table`. `None` if it was dropped, or is not among the columns that are `read`.
    pub fn find(table: &TableDefinition, id: ColumnId, read: Option<&[usize]>) -> Option<Self> {
        if id == WHOLE_ROW {
            let reason = format!("table \"{}\" {DUPLICATE_KEY}", table.name);
            return Some(Self { index: None, reason: reason.into() });
        }
        if id == MISSING_ROW {
            return Some(Self { index: None, reason: table.missing_row_reason().into() });
        }

        let index = table.columns.iter().position(|column| column.id == id)?;
        read.is_none_or(|read| read.contains(&index)).then(|| Self::at(table, index))
    }

    /// The column of `table` with this index.
    pub fn at(table: &TableDefinition, index: usize) -> Self {
        let column = &table.columns[index];
        let reason = format!(
            "column \"{}\" of table \"{}\" has a value that cannot be read as {}{}",
            column.name,
            table.name,
            type_name(&column.field()),
            if column.nullable { "" } else { " NOT NULL" }
        );
        Self { index: Some(index), reason: reason.into() }
    }
}

/// The error for a statement that reads an unfit value. `reason` is that of an [`UnfitColumn`].
pub fn unfit_error(reason: &str) -> SqlError {
    let error = SqlError::new(sqlstate::SYSTEM_ERROR, reason).with_hint(unfit_remedy(reason));
    error.with_cause(ErrorCause::UnfitRow)
}

/// What a user can do about the `reason` of an [`UnfitColumn`].
pub fn unfit_remedy(reason: &str) -> &'static str {
    if reason.ends_with(DUPLICATE_KEY) {
        "daybook.table_errors lists one of the records; correct the wrong one, or delete it with a tombstone for its key"
    } else if reason.ends_with(SKIP_ACTION) {
        "daybook.table_errors lists the records; one that has a key can also be corrected, or deleted with a tombstone"
    } else {
        "daybook.table_errors lists the records with their reasons; correct them, or widen the type if a value is too large"
    }
}

/// Fails if a reader of the `read` columns needs any of the `unfit` rows. Without `needs`, it needs all rows.
pub(crate) fn check_unfit_rows(
    table: &TableDefinition,
    unfit: &UnfitRows,
    read: Option<&[usize]>,
    needs: Option<&NeedsRows>,
) -> Result<(), SqlError> {
    for (id, stored) in unfit {
        let Some(column) = UnfitColumn::find(table, *id, read) else { continue };
        let tags = ColumnTags::of(table);
        let mut all = stored.iter().map(|rows| tags.to_indexes(rows).with_columns(|other| Some(other) != column.index));
        if all.any(|rows| needs.is_none_or(|needs| needs(&rows))) {
            return Err(unfit_error(&column.reason));
        }
    }
    Ok(())
}
