//! System catalogs: `daybook.*`, `information_schema.*` and `pg_catalog.*`. They show only what the user may describe.
//!
//! Their rows are not stored. When a query names such a relation, the function for it builds the rows from the current
//! definitions and the state of the node. This file finds that function by the name. The rows of a relation that shows no
//! state stay in the session's `cache`.

mod acls;
pub(crate) mod cache;
mod connections;
mod definitions;
mod dependencies;
mod disk_usage;
mod distances;
mod erasures;
mod grants;
mod information_schema;
mod limits;
pub(crate) mod pg;
mod placements;
mod recent_errors;
pub(crate) mod relations;
mod schema_versions;
mod sequences;
pub(crate) mod sinks;
pub(crate) mod source_omissions;
pub(crate) mod sources;
mod streams;
pub(crate) mod system_table;
mod tables;
mod topics;
pub(crate) mod view_operators;
mod views;
mod watermarks;

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use daybook_query::{Named, SqlError};

use crate::plan::names::SessionNames;

pub(crate) use relations::{RelationInfo, RelationKind, default_of, relation, relations, schemas};

/// The relations of the schema `daybook`.
pub(crate) const DAYBOOK: [&str; 32] = [
    "acls",
    "connections",
    "consumer_groups",
    "contracts",
    "definitions",
    "dependencies",
    "disk_usage",
    "erasures",
    "errors",
    "frequent_keys",
    "grants",
    "indexes",
    "limits",
    "parked_rows",
    "partitions",
    "placements",
    "reader_partitions",
    "readers",
    "recent_errors",
    "schema_versions",
    "sinks",
    "source_omissions",
    "source_tables",
    "sources",
    "streams",
    "stuck",
    "table_errors",
    "tables",
    "topics",
    "view_operators",
    "views",
    "watermarks",
];

/// Looks up a relation in a system schema.
pub(crate) fn table(names: &SessionNames, schema: &str, name: &str) -> Result<Option<Named>, SqlError> {
    let of_state = match schema {
        "daybook" => daybook_table(names, name)?,
        "pg_catalog" => pg::state_table(names, name).map(|table| Arc::new(table) as _),
        _ => None,
    };
    if let Some(table) = of_state {
        names.note(|uses| uses.states = true);
        return Ok(Some(Named::Table(table)));
    }

    let declare = || match schema {
        "information_schema" => information_schema::table(names, name),
        "pg_catalog" => pg::described_table(names, name),
        _ => None,
    };
    let table = match names.catalogs().filter(|_| names.is_plain()) {
        Some(catalogs) => catalogs.table((schema, name), declare),
        None => declare().map(|table| Arc::new(table.into_described())),
    };
    Ok(table.map(|table| Named::Table(table)))
}

fn daybook_table(names: &SessionNames, name: &str) -> Result<Option<Arc<dyn TableProvider>>, SqlError> {
    let privileges = &names.privileges;
    Ok(Some(match name {
        "acls" => Arc::new(acls::acls(privileges)),
        "grants" => Arc::new(grants::grants(names)),
        "topics" => Arc::new(topics::topics(privileges)),
        "partitions" => Arc::new(topics::partitions(privileges)),
        "streams" => Arc::new(streams::Streams::new(privileges)),
        "consumer_groups" => Arc::new(distances::consumer_groups(privileges)),
        "readers" => Arc::new(distances::readers(privileges)),
        "reader_partitions" => Arc::new(distances::reader_partitions(privileges)),
        "contracts" => Arc::new(distances::contracts(privileges)),
        "stuck" => Arc::new(distances::stuck(privileges)),
        "frequent_keys" => Arc::new(distances::frequent_keys(privileges)),
        "tables" => Arc::new(tables::tables(names)),
        "table_errors" => Arc::new(tables::errors(names)),
        "dependencies" => Arc::new(dependencies::dependencies(names)),
        "views" => Arc::new(views::views(names)),
        "view_operators" => Arc::new(view_operators::view_operators(names)),
        "recent_errors" => Arc::new(recent_errors::recent_errors(names)),
        "disk_usage" => Arc::new(disk_usage::disk_usage(privileges)),
        "limits" => Arc::new(limits::limits(names)),
        "placements" => Arc::new(placements::placements(names)),
        "indexes" => Arc::new(views::indexes(names)),
        "schema_versions" => Arc::new(schema_versions::schema_versions(privileges)),
        "watermarks" => Arc::new(watermarks::watermarks(privileges)),
        "erasures" => Arc::new(erasures::erasures(names)),
        "errors" => Arc::new(views::errors(names)),
        "connections" => Arc::new(connections::connections(names)),
        "sinks" => Arc::new(sinks::sinks(names)),
        "parked_rows" => Arc::new(sinks::parked_rows(names)),
        "sources" => Arc::new(sources::sources(privileges)),
        "source_omissions" => Arc::new(source_omissions::omissions(privileges)),
        "source_tables" => Arc::new(sources::tables(privileges)),
        "definitions" => Arc::new(definitions::definitions(names)),
        _ => return Ok(None),
    }))
}

/// The columns of a relation of the schema `daybook`.
pub(crate) fn daybook_schema(names: &SessionNames, name: &str) -> Result<Option<SchemaRef>, SqlError> {
    Ok(daybook_table(names, name)?.map(|table| table.schema()))
}
