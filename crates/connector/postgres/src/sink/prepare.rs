//! Prepares the tables of a PostgreSQL sink when it connects. It creates or migrates each table, and checks that the
//! sink owns it and has the rights to write it.
//!
//! It is one transaction, so a failed check leaves nothing behind. The number of round trips grows only with the tables that
//! need a migration.
//!
//! A table is *provisional* if its old rows have prevented a part of its migration. The migration runs again after the
//! sink has sent all rows again. `enforcement` says whether the sink bypasses triggers and foreign keys.
//!
//! A `TargetSpec` describes one table that the sink writes, and a `Definition` is what PostgreSQL's catalog has for it.
//! A *migration* alters an existing table to fit the columns of the input. `positions` is the table in which the target
//! stores the owner of each table, and how far it is written.

use std::collections::BTreeMap;

use daybook_connector_api::sink::{TargetError, TargetSpec, check_owner};
use futures::future::join_all;

use super::catalog::Definition;
use super::connection::{BEGIN, Connection, field};
use super::constraints::Enforcement;
use super::migrate::{Migration, rename_tables};
use super::names::TableName;
use super::rows::TextRows;
use super::table::{Method, PreparedTable};
use super::types::input_columns;
use super::{positions, statements};

pub(super) async fn prepare(
    connection: &Connection,
    specs: &[TargetSpec],
    enforcement: Enforcement,
) -> Result<Vec<PreparedTable>, TargetError> {
    let names = pipeline(specs, specs.iter().map(|spec| TableName::resolve(connection, spec)).collect()).await?;
    let inputs = input_columns(connection, specs).await?;
    let version = connection.one("SELECT current_setting('server_version_num')::int >= 150000", &[]).await?;
    let has_equal_nulls = field(&version, 0)?;

    // The timeout is short, because readers queue behind a waiting ALTER TABLE.
    connection.run(&format!("{BEGIN}; SET LOCAL lock_timeout = '3s'")).await?;
    let schemas = BTreeMap::from_iter(names.iter().map(|name| (&name.schema, name)));
    for name in schemas.values() {
        positions::prepare(connection, name, &specs[0]).await?;
    }
    rename_tables(connection, specs, &names).await?;

    let migrations = Vec::from_iter((0..specs.len()).map(|at| Migration {
        connection,
        spec: &specs[at],
        name: &names[at],
        columns: &inputs[at],
        has_equal_nulls,
    }));
    let found = Definition::read_all(connection, &names, enforcement).await?;
    pipeline(specs, (0..specs.len()).map(|at| create_or_check_owner(&migrations[at], found[at].is_some())).collect())
        .await?;

    let mut are_provisional = vec![false; specs.len()];
    for (at, definition) in found.into_iter().enumerate() {
        if let Some(definition) = definition {
            are_provisional[at] = !migrations[at].migrate(definition).await.map_err(of_table(&specs[at]))?;
        }
    }

    let mut tables = Vec::new();
    for (at, definition) in Definition::read_all(connection, &names, enforcement).await?.into_iter().enumerate() {
        let definition =
            definition.ok_or_else(|| TargetError::Unavailable(format!("{} was just dropped", names[at])))?;
        let table = PreparedTable::new(at, &specs[at], &names[at], &inputs[at], definition, are_provisional[at]);
        tables.push(table.map_err(of_table(&specs[at]))?);
    }
    enforcement.check(&tables)?;
    refuse_overlap(&tables)?;
    find_parents(&mut tables);

    // `session_replication_role` decides which rules apply, so the check of the rights needs it. It is set only now,
    // because it would also disable the event triggers for the statements above.
    connection.run(enforcement.setting()).await?;
    pipeline(specs, tables.iter().map(|table| check_rights(connection, table)).collect()).await?;
    connection.run("COMMIT").await?;
    Ok(tables)
}

/// Sends one request for each table at once. After a failure the others only report an aborted transaction, so it looks for
/// the cause.
async fn pipeline<T>(
    specs: &[TargetSpec],
    requests: Vec<impl Future<Output = Result<T, TargetError>>>,
) -> Result<Vec<T>, TargetError> {
    let results = join_all(requests).await;
    match results.iter().zip(specs).find(|(result, _)| matches!(result, Err(TargetError::Invalid(_)))) {
        Some((Err(cause), spec)) => Err(of_table(spec)(cause.clone())),
        _ => results.into_iter().collect(),
    }
}

fn of_table(spec: &TargetSpec) -> impl Fn(TargetError) -> TargetError {
    move |error| error.of_table(spec.table.name.as_ref())
}

async fn create_or_check_owner(migration: &Migration<'_>, exists: bool) -> Result<(), TargetError> {
    if !exists {
        return migration.create().await;
    }

    let Migration { connection, spec, name, .. } = migration;
    let owner = positions::owner(connection, name).await?;
    check_owner(spec, &format!("the table {name}"), owner.as_deref(), name.has_rows(connection)).await
}

/// A table includes the rows of its descendants, so their writes would duplicate or delete each other's rows.
fn refuse_overlap(tables: &[PreparedTable]) -> Result<(), TargetError> {
    let names = BTreeMap::from_iter(tables.iter().map(|table| (table.definition.oid, &table.name)));
    for table in tables {
        if let Some(ancestor) = table.definition.ancestors.iter().find_map(|oid| names.get(oid)) {
            return Err(TargetError::Invalid(format!(
                "{ancestor} includes the rows of {}, so the sink cannot write both; omit one with the option exclude_tables",
                table.name
            )));
        }
    }
    Ok(())
}

/// Notes for each table to which tables of the sink its foreign keys refer. `tree` has a table with its partitions.
fn find_parents(tables: &mut [PreparedTable]) {
    let mut numbers = BTreeMap::new();
    for table in tables.iter() {
        numbers.extend(table.definition.tree.iter().map(|oid| (*oid, table.number)));
    }

    for table in tables {
        let outgoing = table.definition.foreign_keys.iter().filter(|key| key.is_outgoing);
        table.parents = outgoing.filter_map(|key| numbers.get(&key.parent).copied()).collect();
    }
}

async fn check_rights(connection: &Connection, table: &PreparedTable) -> Result<(), TargetError> {
    let no_rows = TextRows::new(table);
    no_rows.explain(connection, &statements::write(table)).await?;
    if table.method != Method::Append {
        no_rows.explain(connection, &statements::delete(table)).await?;
    }
    Ok(())
}
