//! Checks the upstream database when a source is created, and cleans up there when it is dropped.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_source::{ColumnName, SourceColumn, SourceDefinition, TableSelection, UpstreamTable, quote_identifier};

use crate::CaptureError;
use crate::catalog::{self, CatalogTable};
use crate::connection::{Connection, Purpose, literal};
use crate::progress::Progress;
use crate::table::Table;
use crate::value_to_json::Types;
use crate::{publication, slot};

/// The result of checking the upstream database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Examined {
    pub tables: usize,
    /// Each names a table and what to do.
    pub warnings: Vec<String>,
}

/// Checks that the source can work, without creating anything. If `is_new`, its slot must not exist. Needs a
/// multi-threaded runtime.
pub fn examine(source: &SourceDefinition, is_new: bool) -> Result<Examined, CaptureError> {
    let connection = &mut Connection::open(source, Purpose::Queries)?;
    check_server(connection, source)?;
    if is_new {
        check_slot(connection, source)?;
    }
    let tables = catalog::tables(connection)?;
    let find = |name| tables.values().find(|table| table.name == name);
    for selection in &source.tables {
        let Some(name) = selection.name() else { continue };
        let table = find(name.clone()).ok_or_else(|| {
            CaptureError::new(format!("table {name} does not exist in the database")).remedy(
                "Tables are named schema.table; the default schema is public. To capture a partition, name its root table.",
            )
        })?;
        check_columns(selection, table)?;
    }
    for masked in &source.mask {
        if let Some(table) = find(masked.table.clone()) {
            check_masked(table, &masked.column)?;
        }
    }
    if let Some(outbox) = &source.outbox {
        let table = find(outbox.table.clone()).ok_or_else(|| {
            CaptureError::new(format!("the outbox table {} does not exist in the database", outbox.table))
        })?;
        for name in [&outbox.id, &outbox.aggregate_type, &outbox.aggregate_id, &outbox.event_type, &outbox.payload] {
            check_column(table, name)?;
        }
    }
    if !source.owns_publication {
        publication::keep_up(connection, source, &Default::default(), Default::default())?;
    }
    let taken = tables.values().filter(|table| source.takes(&table.name));
    let warnings = taken.clone().filter_map(publication::identity_warning).collect();
    Ok(Examined { tables: taken.count(), warnings })
}

/// Drops the slot and Daybook's own publications. Returns a description of each action.
pub fn drop_upstream(source: &SourceDefinition) -> Result<Vec<String>, CaptureError> {
    let connection = &mut Connection::open(source, Purpose::Queries)?;
    let mut done = Vec::new();
    if slot::look(connection, &source.slot)?.0.is_some() {
        slot::drop(connection, &source.slot)?;
        done.push(format!("dropped the replication slot {}", source.slot));
    }
    let ours = if source.owns_publication { publication::names(source) } else { Vec::new() };
    for name in ours {
        if connection.value(&format!("SELECT 1 FROM pg_publication WHERE pubname = {}", literal(&name)))?.is_some() {
            connection.query(&format!("DROP PUBLICATION {}", quote_identifier(&name)))?;
            done.push(format!("dropped the publication {name}"));
        }
    }
    Ok(done)
}

fn check_server(connection: &mut Connection, source: &SourceDefinition) -> Result<(), CaptureError> {
    let level = connection.value("SHOW wal_level")?.unwrap_or_default();
    if level != "logical" {
        return Err(CaptureError::new(format!(
            "the database's wal_level is {level}, which does not support logical decoding"
        ))
        .remedy("ALTER SYSTEM SET wal_level = logical, then restart PostgreSQL."));
    }
    let may = connection.value("SELECT rolreplication OR rolsuper FROM pg_roles WHERE rolname = current_user")?;
    // Managed services have a role for it instead.
    let may_by_role = "SELECT pg_has_role(current_user, oid, 'member') FROM pg_roles WHERE rolname = 'rds_replication'";
    if may.as_deref() != Some("t") && connection.value(may_by_role)?.as_deref() != Some("t") {
        let user = connection.value("SELECT quote_ident(current_user)")?.unwrap_or_default();
        return Err(CaptureError::new(format!("the user {user} does not have the REPLICATION attribute"))
            .remedy(format!("ALTER ROLE {user} REPLICATION")));
    }
    if source.failover && connection.version() < slot::FAILOVER_SINCE {
        let what = format!("failover slots require PostgreSQL {} or later", slot::FAILOVER_SINCE);
        return Err(CaptureError::new(what).remedy("Remove the option failover."));
    }
    Ok(())
}

fn check_slot(connection: &mut Connection, source: &SourceDefinition) -> Result<(), CaptureError> {
    if slot::look(connection, &source.slot)?.0.is_none() {
        return Ok(());
    }
    let name = &source.slot;
    Err(CaptureError::new(format!("the replication slot {name} already exists and may belong to another client"))
        .remedy(format!("Choose another name with the option slot, or SELECT pg_drop_replication_slot('{name}').")))
}

/// The tables that the source captures, with SQL types that hold the values captured up to `progress`.
pub fn upstream_tables(source: &SourceDefinition, progress: &Bytes) -> Result<Vec<UpstreamTable>, CaptureError> {
    let connection = &mut Connection::open(source, Purpose::Queries)?;
    let mut progress = Progress::read(progress)?;
    let (mut types, mut tables) = (Types::default(), Vec::new());
    for table in catalog::tables(connection)?.into_values() {
        if !source.takes(&table.name) && !publication::is_outbox(source, &table) {
            continue;
        }
        types.learn(connection, table.columns.iter().map(|column| column.type_oid))?;
        let extents = progress.tables.remove(&table.oid).unwrap_or_default().extents;
        let captured = Table::of_catalog(source, &types, &table);
        let columns = table.columns.iter().zip(&captured.columns).filter(|(_, captured)| captured.is_taken);
        let columns = columns.map(|(column, captured)| {
            let mut extent = extents.get(&column.name).copied().unwrap_or_default();
            if extent.dimensions == 0 {
                extent.dimensions = column.dimensions as usize;
            }
            let sql_type = types.sql(column.type_oid, column.type_modifier, extent);
            SourceColumn { number: column.number, name: column.name.clone(), sql_type, is_key: captured.is_key }
        });
        let (columns, warning) = (columns.collect(), publication::identity_warning(&table));
        tables.push(UpstreamTable {
            oid: table.oid,
            name: table.name,
            topic: captured.topic.to_string(),
            columns,
            warning,
        });
    }
    Ok(tables)
}

/// Checks the masks after `table` was altered. A renamed column or table would otherwise be captured without its mask.
pub(crate) fn check_masks(
    source: &SourceDefinition,
    table: &CatalogTable,
    captured: &BTreeMap<u32, CatalogTable>,
) -> Result<(), CaptureError> {
    let check = |masked: &ColumnName| {
        if masked.table == table.name {
            return check_masked(table, &masked.column);
        }
        let is_missing = source.takes(&masked.table) && captured.values().all(|other| other.name != masked.table);
        if is_missing && check_column(table, &masked.column).is_ok() {
            return Err(CaptureError::new(format!("{} does not exist, and may now be {}", masked.table, table.name)));
        }
        Ok(())
    };
    source.mask.iter().try_for_each(check).map_err(|error| {
        CaptureError::new(format!("the option mask no longer matches the database: {error}"))
            .remedy(format!("ALTER SOURCE {} SET (mask = '…') with the current names.", source.name))
    })
}

fn check_columns(selection: &TableSelection, table: &CatalogTable) -> Result<(), CaptureError> {
    selection.columns.iter().try_for_each(|column| check_column(table, column))
}

fn check_column(table: &CatalogTable, name: &str) -> Result<(), CaptureError> {
    if table.columns.iter().any(|column| column.name == name) {
        return Ok(());
    }
    let known: Vec<_> = table.columns.iter().map(|column| column.name.as_str()).collect();
    Err(CaptureError::new(format!("{} has no column \"{name}\"", table.name))
        .remedy(format!("Its columns are {}.", known.join(", "))))
}

fn check_masked(table: &CatalogTable, name: &str) -> Result<(), CaptureError> {
    check_column(table, name)?;
    if table.key().iter().any(|column| column.name == name) {
        return Err(CaptureError::new(format!("{}.{name} is part of the key, which can't be masked", table.name)));
    }
    Ok(())
}
