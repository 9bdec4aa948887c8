//! Reads a table's rows: the next ones after a key, or all of a table without one.

use daybook_connector_statements::source::quote_identifier;
use daybook_database::{Column, Table, Value};
use daybook_text::sqlstate;
use pg_walstream::{PgResult, parse_lsn};

use crate::source::CaptureError;
use crate::source::catalog::CatalogTable;
use crate::source::connection::{Connection, literal};
use crate::source::copy_with_changes::Seen;
use crate::source::error::ServerError;
use crate::source::publication::sql_name;
use crate::source::table_facts::has_same_names;
use crate::source::transaction_visibility::Snapshot;

/// Transactions that must be visible in the snapshot, because their changes will not be emitted.
#[derive(Clone, Debug, Default)]
pub(crate) struct MustSee {
    /// All below this id.
    pub before: u64,
    pub xids: Vec<u32>,
}

/// Rows that were read in one snapshot.
#[derive(Debug)]
pub(crate) struct Rows {
    pub result: PgResult,
    pub seen: Seen,
    /// Whether these are the first rows copied from the table.
    pub is_first: bool,
    /// Whether these are the last rows of the table.
    pub is_last: bool,
}

/// What to read of a table.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub table: CatalogTable,
    /// Only rows of which this expression is true.
    pub filter: Option<String>,
    /// Only rows after this key.
    pub after: Option<Vec<String>>,
    pub rows_max: u32,
    pub must_see: MustSee,
    /// Nothing of the table was copied before.
    pub is_first: bool,
}

/// A table that is read through in one transaction.
#[derive(Debug)]
pub(crate) struct WholeTable {
    connection: Connection,
    rows_max: u32,
    is_first: bool,
    pub seen: Seen,
}

impl Request {
    /// Reads one chunk of the table in the order of its key, in its own transaction. Returns `None` if a transaction
    /// that the chunk must include is still running, or if the names in the request now mean another table or column.
    pub fn read(&self, connection: &mut Connection) -> Result<Option<Rows>, CaptureError> {
        let Some(seen) = begin(connection, &self.must_see)? else { return Ok(None) };
        let key: Vec<_> = self.table.key().iter().map(|column| quote_identifier(&column.name)).collect();
        let sql = format!("{} ORDER BY {} LIMIT {}", self.select(), key.join(", "), self.rows_max);
        let result = connection.query(&sql)?;
        let is_meant = has_same_names(connection, &self.table)?;
        connection.query("COMMIT")?;
        let is_last = (result.ntuples() as u32) < self.rows_max;
        Ok(is_meant.then_some(Rows { result, seen, is_first: self.is_first, is_last }))
    }

    /// Opens a cursor over the whole table, in one transaction. Returns `None` in the same cases as [`Self::read`].
    pub fn read_whole(&self, mut connection: Connection) -> Result<Option<WholeTable>, CaptureError> {
        let Some(seen) = begin(&mut connection, &self.must_see)? else { return Ok(None) };
        connection.query(&format!("DECLARE daybook CURSOR FOR {}", self.select()))?;
        let is_meant = has_same_names(&mut connection, &self.table)?;
        Ok(is_meant.then_some(WholeTable { connection, rows_max: self.rows_max, is_first: true, seen }))
    }

    fn select(&self) -> String {
        let listed: Vec<_> = self.table.columns.iter().map(|column| quote_identifier(&column.name)).collect();
        // Any other table can have got its first child since the catalog was read.
        let has_members = self.table.is_partitioned || !self.table.children.is_empty();
        let from = format!("{}{}", if has_members { "" } else { "ONLY " }, sql_name(&self.table));
        let mut conditions = Vec::new();
        if let Some(after) = &self.after {
            let key = self.table.key();
            let names: Vec<_> = key.iter().map(|column| quote_identifier(&column.name)).collect();
            let values = key.iter().zip(after);
            let values: Vec<_> =
                values.map(|(column, value)| format!("{}::{}", literal(value), column.type_name)).collect();
            conditions.push(format!("({}) > ({})", names.join(", "), values.join(", ")));
        }
        conditions.extend(self.filter.iter().map(|filter| format!("({filter})")));
        let condition =
            if conditions.is_empty() { String::new() } else { format!(" WHERE {}", conditions.join(" AND ")) };
        format!("SELECT {} FROM {from}{condition}", listed.join(", "))
    }
}

impl WholeTable {
    pub fn fetch(&mut self) -> Result<Rows, CaptureError> {
        let result = self.connection.query(&format!("FETCH {} FROM daybook", self.rows_max))?;
        let is_last = (result.ntuples() as u32) < self.rows_max;
        let is_first = std::mem::take(&mut self.is_first);
        Ok(Rows { result, seen: self.seen.clone(), is_first, is_last })
    }
}

/// Opens a transaction whose snapshot sees all required transactions, or returns `None`.
fn begin(connection: &mut Connection, must_see: &MustSee) -> Result<Option<Seen>, CaptureError> {
    connection.query("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY")?;
    // The changes of all tables wait for this query, and a migration can lock its table for hours.
    connection.query("SET LOCAL lock_timeout = '10s'")?;
    // The WAL position is read after the snapshot is taken, so every visible transaction committed before it.
    let result = connection.query(
        "SELECT pg_current_snapshot(),
                CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END",
    )?;
    let text = |column| result.get_value(0, column).unwrap_or_default();
    let snapshot: Snapshot = text(0).parse().map_err(CaptureError::new)?;
    let seen = Seen { lsn: parse_lsn(&text(1)).map_err(crate::source::error::from_server)?, snapshot };
    if seen.snapshot.xmin >= must_see.before && must_see.xids.iter().all(|xid| seen.snapshot.sees(*xid)) {
        return Ok(Some(seen));
    }
    connection.query("ROLLBACK")?;
    Ok(None)
}

/// Returns an id above those of all transactions that have written. The last completed id is not such a bound: a commit
/// that waits for a standby is streamed while its transaction still runs.
pub(crate) fn fence(connection: &mut Connection) -> Result<u64, CaptureError> {
    let fence = connection.value(
        "SELECT CASE WHEN pg_is_in_recovery() THEN pg_snapshot_xmax(pg_current_snapshot()) ELSE pg_current_xact_id() END",
    )?;
    Ok(fence.and_then(|xid| xid.parse().ok()).unwrap_or_default())
}

/// Waits about a second at most until other sessions see a streamed transaction. A longer wait might never end, because
/// the commit can be waiting for this source as its standby.
pub(crate) fn becomes_visible(connection: &mut Connection, xid: u32) -> Result<bool, CaptureError> {
    for attempt in 0..10 {
        let now = connection.value("SELECT pg_current_snapshot()")?.unwrap_or_default();
        if now.parse::<Snapshot>().map_err(CaptureError::new)?.sees(xid) {
            return Ok(true);
        }
        connection.query(&format!("SELECT pg_sleep(0.001 * 2 ^ {attempt})"))?;
    }
    Ok(false)
}

/// Reads the current values of the columns that are absent from `new`, a row whose key a visible transaction changed.
///
/// If the values have changed since, a later change contains them too. The result is empty if the row or the columns no
/// longer exist; a later change or copy then replaces the row.
pub(crate) fn omitted_values(
    connection: &mut Connection,
    table: &Table,
    new: &[Value<'_>],
) -> Result<Vec<Option<String>>, CaptureError> {
    let absent = table.columns.iter().zip(new).filter(|(_, value)| **value == Value::Absent);
    let selected = |column: &Column| if column.is_taken { quote_identifier(&column.name) } else { "NULL".to_owned() };
    let absent: Vec<_> = absent.map(|(column, _)| selected(column)).collect();
    let has_key = |row: &[Value<'_>]| {
        let conditions = table.columns.iter().zip(row).filter_map(|(column, value)| match value {
            Value::Text(text) if column.is_key => {
                Some(format!("{} = {}", quote_identifier(&column.name), literal(&String::from_utf8_lossy(text))))
            }
            _ => None,
        });
        conditions.collect::<Vec<_>>().join(" AND ")
    };
    let absent = absent.join(", ");
    let new = has_key(new);
    let from = format!("{}.{}", quote_identifier(&table.name.schema), quote_identifier(&table.name.table));
    match connection.rows(&format!("SELECT {absent} FROM {from} WHERE {new} LIMIT 1")) {
        Ok(mut rows) => Ok(rows.pop().unwrap_or_default()),
        // The table or a column was renamed or dropped, or the key has another type.
        Err(error)
            if [
                sqlstate::UNDEFINED_TABLE,
                sqlstate::UNDEFINED_COLUMN,
                sqlstate::INVALID_TEXT_REPRESENTATION,
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                sqlstate::INVALID_DATETIME_FORMAT,
            ]
            .iter()
            .any(|code| error.is(code)) =>
        {
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}

/// The number of the first piece whose last key isn't before `key`, among those that have one. The database compares: only it knows its
/// collations.
pub(crate) fn piece_of(
    connection: &mut Connection,
    table: &CatalogTable,
    key: &[String],
    last_keys: &[Vec<String>],
) -> Result<Option<usize>, CaptureError> {
    let columns = table.key();
    if let [column] = &columns[..]
        && let (20 | 21 | 23, [key]) = (column.type_oid, key)
        && let Ok(key) = key.parse::<i64>()
    {
        let reaches =
            |last: &Vec<String>| last.first().and_then(|last| last.parse().ok()).is_some_and(|last| key <= last);
        return Ok(last_keys.iter().position(reaches));
    }
    let row = |key: &[String]| {
        let value = |(column, value): (&&crate::source::catalog::CatalogColumn, &String)| {
            let collation = column.collation.as_ref().map_or(String::new(), |name| format!(" COLLATE {name}"));
            format!("{}::{}{collation}", literal(value), column.type_name)
        };
        format!("({})", columns.iter().zip(key).map(value).collect::<Vec<_>>().join(", "))
    };
    let key = row(key);
    let compared: Vec<_> = last_keys.iter().map(|last| format!("{key} <= {}", row(last))).collect();
    if compared.is_empty() {
        return Ok(None);
    }
    let result = connection.query(&format!("SELECT {}", compared.join(", ")))?;
    Ok((0..result.nfields()).position(|column| result.get_value(0, column).as_deref() == Some("t")))
}
