//! Refuses `UPDATE` and `DELETE` for the tables without a key that must stay append-only.
//!
//! In such a table, a row is removed by a further record that repeats its values. That is not possible if the topic was
//! not created for the table, if a watermark relies on rows never being removed, or if a column comes from the record's
//! key.

use daybook_query::SqlError;
use daybook_table::TableDefinition;
use daybook_table::write::WritableTable;
use daybook_text::sqlstate;

/// Fails unless rows can be removed from `table`, which has no key.
pub(super) fn check_removable(table: &WritableTable) -> Result<(), SqlError> {
    let definition = &table.definition;
    // `has_removals`: the table already has `ENVELOPE CHANGES`, whose records add or remove rows. A *watermark* is the
    // time up to which the rows of a table count as complete. `table.key` has the columns from the key of a record.
    let obstacle = if definition.has_removals() {
        None
    } else if definition.own_topic.is_none() {
        Some((
            "it was created FROM TOPIC",
            "create it with a PRIMARY KEY and ENVELOPE UPSERT, or with ENVELOPE CHANGES",
        ))
    } else if definition.watermark.is_some() {
        Some(("its WATERMARK depends on that", "copy the rows into a table without one, or remove all with TRUNCATE"))
    } else if !table.key.is_empty() {
        Some(("it has a column FROM KEY", "create the table with a PRIMARY KEY, or remove all rows with TRUNCATE"))
    } else {
        None
    };
    // A removal must be a whole record, so the values of a row must determine one, as for an insert.
    obstacle
        .map_or_else(|| table.check_insertable(), |(cause, hint)| Err(append_only(definition, cause).with_hint(hint)))
}

pub(super) fn append_only(table: &TableDefinition, cause: &str) -> SqlError {
    let message = format!("cannot update or delete rows of table \"{}\": it is append-only, and {cause}", table.name);
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
