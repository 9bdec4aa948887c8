//! Keeps the source's locks from harming the application, and the application's locks from stopping the source.
//!
//! A migration locks the table `a`, works for a while, and then locks `b`. If the source holds a lock on `b` and waits
//! for `a` meanwhile, PostgreSQL finds a deadlock, and can end the migration. The changes of all tables would wait too,
//! because one task runs the queries and reads the stream.
//!
//! Invariant: a query of the catalog locks no table of the application. It therefore uses neither `pg_partition_tree`,
//! `pg_get_expr`, `pg_relation_size` nor the view `pg_publication_tables`. Any other transaction concerns one table,
//! and begins with [`LIMIT_WAIT`].

use std::time::{Duration, Instant};

use tokio::task::block_in_place;

use crate::source::CaptureError;
use crate::source::catalog::CatalogTable;
use crate::source::connection::Connection;
use crate::source::error::ServerError;

/// Until its transaction ends, a statement stops waiting long before PostgreSQL looks for a deadlock.
pub(crate) const LIMIT_WAIT: &str = "SELECT set_config('lock_timeout',
    greatest(1, least(100, extract(epoch FROM current_setting('deadlock_timeout')::interval) * 1000 / 4))::int::text, true)";

/// How long the source tries again while it has no stream that would wait.
pub(crate) const SETUP_RETRY_MAX: Duration = Duration::from_secs(5);
/// How long a check of the catalog tries again, for all tables together. A later check continues.
pub(crate) const CHECK_RETRY_MAX: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

const LOCK_NOT_AVAILABLE: &str = "55P03";

const TABLE_LOCKS: &str = "locktype = 'relation' AND granted
    AND database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())";

/// What the source wants to do with a table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    Read,
    Alter,
}

pub(crate) fn is_timeout(error: &CaptureError) -> bool {
    error.is(LOCK_NOT_AVAILABLE)
}

/// Runs `work` in a transaction that waits only briefly for a lock.
pub(crate) fn briefly<T>(
    connection: &mut Connection,
    work: impl FnOnce(&mut Connection) -> Result<T, CaptureError>,
) -> Result<T, CaptureError> {
    connection.query("BEGIN")?;
    connection.query(LIMIT_WAIT)?;
    let done = work(connection);
    connection.query(if done.is_ok() { "COMMIT" } else { "ROLLBACK" }).and(done)
}

/// Makes one attempt, and more until `deadline` while a lock is not available.
pub(crate) fn retry_until<T>(
    deadline: Instant,
    mut attempt: impl FnMut() -> Result<T, CaptureError>,
) -> Result<T, CaptureError> {
    loop {
        match attempt() {
            Err(error) if is_timeout(&error) && Instant::now() < deadline => {
                block_in_place(|| std::thread::sleep(RETRY_PAUSE));
            }
            other => return other,
        }
    }
}

/// Fails like a timeout if a migration or a `VACUUM` has locked one of the tables. Unlike an attempt, this does not wait,
/// and writes no error to the database's log.
pub(crate) fn check_free(connection: &mut Connection, oids: &[u32], access: Access) -> Result<(), CaptureError> {
    let conflicts = match access {
        Access::Read => "mode = 'AccessExclusiveLock'",
        Access::Alter => "mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock', 'SIReadLock')",
    };
    let locked = connection.value(&format!(
        "SELECT relation::regclass FROM pg_catalog.pg_locks WHERE {TABLE_LOCKS} AND {conflicts} AND relation = ANY ({})",
        oid_array(oids)
    ))?;
    let Some(name) = locked else { return Ok(()) };
    Err(CaptureError::new(format!("another transaction has locked {name} (SQLSTATE {LOCK_NOT_AVAILABLE})"))
        .remedy("Wait until that transaction has ended. The view pg_locks shows its process."))
}

/// The running transactions that have locked another table exclusively, and have not written to `table` so far.
pub(crate) fn migrations_of_others(
    connection: &mut Connection,
    table: &CatalogTable,
) -> Result<Vec<u32>, CaptureError> {
    let rows = connection.rows(&format!(
        "SELECT unnest(array_agg(transactionid) FILTER (WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock'))
         FROM pg_catalog.pg_locks GROUP BY virtualtransaction
         HAVING bool_or({TABLE_LOCKS} AND mode = 'AccessExclusiveLock')
            AND NOT bool_or({TABLE_LOCKS} AND mode <> 'AccessShareLock' AND relation = ANY ({}))",
        oid_array(&table.member_oids())
    ))?;
    Ok(rows.into_iter().flatten().flatten().filter_map(|xid| xid.parse().ok()).collect())
}

fn oid_array(oids: &[u32]) -> String {
    format!("'{{{}}}'::oid[]", Vec::from_iter(oids.iter().map(u32::to_string)).join(","))
}
