//! Advances the sequences of the target beyond the values that the sink has written. No sequence moves backwards.

use std::collections::BTreeSet;

use daybook_connector_api::sink::TargetError;

use super::catalog::StoredColumn;
use super::connection::{Connection, ask_owner, field};
use super::names::quoted;
use super::table::Table;

/// The sequences that a column of the table `$1` owns or names in its default. A partition uses those of its ancestors.
const SEQUENCES: &str = "SELECT DISTINCT attname::text, seqrelid::regclass::text, seqincrement > 0
    FROM pg_attribute, pg_sequence, LATERAL (
        SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass
            AND refobjid = attrelid AND refobjsubid = attnum
        UNION SELECT refobjid FROM pg_attrdef d JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid
            WHERE adrelid = attrelid AND adnum = attnum AND refclassid = 'pg_class'::regclass) used
    WHERE seqrelid = used.objid AND attnum > 0
        AND attrelid = ANY ($1::oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors($1::oid))) ORDER BY 1, 2";

/// Returns a notice for each sequence that the user must advance, and one for all others.
pub(super) async fn advance(connection: &Connection, tables: &[Table]) -> Result<Vec<String>, TargetError> {
    let mut notices = Vec::new();
    let mut advanced = BTreeSet::new();
    for table in tables {
        for row in connection.query(SEQUENCES, &[&table.definition.oid.to_string()]).await? {
            let Some(column) = table.definition.column(&field::<String>(&row, 0)?) else { continue };
            let sequence: String = field(&row, 1)?;
            if !column.column_type.is_number() {
                let name = format!("{}.{}", table.name, quoted(&column.name));
                notices.push(format!(
                    "{name} is not a number, so its sequence {sequence} is unchanged; set it with setval"
                ));
            } else if advance_one(connection, table, column, &sequence, field(&row, 2)?).await? {
                advanced.insert(sequence);
            }
        }
    }
    notices.push(format!("advanced sequences: {}", advanced.len()));
    Ok(notices)
}

/// Returns false if the sequence is already beyond the values of the column.
async fn advance_one(
    connection: &Connection,
    table: &Table,
    column: &StoredColumn,
    sequence: &str,
    is_ascending: bool,
) -> Result<bool, TargetError> {
    let table = &table.name;
    let name = quoted(&column.name);
    let extreme = if is_ascending { "max" } else { "min" };
    let beyond = if is_ascending { ">" } else { "<" };
    let statement = format!(
        "SELECT setval(s.tableoid, used) FROM {sequence} s, (SELECT {extreme}({name})::bigint AS used FROM {table}) t \
         WHERE used {beyond} last_value OR used = last_value AND NOT is_called"
    );
    let set = connection.query(&statement, &[]).await.map_err(|error| ask_owner(error, &statement))?;
    Ok(!set.is_empty())
}
