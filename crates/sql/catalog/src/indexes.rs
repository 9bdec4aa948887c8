//! The definition of an index, and how it is stored. An index is not a definition of its own. That of a materialized
//! view is stored in the view's binding. That of a table is a *property*, a key and a value beside the table's
//! statement, so it remains when a source rewrites that statement after a migration.
//!
//! The index of a table is stored with the names that its columns had at `CREATE INDEX`, and with the id of each name.
//! [`indexes_of`] returns it with the present names, so a migration does not have to change it.
//!
//! A *definition* is the stored form of a SQL object, such as a table or a view. The *binding* of a materialized view
//! records all that is needed to plan it again in the same way. A *source* copies tables from another database, and
//! follows their schema changes (*migrations*).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use daybook_command::DefinitionChange;
use daybook_query::{columns_of, with_column_names};
use daybook_table::TableDefinition;
use daybook_text::{quote_identifier, quoted};
use daybook_types::ColumnId;
use serde::{Deserialize, Serialize};

use crate::CatalogItem;

/// Followed by the name of the index. It is part of the disk format. The value is a [`StoredIndex`] as JSON.
const PREFIX: &str = "index.";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexDefinition {
    pub parts: Vec<IndexPart>,
    pub kind: IndexKind,
    /// The option `members`: only the members of the cluster with this label store the index. It is stored as a
    /// property of its own.
    pub label: Option<String>,
    /// A column that the table no longer has. Another column can have its name now, so `parts` may only be shown.
    pub dropped_column: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct StoredIndex {
    parts: Vec<IndexPart>,
    kind: IndexKind,
    /// The id of each column, by the name that `parts` has for it.
    columns: BTreeMap<String, ColumnId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum IndexPart {
    Column(String),
    /// An expression as it was written: a call, or anything in parentheses.
    Expression {
        expression: String,
    },
    /// A part of a search index. Its `method`, such as `gin`, and its operator `class` are in lower case.
    Searched {
        method: String,
        class: Option<String>,
        searched: Box<IndexPart>,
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
    pub fn new(parts: Vec<IndexPart>, kind: IndexKind) -> Self {
        Self { parts, kind, label: None, dropped_column: None }
    }

    pub fn of_columns(columns: &[String], kind: IndexKind) -> Self {
        Self::new(columns.iter().cloned().map(IndexPart::Column).collect(), kind)
    }

    pub fn is_unique(&self) -> bool {
        self.kind != IndexKind::Plain
    }

    /// The method after `USING`, if it is a search index.
    pub fn search_method(&self) -> Option<&str> {
        if let IndexPart::Searched { method, .. } = self.parts.first()? { Some(method) } else { None }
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
        if let Self::Column(name) = self.value() { Some(name) } else { None }
    }

    /// The column or expression, without what a search index adds.
    pub fn value(&self) -> &Self {
        if let Self::Searched { searched, .. } = self { searched } else { self }
    }

    /// The names of all columns that it uses.
    pub fn columns(&self) -> BTreeSet<String> {
        match self {
            Self::Column(name) => BTreeSet::from([name.clone()]),
            Self::Expression { expression } => columns_of(expression),
            Self::Searched { searched, .. } => searched.columns(),
        }
    }

    /// The same part with other names for its columns. `new_name` returns `None` for a column that keeps its name.
    pub fn renamed(&self, new_name: &dyn Fn(&str) -> Option<String>) -> Self {
        match self {
            Self::Column(name) => Self::Column(new_name(name).unwrap_or_else(|| name.clone())),
            Self::Expression { expression } => Self::Expression { expression: with_column_names(expression, new_name) },
            Self::Searched { method, class, searched } => Self::Searched {
                method: method.clone(),
                class: class.clone(),
                searched: searched.renamed(new_name).into(),
            },
        }
    }

    /// The same part with the id of each column of `table` as its name. A rename does not change the result.
    pub fn with_ids(&self, table: &TableDefinition) -> Self {
        self.renamed(&|name| Some(table.column(name)?.id.to_string()))
    }

    /// The part as SQL text. Unlike the shown form, this is also valid for a column whose name is a keyword.
    pub fn sql(&self) -> String {
        self.column().map_or_else(|| self.value().to_string(), quote_identifier) + &self.class_clause()
    }

    fn class_clause(&self) -> String {
        if let Self::Searched { class: Some(class), .. } = self { format!(" {class}") } else { String::new() }
    }
}

impl fmt::Display for IndexPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Column(name) => f.write_str(&quoted(name)),
            Self::Expression { expression } => f.write_str(expression),
            Self::Searched { searched, .. } => write!(f, "{searched}{}", self.class_clause()),
        }
    }
}

/// Gives the table an index. `None` removes it. An index is always in the schema of its table, so `index` has no schema.
pub fn index_change(table: &CatalogItem, index: &str, definition: Option<&IndexDefinition>) -> DefinitionChange {
    let stored = definition.map(|definition| StoredIndex::new(definition, table));
    DefinitionChange::SetProperty {
        name: table.name.clone(),
        key: format!("{PREFIX}{index}"),
        value: stored.map(|stored| serde_json::to_string(&stored).expect("plain values become JSON")),
        must_exist: Vec::new(),
    }
}

/// The indexes of a table, by their names without a schema. Their parts have the present names of the columns.
pub fn indexes_of(table: &CatalogItem) -> impl Iterator<Item = (&str, IndexDefinition)> {
    table.properties.iter().filter_map(move |(key, value)| {
        let name = key.strip_prefix(PREFIX)?;
        let stored: StoredIndex = serde_json::from_str(value).ok()?;
        Some((name, stored.with_present_names(table)))
    })
}

impl StoredIndex {
    fn new(index: &IndexDefinition, table: &CatalogItem) -> Self {
        let with_id = |name: String| {
            let id = table.table().ok()?.column(&name)?.id;
            Some((name, id))
        };
        let columns = index.parts.iter().flat_map(IndexPart::columns).filter_map(with_id).collect();
        Self { parts: index.parts.clone(), kind: index.kind, columns }
    }

    fn with_present_names(self, table: &CatalogItem) -> IndexDefinition {
        let Self { mut parts, kind, columns } = self;
        let Ok(table) = table.table() else { return IndexDefinition::new(parts, kind) };
        let present_name = |name: &str| Some(table.column_for(*columns.get(name)?)?.name.clone());

        // Each write lists the indexes of its table, so expressions are parsed only after a rename.
        if columns.keys().any(|name| present_name(name).as_ref() != Some(name)) {
            parts = parts.iter().map(|part| part.renamed(&present_name)).collect();
        }
        let dropped_column = columns.keys().find(|name| present_name(name).is_none()).cloned();
        IndexDefinition { dropped_column, ..IndexDefinition::new(parts, kind) }
    }
}
