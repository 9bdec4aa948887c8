//! The definition of an index. That of a view is in its binding. That of a table is a property, so a source that rewrites
//! the statement keeps it.

use std::fmt;

use daybook_command::DefinitionChange;
use daybook_handle::Definition;
use daybook_text::{quote_identifier, quoted};
use serde::{Deserialize, Serialize};

/// Followed by the name of the index. It is part of the disk format. The value is an [`IndexDefinition`] as JSON.
const PREFIX: &str = "index.";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexDefinition {
    pub parts: Vec<IndexPart>,
    pub kind: IndexKind,
    /// The option `members`. It is stored as a property of its own.
    #[serde(skip)]
    pub label: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum IndexPart {
    Column(String),
    /// As it was written: a call, or anything in parentheses.
    Expression {
        expression: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IndexKind {
    Plain,
    Unique,
    /// The index of a `UNIQUE` constraint with the same name.
    Constraint,
}

impl IndexDefinition {
    pub fn of_columns(columns: &[String], kind: IndexKind) -> Self {
        Self { parts: columns.iter().cloned().map(IndexPart::Column).collect(), kind, label: None }
    }

    pub fn is_unique(&self) -> bool {
        self.kind != IndexKind::Plain
    }

    /// What follows the parts in `CREATE INDEX`, with a space before it. Empty if the index has no options.
    pub fn options_clause(&self) -> String {
        self.label.as_ref().map(|label| format!(" WITH (members = '{label}')")).unwrap_or_default()
    }

    /// The parts as they are shown, separated by commas.
    pub fn list(&self) -> String {
        Vec::from_iter(self.parts.iter().map(IndexPart::to_string)).join(", ")
    }
}

impl IndexPart {
    pub fn column(&self) -> Option<&str> {
        if let Self::Column(name) = self { Some(name) } else { None }
    }

    /// The part as SQL text. Unlike the shown form, this is also valid for a column whose name is a keyword.
    pub fn sql(&self) -> String {
        self.column().map_or_else(|| self.to_string(), quote_identifier)
    }
}

impl fmt::Display for IndexPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Column(name) => f.write_str(&quoted(name)),
            Self::Expression { expression } => f.write_str(expression),
        }
    }
}

/// Gives the table an index. `None` removes it. An index is always in the schema of its table, so `index` has no schema.
pub fn index_change(table: &str, index: &str, definition: Option<&IndexDefinition>) -> DefinitionChange {
    DefinitionChange::SetProperty {
        name: table.to_owned(),
        key: format!("{PREFIX}{index}"),
        value: definition.map(|definition| serde_json::to_string(definition).expect("plain values become JSON")),
        must_exist: Vec::new(),
    }
}

/// The indexes of a table, by their names without a schema.
pub fn indexes_of(table: &Definition) -> impl Iterator<Item = (&str, IndexDefinition)> {
    let properties = table.properties.iter();
    properties.filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, serde_json::from_str(value).ok()?)))
}
