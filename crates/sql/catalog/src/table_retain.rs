//! Stores and reads the option `retain` of a table, which says how long its earlier versions stay readable. It is a
//! *property*, a key and a value beside the table's statement, so it remains when a source rewrites that statement
//! after a migration.

use daybook_command::DefinitionChange;
use daybook_handle::Definition;

/// The key of the property, whose value is the text of the option. It is part of the disk format.
const KEY: &str = "retain";

/// Sets the option. `None` removes it.
pub fn retain_change(table: &str, value: Option<String>) -> DefinitionChange {
    DefinitionChange::SetProperty { name: table.to_owned(), key: KEY.to_owned(), value, must_exist: Vec::new() }
}

/// The text of the option, if the table has it.
pub fn retain_of(table: &Definition) -> Option<&str> {
    table.properties.get(KEY).map(String::as_str)
}
