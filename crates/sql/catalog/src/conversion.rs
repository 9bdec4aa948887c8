//! Records the LSN at which an append-only table was *converted* into one whose rows are stored and can be removed. The
//! first `UPDATE` or `DELETE` of a table without a key does that. The stored rows are built from the records that exist
//! then, so readers must know that earlier removed records are not among them.
//!
//! A change cannot contain the LSN of its own entry. The property of the table that has this LSN is therefore empty at
//! first, and then means the last change of the table. Each later change, and a rename, stores that LSN first.
//!
//! A *definition* is the stored form of a SQL object, such as a table or a view: its `CREATE` statement, and
//! *properties*, which are keys and values beside it. `altered` is the LSN of the last change of the statement. For
//! example, a table that is converted at LSN 40 has an empty property and `altered` 40. An `ALTER TABLE` at LSN 90
//! first sets the property to 40.

use daybook_command::DefinitionChange;
use daybook_handle::Definition;
use daybook_types::Lsn;

use crate::UNCOMMITTED;

/// The key of the property that has the LSN. It is part of the disk format.
const KEY: &str = "converted";

/// The entry that has converted `table`. [`UNCOMMITTED`] if the open transaction does that.
pub fn conversion_of(table: &Definition) -> Option<Lsn> {
    Some(table.properties.get(KEY)?.parse().map_or(table.altered, Lsn))
}

/// Accompanies the change that converts `table`.
pub fn conversion_change(table: &str) -> DefinitionChange {
    set(table, String::new())
}

/// The change that must precede the next one of `table`, if any.
pub fn conversion_completion(table: &Definition) -> Option<DefinitionChange> {
    let is_open = table.properties.get(KEY)?.is_empty() && table.altered != UNCOMMITTED;
    is_open.then(|| set(&table.name, table.altered.0.to_string()))
}

fn set(table: &str, value: String) -> DefinitionChange {
    let name = table.to_owned();
    let key = KEY.to_owned();
    DefinitionChange::SetProperty { name, key, value: Some(value), must_exist: Vec::new() }
}
