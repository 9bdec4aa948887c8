//! Decides from two definitions of a table whether its stored rows stay valid after a migration.
//!
//! A stored row has its values by the ids of their columns (`row_format.rs`). So `ADD COLUMN`, `RENAME`, a change from
//! `int` to `bigint`, and most cases of `DROP COLUMN` need not change its bytes. For such a migration,
//! [`ColumnChanges::between`] lists the changes, and the stored table only replaces its description. For any other,
//! such as a new primary key or a change from `int` to `text`, it returns `None`, and all rows are written again.
//!
//! In a `TableDefinition` (`definition.rs`), the `origin` of a column says from which part of a record it is read: a
//! path in the value, or for a table that a source copies (`Captured`), a column of the original table.
//! `keeps_values_of` is true if a column can use the stored values of its earlier version. The `MISSING` value of a
//! column is what it has in the rows from before it was added. `dropped_fields` are the fields that dropped columns
//! have read.

use daybook_format::{JsonPath, PathStep};
use daybook_types::ColumnId;

use crate::definition::{Column, ColumnOrigin, TableDefinition};

/// A migration that only adds, drops, renames and widens columns, or lets them allow NULL.
///
/// It changes no row whose record has exactly the earlier columns. The caller must check the other records: one can have
/// the field of an added column already, or a value that fits only now.
#[derive(Debug)]
pub struct ColumnChanges {
    /// For each column, its index in the earlier version. `None` if it was added.
    pub earlier_positions: Vec<Option<usize>>,
    pub dropped: Vec<ColumnId>,
    /// Whether any column has got a wider type.
    pub widens_columns: bool,
}

impl ColumnChanges {
    /// `None` if the rows of `old` must be written again for `new`.
    pub fn between(old: &TableDefinition, new: &TableDefinition) -> Option<Self> {
        let mut changes = Self { earlier_positions: Vec::new(), dropped: Vec::new(), widens_columns: false };
        for (at, column) in new.columns.iter().enumerate() {
            let position = old.columns.iter().position(|earlier| earlier.id == column.id);
            changes.earlier_positions.push(position);
            match position.map(|position| &old.columns[position]) {
                Some(earlier) if !column.keeps_values_of(earlier) || earlier.nullable && !column.nullable => {
                    return None;
                }
                Some(earlier) if column.has_type_of(earlier) => {}
                Some(earlier) if new.primary_key.contains(&at) && !has_same_key_bytes(earlier, column) => return None,
                Some(_) => changes.widens_columns = true,
                None if has_own_field(column, old) && has_older_value(new, at) => {}
                None => return None,
            }
        }

        for (at, column) in old.columns.iter().enumerate() {
            if !changes.earlier_positions.contains(&Some(at)) {
                changes.dropped.push(can_forget(column, old).then_some(column.id)?);
            }
        }
        has_same_clauses(old, new).then_some(changes)
    }

    pub fn adds_columns(&self) -> bool {
        self.earlier_positions.contains(&None)
    }
}

/// Whether everything but the columns is the same.
fn has_same_clauses(old: &TableDefinition, new: &TableDefinition) -> bool {
    let by_ids = |table: &TableDefinition| {
        let id = |at: usize| table.columns[at].id.0 as usize;
        let mut clauses = TableDefinition { columns: Vec::new(), ..table.clone() };
        clauses.primary_key.iter_mut().for_each(|at| *at = id(*at));
        clauses.watermark.iter_mut().for_each(|watermark| watermark.column = id(watermark.column));
        clauses
    };
    by_ids(old).decodes_like(&by_ids(new))
}

/// Whether a wider type leaves the bytes of a primary key as they are. In a key, all integers have the same width, but
/// decimals have two widths.
fn has_same_key_bytes(earlier: &Column, column: &Column) -> bool {
    let width = column.data_type.primitive_width();
    column.data_type.is_integer() || width.is_some() && width == earlier.data_type.primitive_width()
}

/// Whether the existing rows have a valid value in the new column `at`: its `MISSING` value, or NULL if it allows that.
fn has_older_value(table: &TableDefinition, at: usize) -> bool {
    table.value_of_older_rows(at).is_some_and(|value| table.columns[at].nullable || value.is_valid(0))
}

/// Whether the values of a dropped `column` can be discarded without writing the table again. That needs a primary key,
/// because two rows could otherwise become equal. The table must also own its topic, or be *captured*, which means that
/// a source copies it from another database. In any other topic, a later column can read the field again, and the
/// stored row can have the only copy of its value.
fn can_forget(column: &Column, table: &TableDefinition) -> bool {
    let is_ours = table.own_topic.is_some() || matches!(column.origin, ColumnOrigin::Captured(_));
    is_ours && !table.primary_key.is_empty() && has_own_field(column, table)
}

/// Whether `column` reads a field of the value that no other column of `table` reads, or has read.
fn has_own_field(column: &Column, table: &TableDefinition) -> bool {
    let mut others = table.columns.iter().filter(|other| other.id != column.id);
    match &column.origin {
        ColumnOrigin::Captured(_) => others.all(|other| other.origin != column.origin),
        ColumnOrigin::Value(path) => first_field(path).is_some_and(|field| {
            let mut paths = others.flat_map(Column::value_paths);
            paths.all(|other| first_field(other).is_some_and(|other| other != field))
                && table.dropped_field_of(column).is_none()
        }),
        _ => false,
    }
}

/// The name of the field with which `path` begins. It is in lower case, because a column also reads a field whose name
/// differs only in case.
fn first_field(path: &JsonPath) -> Option<String> {
    if let [PathStep::Field(name), ..] = &path.steps[..] { Some(name.to_lowercase()) } else { None }
}

impl TableDefinition {
    /// The field of a dropped column that `column` reads.
    pub fn dropped_field_of(&self, column: &Column) -> Option<&str> {
        let read = Vec::from_iter(column.value_paths().iter().filter_map(first_field));
        self.dropped_fields.iter().map(String::as_str).find(|field| read.contains(&field.to_lowercase()))
    }
}
