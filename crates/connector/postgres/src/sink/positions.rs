//! Reads and writes the table `daybook_sinks`, in which a PostgreSQL sink stores its state in the target
//! (`docs/formats/sinks.md`).
//!
//! Each schema has one such table, with a row for each table that a sink writes. The row names the sink that owns the
//! table, the *epoch*, which numbers that sink's connections, and the *position* up to which it has written. A new
//! connection *claims* the row by storing its epoch. Every transaction checks the row, so a former leader cannot
//! commit.

use std::collections::BTreeMap;

use daybook_connector_api::sink::{Epoch, TargetError, TargetSpec};
use futures::future::try_join_all;

use super::catalog::SHAPE;
use super::connection::{Connection, ask_owner, field};
use super::names::{TableName, list, literal, quoted};
use super::table::PreparedTable;

const COLUMNS: &str = "table_name text PRIMARY KEY, sink text NOT NULL, epoch bigint NOT NULL, position text NOT NULL";

/// Creates the schema of `name` and its positions if they are missing, and checks the rights.
pub(super) async fn prepare(connection: &Connection, name: &TableName, spec: &TargetSpec) -> Result<(), TargetError> {
    let schema = quoted(&name.schema);
    let positions = name.positions();
    let look = "SELECT to_regnamespace($1) IS NULL, to_regclass($2) IS NULL, quote_ident(current_user)";
    let found = connection.one(look, &[&schema, &positions]).await?;
    let lacks_schema: bool = field(&found, 0)?;
    let lacks_positions: bool = field(&found, 1)?;
    let user: String = field(&found, 2)?;

    // Only a sink with several tables creates schemas. In a sink with one, the table has no `name`.
    if lacks_schema && spec.table.name.is_none() {
        return Err(TargetError::Invalid(format!(
            "the schema {schema} does not exist in PostgreSQL; create it, or correct the option table"
        )));
    }
    if lacks_positions {
        // IF NOT EXISTS alone fails if two sinks are created at once.
        connection.query("SELECT pg_advisory_xact_lock(hashtext($1))", &[&positions]).await?;
        if lacks_schema {
            connection.define(&format!("CREATE SCHEMA IF NOT EXISTS {schema} AUTHORIZATION {user}")).await?;
        }
        connection.define(&format!("CREATE TABLE IF NOT EXISTS {positions} ({COLUMNS})")).await?;
    }

    let upsert = format!("INSERT INTO {positions} DEFAULT VALUES ON CONFLICT (table_name) DO UPDATE SET epoch = 0");
    let grant = format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {positions} TO {user}");
    connection.run(&format!("EXPLAIN {upsert}")).await.map_err(|error| ask_owner(error, &grant))
}

pub(super) async fn owner(connection: &Connection, name: &TableName) -> Result<Option<String>, TargetError> {
    let query = format!("SELECT sink FROM {} WHERE table_name = $1", name.positions());
    connection.query(&query, &[&name.table]).await?.first().map(|row| field(row, 0)).transpose()
}

/// The statement that sets a column in the row of `name`. An empty position causes a *load*, which sends all rows
/// again.
pub(super) fn set(name: &TableName, column: &str, text: &str) -> String {
    format!("UPDATE {} SET {column} = {} WHERE table_name = {}", name.positions(), literal(text), literal(&name.table))
}

/// The statements that let the row follow a renamed table.
pub(super) fn rename(old: &TableName, new: &TableName) -> String {
    format!(
        "DELETE FROM {new_positions} WHERE table_name = {new_name};
         WITH moved AS (DELETE FROM {old_positions} WHERE table_name = {old_name} RETURNING *)
         INSERT INTO {new_positions} (table_name, sink, epoch, position) SELECT {new_name}, sink, epoch, position FROM moved",
        old_positions = old.positions(),
        old_name = literal(&old.table),
        new_positions = new.positions(),
        new_name = literal(&new.table),
    )
}

/// Stores `epoch` for all tables, and returns their positions. It must run in a transaction.
pub(super) async fn claim(
    connection: &Connection,
    tables: &[PreparedTable],
    epoch: Epoch,
) -> Result<Vec<String>, TargetError> {
    // A frozen writer would keep its locks. `xmax` is the transaction that has the lock of a row.
    for (positions, tables) in by_schema(tables) {
        let terminate = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = session_user
             AND backend_xid IN (SELECT xmax FROM {positions} WHERE table_name IN ({}) AND epoch <= {})",
            list(tables.iter().map(|table| literal(&table.name.table))),
            epoch.0
        );
        connection.run(&terminate).await?;
    }
    try_join_all(tables.iter().map(|table| claim_table(connection, table, epoch))).await
}

async fn claim_table(connection: &Connection, table: &PreparedTable, epoch: Epoch) -> Result<String, TargetError> {
    let claim = format!(
        "INSERT INTO {} AS p (table_name, sink, epoch, position) VALUES ($1, $2, {}, '')
         ON CONFLICT (table_name) DO UPDATE SET sink = $2, epoch = greatest(p.epoch, excluded.epoch)
         RETURNING epoch::oid, position",
        table.name.positions(),
        epoch.0
    );
    let stored = connection.one(&claim, &[&table.name.table, &table.spec.owner()]).await?;
    let highest = Epoch(field(&stored, 0)?);
    if highest > epoch { Err(TargetError::Fenced(highest)) } else { field(&stored, 1) }
}

/// Fails unless the tables have this epoch and the positions in `texts`, which is indexed by the numbers of the tables.
/// They must also have the same *shape* as at the start: a text that changes if a table is dropped or truncated, or
/// gets other columns, unique indexes, rules or triggers. `locking` is the clause that ends the query.
pub(super) async fn check(
    connection: &Connection,
    tables: &[&PreparedTable],
    epoch: Epoch,
    texts: &[String],
    locking: &str,
) -> Result<(), TargetError> {
    for (positions, tables) in by_schema(tables.iter().copied()) {
        let query = format!(
            "SELECT table_name, epoch::oid, position,
                (SELECT {SHAPE} FROM to_regclass(format('%I.%I', $1, table_name)) c(oid))
             FROM {positions} WHERE table_name IN ({}) {locking}",
            list(tables.iter().map(|table| literal(&table.name.table)))
        );
        let mut found = BTreeMap::new();
        for row in connection.query(&query, &[&tables[0].name.schema]).await? {
            found.insert(field::<String>(&row, 0)?, row);
        }

        for table in tables {
            let changed =
                || TargetError::Unavailable(format!("{} or its position in {positions} has changed", table.name));
            let row = found.get(&table.name.table).ok_or_else(changed)?;
            let stored_epoch = Epoch(field(row, 1)?);
            if stored_epoch > epoch {
                return Err(TargetError::Fenced(stored_epoch));
            }

            let position: String = field(row, 2)?;
            let shape: String = field(row, 3)?;
            if stored_epoch != epoch || position != texts[table.number] || shape != table.definition.shape {
                return Err(changed());
            }
        }
    }
    Ok(())
}

/// Groups tables by the table that has their positions.
fn by_schema<'a>(tables: impl IntoIterator<Item = &'a PreparedTable>) -> BTreeMap<String, Vec<&'a PreparedTable>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for table in tables {
        groups.entry(table.name.positions()).or_default().push(table);
    }
    groups
}
