//! Sets `REPLICA IDENTITY FULL` on the captured tables in PostgreSQL, if the option `replica_identity` asks for it.
//!
//! With that setting, an update or a delete logs the whole old row, which a table without a key needs. It takes an
//! exclusive lock once and causes more WAL permanently, so it is not the default. A table that is locked is tried again
//! at a later check.
//!
//! With the mode `Keep`, nothing is altered, and with `Full`, all captured tables are. Otherwise only the tables that
//! need it are: those without a usable identity or key, unless the source skips updates and deletes, and those whose
//! row filter the publication accepts only with whole old rows. `leaves` are the partitions of a table, and `children`
//! inherit from it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use daybook_connector_statements::source::{DatabaseSource, ReplicaIdentityMode};

use crate::source::catalog::{CatalogTable, Identity};
use crate::source::connection::{Connection, literal};
use crate::source::error::ServerError;
use crate::source::locks::{self, Access};
use crate::source::progress::PostgresProgress;
use crate::source::replica_identity::wants_only_inserts;
use crate::source::{CaptureError, publication};

/// If any publication has a column list for a table, PostgreSQL refuses its updates under the full identity.
const WITH_COLUMN_LIST: &str = "SELECT coalesce(pg_catalog.pg_partition_root(r.prrelid)::oid, r.prrelid)
    FROM pg_catalog.pg_publication_rel r WHERE to_jsonb(r) ->> 'prattrs' IS NOT NULL";

/// Alters the tables in the database and in `catalog`. Returns warnings for those that a later check must try again.
pub(crate) fn apply(
    connection: &mut Connection,
    source: &DatabaseSource,
    progress: &PostgresProgress,
    catalog: &mut BTreeMap<u32, CatalogTable>,
) -> Result<Vec<String>, CaptureError> {
    let (oids, mut warnings) = choose(connection, source, progress, catalog)?;
    let began = Instant::now();
    for table in catalog.values_mut().filter(|table| oids.contains(&table.oid)) {
        let deadline = began + progress.lock_retry_max(table.oid);
        match locks::retry_until(deadline, || set_full(connection, table)) {
            Err(error) if error.is_about_statement() => warnings.push(warning(table, &error.what)),
            done => done?,
        }
    }
    Ok(warnings)
}

/// Changes only `catalog`, as [`apply`] will. Returns warnings.
pub(crate) fn assume(
    connection: &mut Connection,
    source: &DatabaseSource,
    progress: &PostgresProgress,
    catalog: &mut BTreeMap<u32, CatalogTable>,
) -> Result<Vec<String>, CaptureError> {
    let (oids, warnings) = choose(connection, source, progress, catalog)?;
    for table in catalog.values_mut().filter(|table| oids.contains(&table.oid)) {
        table.identity = Identity::Full;
        table.leaves.iter_mut().for_each(|partition| partition.identity = Identity::Full);
    }
    Ok(warnings)
}

/// The tables to alter, and warnings for those that must stay as they are.
fn choose(
    connection: &mut Connection,
    source: &DatabaseSource,
    progress: &PostgresProgress,
    catalog: &BTreeMap<u32, CatalogTable>,
) -> Result<(BTreeSet<u32>, Vec<String>), CaptureError> {
    let mut wanted = BTreeSet::new();
    if source.replica_identity != ReplicaIdentityMode::Keep {
        for table in catalog.values().filter(|table| source.takes(&table.name)) {
            let children = table.children.iter().filter_map(|child| catalog.get(&child.oid));
            for member in children.chain([table]) {
                if needs_full(connection, source, progress, table, member)? {
                    wanted.insert(member.oid);
                }
            }
        }
    }
    if wanted.is_empty() {
        return Ok((wanted, Vec::new()));
    }
    if !source.owns_publication {
        let (published, _) = publication::published(connection, &source.publication)?;
        wanted.retain(|oid| published.contains_key(oid));
    }

    let listed = oids(connection, WITH_COLUMN_LIST)?;
    let owned = oids(connection, "SELECT oid FROM pg_catalog.pg_class WHERE pg_has_role(relowner, 'USAGE')")?;
    let mut chosen = BTreeSet::new();
    let mut warnings = Vec::new();
    for table in catalog.values().filter(|table| wanted.contains(&table.oid)) {
        let has_other_key = table.identity == Identity::Index
            && !table.key().is_empty()
            && table.columns.iter().any(|column| column.in_identity_index != column.in_primary_key);
        let obstacles = [
            (!owned.contains(&table.oid), "the user of the source does not own it"),
            (has_other_key, "its records would lose the key of its identity index"),
            (listed.contains(&table.oid), "a publication lists its columns, so its updates would fail"),
            (!table.allows_full_identity, "it has a generated column, so its updates would fail"),
            (table.leaves.iter().any(|partition| !partition.is_logged), "a partition is unlogged or foreign"),
        ];
        match obstacles.into_iter().find(|(applies, _)| *applies) {
            Some((_, reason)) => warnings.push(warning(table, reason)),
            None => chosen.extend([table.oid]),
        }
    }
    Ok((chosen, warnings))
}

/// `table` is `parent` or one of its children.
fn needs_full(
    connection: &mut Connection,
    source: &DatabaseSource,
    progress: &PostgresProgress,
    parent: &CatalogTable,
    table: &CatalogTable,
) -> Result<bool, CaptureError> {
    if table.identity == Identity::Full && table.has_only_full_partitions() {
        return Ok(false);
    }
    let lacks_identity = table.identity_problem().is_some() || parent.key().is_empty();
    if source.replica_identity == ReplicaIdentityMode::Full || (lacks_identity && !wants_only_inserts(source)) {
        return Ok(true);
    }

    let filter = publication::numbered_filter(source, table);
    if filter.is_none() || !source.owns_publication {
        return Ok(false);
    }
    if table.identity == Identity::Full {
        // The condition can need the old rows of a new partition too.
        return Ok(true);
    }
    if progress.tables.get(&table.oid).is_some_and(|known| known.filter == filter && !known.phase.is_stopped()) {
        return Ok(false);
    }
    // Any other error appears again when the table is published.
    Ok(publication::try_filter(connection, source, table).is_err_and(|error| error.concerns_table))
}

/// The root is last, because the stream then declares the old rows of all its partitions as complete.
fn set_full(connection: &mut Connection, table: &mut CatalogTable) -> Result<(), CaptureError> {
    let name = publication::sql_name(table);
    let partitions = table.leaves.iter_mut().map(|leaf| (leaf.oid, &leaf.name, &mut leaf.identity));
    for (oid, name, identity) in partitions.chain([(table.oid, &name, &mut table.identity)]) {
        if *identity == Identity::Full {
            continue;
        }
        locks::check_free(connection, &[oid], Access::Alter)?;
        locks::briefly(connection, |connection| {
            connection.query(&format!("ALTER TABLE ONLY {name} REPLICA IDENTITY FULL"))?;
            let altered = connection.value(&format!("SELECT to_regclass({})::oid", literal(name)))?;
            match altered == Some(oid.to_string()) {
                true => Ok(()),
                false => Err(CaptureError::new(format!("another table has taken the name {name} meanwhile"))),
            }
        })?;
        *identity = Identity::Full;
    }
    Ok(())
}

fn oids(connection: &mut Connection, query: &str) -> Result<BTreeSet<u32>, CaptureError> {
    Ok(connection.rows(query)?.into_iter().flatten().flatten().filter_map(|oid| oid.parse().ok()).collect())
}

fn warning(table: &CatalogTable, reason: &str) -> String {
    format!("the source has not set REPLICA IDENTITY FULL on {}: {reason}", table.name)
}
