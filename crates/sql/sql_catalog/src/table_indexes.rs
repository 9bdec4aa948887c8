//! The indexes of a table. They are properties of its definition, so a source that rewrites the statement keeps them.

use daybook_command::DefinitionChange;
use daybook_shards::Definition;

/// Followed by the name of the index. It is part of the disk format. The value is a JSON array of the columns.
const PREFIX: &str = "index.";

/// Gives the table an index with these columns. `None` removes it. An index is always in the schema of its table, so
/// `index` has no schema.
pub fn index_change(table: &str, index: &str, columns: Option<&[String]>) -> DefinitionChange {
    let value = columns.map(|columns| serde_json::Value::from(columns).to_string());
    DefinitionChange::SetProperty {
        name: table.to_owned(),
        key: format!("{PREFIX}{index}"),
        value,
        must_exist: Vec::new(),
    }
}

pub(crate) fn indexes_of(table: &Definition) -> impl Iterator<Item = (&str, Vec<String>)> {
    let properties = table.properties.iter();
    properties.filter_map(|(key, columns)| Some((key.strip_prefix(PREFIX)?, serde_json::from_str(columns).ok()?)))
}
