//! Describes a table or a view to the *target* of a sink, which is the system that receives its rows.
//!
//! The Arrow schema of the rows has only names and types. A target that creates and alters its own tables needs more:
//! the ids by which it recognizes a renamed table or column, which columns are never NULL, and the types and older
//! values that a captured column has in its database. The runtime of sinks passes these in a [`TableDescription`].

use std::collections::BTreeMap;

use daybook_types::ColumnId;

/// Describes one table or view that a sink writes. The default describes a query, of which nothing more is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableDescription {
    /// Set if the sink has several tables. The target derives the name of its own table, index or topic from it.
    pub name: Option<SinkTableName>,
    /// Identifies the table through renames. Empty for a query.
    pub id: String,
    /// One description for each column. It is empty if nothing more is known about them.
    pub columns: Vec<ColumnDescription>,
    /// The present names of the columns in the option `partition_by`, by their names there. `None` for a dropped one.
    pub partition_columns: BTreeMap<String, Option<String>>,
}

/// The name from which a target derives its name for a table. For a table that a sink reads `FROM SOURCE`, its name in
/// the captured database. Otherwise its name in Daybook.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SinkTableName {
    pub schema: String,
    pub table: String,
}

/// Describes one column of a [`TableDescription`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnDescription {
    /// Whether the column is known never to contain NULL.
    pub is_required: bool,
    /// For a captured column, PostgreSQL's name of the type that it has in its database, such as `character(5)`. A target
    /// need not have this type. The text comes from another system, and must not be put into a statement unchecked.
    pub upstream_type: Option<String>,
    /// Identifies the column of a table through renames. `None` for that of a view, which keeps its name.
    pub id: Option<ColumnId>,
    /// PostgreSQL's text of the value that the column has in the rows from before it was added. `None` is NULL.
    pub older_value: Option<String>,
}

impl std::fmt::Display for SinkTableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.schema, self.table)
    }
}
