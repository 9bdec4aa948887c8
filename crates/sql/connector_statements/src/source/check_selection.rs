//! Checks the options of a database source against the tables that the database really has.
//!
//! The option `tables` selects what is captured, and `mask` names columns whose values must not be published. A
//! misspelled name would silently capture nothing, or publish a column that the user meant to hide. So a new name
//! that matches nothing is refused. The connectors for PostgreSQL and MySQL both call [`check_selection`] with the
//! names from their catalogs.
//!
//! A `TableSelection` is one item of `tables`: a table or a pattern, optionally with a list of columns and a row
//! condition (`filter`). `source.takes` says whether a table is captured. The *lineage* of a source records to which
//! tables and columns its options apply after renames in the database.

use crate::source::{ColumnName, DatabaseSource, SqlError, TableName, TableSelection};

/// The names in an upstream table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOutline {
    pub name: TableName,
    pub columns: Vec<String>,
    pub key: Vec<String>,
}

/// Checks the options `tables`, `mask` and `outbox` against all `tables` of the database. The *outbox* is a table whose
/// rows become events. `is_new` is true for a source that is being created.
pub fn check_selection(source: &DatabaseSource, tables: &[TableOutline], is_new: bool) -> Result<(), SqlError> {
    // The options keep their names when a table or a column is renamed, and `source.lineage` follows it. So a name that
    // the lineage already follows need not exist any more, and is not checked.
    let is_followed = |selection: &TableSelection| {
        if selection.columns.is_empty() && source.has_moved(selection) {
            return true;
        }
        let Some(name) = selection.name() else { return false };
        let has_only_condition = selection.filter.is_some() && selection.columns.is_empty();
        source.lineage.has_list(&name, &selection.columns)
            || (has_only_condition && source.lineage.has_moved_condition(&name))
    };
    // A table that was dropped after it was selected must not prevent other changes of the source.
    let is_dropped = |selection: &TableSelection| {
        source.stored_tables.contains(selection) && !tables.iter().any(|table| selection.takes(&table.name))
    };
    for selection in source.tables.iter().filter(|selection| !is_followed(selection) && !is_dropped(selection)) {
        check_selected(source, selection, tables)?;
    }
    for masked in source.mask.iter().filter(|masked| !source.lineage.has_mask(masked)) {
        check_mask(source, masked, tables, is_new)
            .map_err(|error| SqlError { message: format!("mask: {}", error.message), ..error })?;
    }

    let Some(outbox) = &source.outbox else { return Ok(()) };
    let table = find(&outbox.table, tables)
        .map_err(|error| SqlError { message: format!("the outbox {}", error.message), ..error })?;
    let columns = [&outbox.id, &outbox.aggregate_type, &outbox.aggregate_id, &outbox.event_type, &outbox.payload];
    columns.into_iter().try_for_each(|column| table.check_column(column))
}

impl TableOutline {
    /// Fails unless the table has the column, outside its key.
    fn check_masked(&self, column: &String) -> Result<(), SqlError> {
        if self.key.contains(column) {
            return refuse(
                format!("{}.{column} is part of the key, which can't be masked", self.name),
                "Remove the mask, or omit the table.",
            );
        }
        self.check_column(column)
    }

    fn check_column(&self, column: &String) -> Result<(), SqlError> {
        if self.columns.contains(column) {
            return Ok(());
        }
        refuse(
            format!("{} has no column \"{column}\"", self.name),
            format!("Its columns are {}.", self.columns.join(", ")),
        )
    }
}

fn check_selected(
    source: &DatabaseSource,
    selection: &TableSelection,
    tables: &[TableOutline],
) -> Result<(), SqlError> {
    let Some(name) = selection.name() else {
        if selection.schema.is_some() && !tables.iter().any(|table| selection.takes(&table.name)) {
            return refuse(
                format!("{selection} matches no table of the database"),
                "Correct the name, or add the schema when it has a table.",
            );
        }
        return Ok(());
    };

    if source.selection(&name) != Some(selection) {
        return refuse(
            format!("{name} is selected twice, in different ways"),
            "Combine the columns and the conditions.",
        );
    }
    let table = find(&name, tables)?;
    selection.columns.iter().try_for_each(|column| table.check_column(column))
}

fn check_mask(
    source: &DatabaseSource,
    masked: &ColumnName,
    tables: &[TableOutline],
    is_new: bool,
) -> Result<(), SqlError> {
    let name = &masked.table;
    find(name, tables)?.check_masked(&masked.column)?;
    if source.outbox.as_ref().is_some_and(|outbox| outbox.table == *name) {
        return refuse(format!("{name} is the outbox, whose events are not masked"), "Remove the mask.");
    }

    // A mask for a table that is not captured is probably a mistake. An existing source may have one, because the user
    // sets the mask before adding the table, and removes it only after the table.
    let meant = similar(name, tables).find(|other| source.takes(other));
    match meant {
        _ if source.takes(name) => Ok(()),
        Some(meant) => refuse(format!("the source does not capture {name}"), format!("Did you mean {meant}?")),
        None if is_new => {
            refuse(format!("the source does not capture {name}"), "Select the table, or remove the mask.")
        }
        None => Ok(()),
    }
}

fn find<'t>(name: &TableName, tables: &'t [TableOutline]) -> Result<&'t TableOutline, SqlError> {
    if let Some(table) = tables.iter().find(|table| table.name == *name) {
        return Ok(table);
    }

    let hint = match similar(name, tables).next() {
        Some(meant) => format!("Did you mean {meant}?"),
        None => "Tables are named schema.table. For a partition, name its root table.".to_owned(),
    };
    refuse(format!("table {name} does not exist in the database"), hint)
}

fn similar<'t>(name: &'t TableName, tables: &'t [TableOutline]) -> impl Iterator<Item = &'t TableName> {
    tables.iter().map(|table| &table.name).filter(|other| other.table.eq_ignore_ascii_case(&name.table))
}

fn refuse<T>(message: String, hint: impl Into<String>) -> Result<T, SqlError> {
    Err(SqlError::invalid_parameter(message).with_hint(hint))
}
