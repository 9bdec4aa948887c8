//! A transaction in which the MySQL source reads a chunk of existing rows, and the position of its read view in the
//! binlog.
//!
//! The source needs that position, so that a copied row does not overwrite a newer change. This file also builds the
//! query for a chunk, and checks that no migration has changed the table since the view was opened.
//!
//! MariaDB reports the position of a view. For MySQL it is between the GTIDs read before the view and the end of the
//! binlog after it. The view may or may not include a transaction in between, so rows that such a transaction changed
//! are not copied.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::TableName;
use mysql_async::prelude::Queryable;
use mysql_async::{Error, Row};

use crate::binlog::FilePosition;
use crate::binlog_bytes::hex;
use crate::connection::{Connection, Flavor, answer, cell, quote, quote_table};
use crate::grants::name_condition;
use crate::gtid::{Gtid, GtidSet};
use crate::table_definitions::CatalogTable;
use crate::types_and_values::ColumnType;

const CHANGED_KEYS_MAX: usize = 100_000;
/// The server's codes for an unknown column, an unknown table, and a table that is newer than the view.
const ALTERED_TABLE_ERRORS: [u16; 3] = [1054, 1146, 1412];
const LISTED_EVENTS_MAX: usize = 1000;

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub table: Arc<CatalogTable>,
    /// The position in the binlog at which its rows are written. No transaction after it is visible, except in the
    /// snapshot of an outbox (a table whose rows become events), which is written before more of the binlog is read.
    pub end: FilePosition,
    /// For MySQL, the transactions that the view is known to see.
    visible: Option<GtidSet>,
    /// The keys of the records whose rows can be out of date in the view.
    pub changed: HashSet<Bytes>,
    /// Rows can be out of date that `changed` does not list.
    pub is_unusable: bool,
    /// The [`definition`] from before the view, if a rename could make the query read a column that is masked or
    /// omitted.
    pub definition: Option<Vec<[String; 1]>>,
}

impl Snapshot {
    /// Begins a transaction. It takes no locks until a table is read.
    pub async fn open(connection: &mut Connection, table: Arc<CatalogTable>) -> Result<Self, CaptureError> {
        let visible = if connection.flavor == Flavor::MySql { Some(connection.executed().await?) } else { None };
        connection.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY").await?;

        let end = match connection.flavor {
            Flavor::MySql => connection.binlog_end().await?,
            Flavor::MariaDb => match &connection.rows("SHOW SESSION STATUS LIKE 'binlog_snapshot_%'").await?[..] {
                [[_, file], [_, offset]] => FilePosition::parse(file, offset)?,
                _ => return Err(CaptureError::new("the server does not report the position of a snapshot")),
            },
        };
        Ok(Self { table, end, visible, changed: HashSet::new(), is_unusable: false, definition: None })
    }

    /// Locks the table, and returns whether a migration has made it unreadable for this view. If it cannot be read for
    /// another reason, the query for its rows reports that.
    pub async fn is_outdated(&self, connection: &mut Connection) -> Result<bool, CaptureError> {
        let columns =
            Vec::from_iter(self.table.columns.iter().map(|column| format!("{} IS NULL", quote(&column.name))));
        let probe = format!("SELECT {} FROM {} LIMIT 1", columns.join(", "), quote_table(&self.table.name));
        let is_outdated = async {
            match connection.inner.query_drop(probe).await {
                Err(Error::Server(error)) => Ok(ALTERED_TABLE_ERRORS.contains(&error.code)),
                result => result.map(|()| false),
            }
        };
        answer(is_outdated, &connection.account).await
    }

    /// Locks the table, and returns whether its columns have other names by now. The query for its rows would use the
    /// new names, so after a swap it would read each column as the other.
    pub async fn has_other_columns(&self, connection: &mut Connection) -> Result<bool, CaptureError> {
        // If the table cannot be read, the query for its rows reports why.
        if connection.execute(&format!("SELECT 1 FROM {} LIMIT 0", quote_table(&self.table.name))).await.is_err() {
            return Ok(false);
        }

        let condition = name_condition(&self.table.name);
        let query = format!(
            "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE {condition} AND PRIVILEGES LIKE '%select%'
             ORDER BY ORDINAL_POSITION"
        );
        let names = connection.rows::<1>(&query).await?;
        Ok(!names.iter().flatten().eq(self.table.columns.iter().map(|column| &column.name)))
    }

    /// Returns whether the locked table has got other names, or the rows of another table, since the view was
    /// opened. The binlog has that statement only after `end`.
    pub async fn is_replaced(&self, connection: &mut Connection) -> Result<bool, CaptureError> {
        let Some(before) = &self.definition else { return Ok(false) };
        Ok(definition(connection, &self.table.name).await? != *before || self.may_be_exchanged(connection).await?)
    }

    /// The catalog does not show that a partition was exchanged, so this looks for the statement in the rest of the binlog.
    async fn may_be_exchanged(&self, connection: &mut Connection) -> Result<bool, CaptureError> {
        let [file, offset, ..] = connection.binlog_status().await?;
        let end = FilePosition::parse(&file, &offset)?;
        // The binlog has begun another file since the view, and only one file is searched. In doubt, the answer is yes.
        if self.end < FilePosition::parse(&file, "0")? {
            return Ok(true);
        }

        let file_literal = file.replace('\'', "''");
        let moves_rows = |[_, _, kind, _, _, text]: &[String; 6]| {
            kind.starts_with("Query") && text.to_ascii_uppercase().contains("PARTITION")
        };
        let mut next = self.end;
        while next < end {
            let query =
                format!("SHOW BINLOG EVENTS IN '{file_literal}' FROM {} LIMIT {LISTED_EVENTS_MAX}", next.offset);
            let events = connection.rows::<6>(&query).await?;
            let Some([.., last_end, _]) = events.last() else { return Ok(true) };
            let reached = FilePosition::parse(&file, last_end)?;
            if reached <= next || events.iter().any(moves_rows) {
                return Ok(true);
            }
            next = reached;
        }
        Ok(false)
    }

    /// Whether it includes all that was read. A server sends a transaction before it makes it visible.
    pub fn includes(&self, captured: &GtidSet, read: FilePosition) -> bool {
        self.visible.as_ref().map_or(self.end >= read, |visible| visible.includes(captured))
    }

    /// Whether the snapshot can lack the changes of a transaction, although it is before `end` in the binlog.
    pub fn may_lack(&self, gtid: &Gtid, is_xa: bool) -> bool {
        self.visible.as_ref().map_or(is_xa, |visible| !visible.contains(gtid))
    }

    /// Notes a change that the view may lack. Without a key, or with too many keys, the rows that are out of date
    /// cannot be omitted, so the snapshot becomes unusable.
    pub fn note_change(&mut self, key: Option<&[u8]>) {
        match key {
            Some(key) if self.changed.len() < CHANGED_KEYS_MAX => {
                self.changed.insert(Bytes::copy_from_slice(key));
            }
            _ => self.is_unusable = true,
        }
    }
}

/// The names of a table's columns in their order, and the time at which it was created.
pub(crate) async fn definition(
    connection: &mut Connection,
    name: &TableName,
) -> Result<Vec<[String; 1]>, CaptureError> {
    let condition = name_condition(name);
    let columns =
        format!("SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE {condition} ORDER BY ORDINAL_POSITION");
    let mut rows = connection.rows(&columns).await?;
    rows.extend(
        connection.rows::<1>(&format!("SELECT CREATE_TIME FROM information_schema.TABLES WHERE {condition}")).await?,
    );
    Ok(rows)
}

/// Selects the rows after a key, or all rows if the table has no usable order.
pub(crate) fn chunk_query(table: &CatalogTable, after: &[String], rows_max: u32) -> String {
    let columns: Vec<_> = table.columns.iter().map(|column| quote(&column.name)).collect();
    let select = format!("SELECT {} FROM {}", columns.join(", "), quote_table(&table.name));
    let key: Vec<_> = table.order.iter().map(|at| columns[*at].as_str()).collect();
    if key.is_empty() {
        return select;
    }

    // The servers do not use an index for (a, b) > (1, 2).
    let condition = key.iter().zip(after).rfold(after.is_empty().to_string(), |rest, (column, value)| {
        format!("{column} > {value} OR {column} = {value} AND ({rest})")
    });
    format!("{select} FORCE INDEX (PRIMARY) WHERE {condition} ORDER BY {} LIMIT {rows_max}", key.join(", "))
}

/// The key of a selected row, for the next [`chunk_query`].
pub(crate) fn key_literals(table: &CatalogTable, row: &Row) -> Vec<String> {
    let literal = |at: &usize| {
        let column = &table.columns[*at];
        let mut text = Vec::new();
        column.column_type.write_selected(row.as_ref(*at).unwrap_or(&mysql_async::Value::NULL), &mut text);
        // Only characters of numbers, times and addresses reach the query.
        text.retain(|byte| byte.is_ascii_hexdigit() || b"-.:T".contains(byte));

        match column.column_type {
            ColumnType::String { .. } if column.charset.is_empty() => format!("X'{}'", hex(cell(row, *at))),
            ColumnType::String { .. } => format!("_{} X'{}'", column.charset, hex(cell(row, *at))),
            ColumnType::Integer { .. } | ColumnType::Decimal { .. } | ColumnType::Year => {
                text.escape_ascii().to_string()
            }
            _ => format!("'{}'", text.escape_ascii()),
        }
    };
    table.order.iter().map(literal).collect()
}
