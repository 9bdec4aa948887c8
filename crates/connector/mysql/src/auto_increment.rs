//! Reads the last values of the `AUTO_INCREMENT` counters of captured tables, which the binlog does not contain.
//!
//! When an application moves to the target of a sink, `ALTER SINK … FINISH` advances the sequences there to these
//! values. The rows alone are not enough, because the highest ids can have been deleted.
//!
//! A *captured* table is one that the source copies from MySQL. A *sink* can write it on to another database, its
//! *target*.

use std::collections::BTreeMap;

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{DatabaseSource, TableName, UpstreamCounter};

use crate::connection::{Connection, Flavor};
use crate::table_definitions::Catalog;

const COLUMNS: &str =
    "SELECT table_schema, table_name, column_name FROM information_schema.columns WHERE extra LIKE '%auto_increment%'";
const LAST_VALUES: &str =
    "SELECT table_schema, table_name, auto_increment - 1 FROM information_schema.tables WHERE auto_increment > 1";

/// Omits the counters of masked and omitted columns, which would reveal their last values.
pub(crate) async fn read(source: &DatabaseSource, tables: &[TableName]) -> Result<Vec<UpstreamCounter>, CaptureError> {
    let connection = &mut Connection::open(source).await?;
    let catalog = Catalog::read(connection, source).await?;
    if connection.flavor == Flavor::MySql {
        // By default, the values can be a day old.
        connection.execute("SET information_schema_stats_expiry = 0").await?;
    }
    let columns = read_by_table(connection, COLUMNS).await?;
    let last_values = read_by_table(connection, LAST_VALUES).await?;

    let counter = |table: &TableName| {
        let definition = catalog.tables.get(table)?;
        let column = columns.get(table).filter(|column| definition.is_published(source, column))?.clone();
        let last_value =
            last_values.get(table)?.parse().map_err(|_| format!("the ids of {table} are too large for a sequence"));
        Some(UpstreamCounter { table: table.clone(), column, last_value })
    };
    Ok(tables.iter().filter_map(counter).collect())
}

async fn read_by_table(connection: &mut Connection, query: &str) -> Result<BTreeMap<TableName, String>, CaptureError> {
    let rows = connection.rows(query).await?;
    Ok(rows.into_iter().map(|[schema, table, value]| (TableName { schema, table }, value)).collect())
}
