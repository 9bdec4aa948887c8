//! The names of the tables that a PostgreSQL sink writes.
//!
//! A name comes from the option `table`, or for a sink with several tables from the name of each input. PostgreSQL
//! resolves it to a schema and a table. This file also quotes names and texts for the statements of the sink.

use std::fmt;

use daybook_connector_api::sink::{SinkTableName, TargetError, TargetOptions, TargetSpec};

use super::connection::{Connection, field};

/// PostgreSQL truncates longer names.
const NAME_BYTES_MAX: usize = 63;
pub(crate) const POSITIONS_TABLE: &str = "daybook_sinks";

/// The parts of a name, and the schema in which it is found or would be created.
const RESOLVE: &str = "SELECT parse_ident($1), coalesce(
    (SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($1)),
    current_schema())::text";

/// The parts have no quotes. It is displayed as SQL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TableName {
    pub schema: String,
    pub table: String,
}

/// For one table of a sink with several: replaces the option `schema` by the option `table`, with that table's full
/// name.
pub(super) fn name_target(options: &mut TargetOptions, _sink: &str, name: &SinkTableName) -> Result<(), TargetError> {
    if options.get("table").is_some() {
        return Err(TargetError::invalid(
            "the option table is for a sink with one input; remove it, or set the option schema instead",
        ));
    }

    let schema = options.0.remove("schema").unwrap_or_else(|| name.schema.clone());
    let target = TableName { schema, table: name.table.clone() };
    options.0.insert("table".into(), target.to_string());
    Ok(())
}

impl TableName {
    pub async fn resolve(connection: &Connection, spec: &TargetSpec) -> Result<Self, TargetError> {
        if spec.options.get("schema").is_some() {
            return Err(TargetError::invalid(
                "the option schema is for a sink with several tables; write table = 'SCHEMA.TABLE' instead",
            ));
        }

        let given = spec.options.get("table").map_or_else(|| quoted(&spec.name), str::to_owned);
        let found = connection.one(RESOLVE, &[&given]).await?;
        let mut parts: Vec<String> = field(&found, 0)?;
        let table = parts.pop().unwrap_or_default();
        let Some(schema) = parts.pop().or(field(&found, 1)?) else {
            return Err(TargetError::Invalid(format!("the user has no schema for {given}; write SCHEMA.TABLE")));
        };

        if table == POSITIONS_TABLE {
            return Err(TargetError::Invalid(format!("{given} stores the positions of sinks; choose another table")));
        }
        if spec.schema.column_with_name("tableoid").is_some() {
            return Err(TargetError::Invalid(format!(
                "PostgreSQL reserves the name of the column tableoid of {given}; if that table is a parent of INHERITS, omit it \
                 with the option exclude_tables, or send a view that renames the column"
            )));
        }

        let columns = spec.schema.fields().iter().map(|column| column.name());
        if let Some(name) = columns.chain([&schema, &table]).find(|name| name.len() > NAME_BYTES_MAX) {
            return Err(TargetError::Invalid(format!(
                "the name {name} has more than {NAME_BYTES_MAX} bytes; shorten it"
            )));
        }
        Ok(Self { schema, table })
    }

    /// The table that has the position of this one.
    pub fn positions(&self) -> String {
        format!("{}.{POSITIONS_TABLE}", quoted(&self.schema))
    }

    pub async fn exists(&self, connection: &Connection) -> Result<bool, TargetError> {
        field(&connection.one("SELECT to_regclass($1) IS NOT NULL", &[&self.to_string()]).await?, 0)
    }

    pub async fn has_rows(&self, connection: &Connection) -> Result<bool, TargetError> {
        Ok(!connection.query(&format!("SELECT 1 FROM {self} LIMIT 1"), &[]).await?.is_empty())
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", quoted(&self.schema), quoted(&self.table))
    }
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Its meaning does not depend on `standard_conforming_strings`.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// The items with commas between them.
pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    joined(items, ", ")
}

pub(super) fn joined(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(separator)
}
