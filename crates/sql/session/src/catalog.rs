//! System catalogs: `daybook.*`, `information_schema.*` and `pg_catalog.*`.

mod consumer_groups;
mod definitions;
mod information_schema;
pub(crate) mod pg;
mod relations;
mod sources;
mod streams;
mod system_table;
mod topics;
mod views;

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use daybook_query::{Named, SqlError};

pub(crate) use relations::{RelationInfo, RelationKind, relations};

use crate::names::SessionNames;

/// The relations of the schema `daybook`.
pub(crate) const DAYBOOK: [&str; 9] = [
    "consumer_groups",
    "definitions",
    "errors",
    "partitions",
    "source_tables",
    "sources",
    "streams",
    "topics",
    "views",
];

/// Looks up a relation in a system schema.
pub(crate) fn table(names: &SessionNames, schema: &str, name: &str) -> Result<Option<Named>, SqlError> {
    let found = match schema {
        "daybook" => daybook_table(names, name)?,
        "information_schema" => information_schema::table(names, name)?,
        "pg_catalog" => pg::table(names, name)?,
        _ => None,
    };
    Ok(found.map(Named::Table))
}

fn daybook_table(names: &SessionNames, name: &str) -> Result<Option<Arc<dyn TableProvider>>, SqlError> {
    let shared = &names.shared;
    Ok(Some(match name {
        "topics" => Arc::new(topics::topics(shared)),
        "partitions" => Arc::new(topics::partitions(shared)),
        "streams" => Arc::new(streams::Streams::new(shared)),
        "consumer_groups" => Arc::new(consumer_groups::consumer_groups(shared)),
        "views" => Arc::new(views::views(shared)),
        "errors" => Arc::new(views::errors(shared)),
        "sources" => Arc::new(sources::sources(shared)),
        "source_tables" => Arc::new(sources::tables(shared)),
        "definitions" => Arc::new(definitions::definitions(shared)),
        _ => return Ok(None),
    }))
}

/// The columns of a relation of the schema `daybook`.
pub(crate) fn daybook_schema(names: &SessionNames, name: &str) -> Result<Option<SchemaRef>, SqlError> {
    Ok(daybook_table(names, name)?.map(|table| table.schema()))
}
