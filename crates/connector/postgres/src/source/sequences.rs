//! Reads the last values of the sequences of captured PostgreSQL tables, which logical replication does not send.
//!
//! When an application moves to the target of a sink, `ALTER SINK … FINISH` advances the sequences there to these
//! values.
//!
//! The sequence of a masked or omitted column would reveal its last value, so it is not read.

use daybook_connector_statements::source::{DatabaseSource, TableName, Treatment, UpstreamCounter};
use daybook_text::sqlstate;

use crate::column_sequences::sequences_of;
use crate::source::connection::{Connection, Purpose};
use crate::source::error::ServerError;
use crate::source::{CaptureError, catalog, locks};

pub(crate) fn read(source: &DatabaseSource, tables: &[TableName]) -> Result<Vec<UpstreamCounter>, CaptureError> {
    let connection = &mut Connection::open(source, Purpose::Queries)?;
    let mut counters = Vec::new();
    for (oid, table) in catalog::tables(connection)?.into_iter().filter(|(_, table)| tables.contains(&table.name)) {
        let key = table.key_numbers();
        let columns = Vec::from_iter(table.columns.iter().map(|column| (&*column.name, key.contains(&column.number))));
        let treatments = source.treatments(oid, &table.name, &columns);

        for row in connection.rows(&sequences_of(&format!("{oid}::oid")))? {
            let [Some(column), Some(sequence), _] = row.as_slice() else { continue };
            let position = columns.iter().position(|(name, _)| name == column);
            if position.is_none_or(|at| treatments[at] != Treatment::Publish) {
                continue;
            }

            let query = format!("SELECT last_value FROM {sequence} WHERE is_called");
            let last_value = match locks::briefly(connection, |connection| connection.value(&query)) {
                Ok(None) => continue,
                Ok(Some(text)) => text.parse().map_err(|_| format!("the sequence {sequence} has the value {text}")),
                // This matters only if the target has a sequence too.
                Err(error) if error.is(sqlstate::INSUFFICIENT_PRIVILEGE) => Err(format!(
                    "the source may not read {sequence}; GRANT SELECT ON SEQUENCE {sequence} to its user in the captured database"
                )),
                Err(error) => return Err(error),
            };
            counters.push(UpstreamCounter { table: table.name.clone(), column: column.clone(), last_value });
        }
    }
    Ok(counters)
}
