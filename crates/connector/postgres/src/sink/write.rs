//! Writes one batch of a PostgreSQL sink to its table, inside the open transaction.
//!
//! A batch of new rows uses `COPY` if it can. Otherwise this refuses the rows whose values the table would change, and
//! then runs the deletes and the upserts. A row that a foreign key or a unique index rejects is *delayed*: it waits in
//! a temporary table, and is written later together with the rows that it depends on.
//!
//! A *refused* row is returned with its reason, and the sink sets it aside for a retry. For example, `refuse_changed`
//! refuses a value that the column would round or truncate. `TextRows` holds rows as the text parameters of a
//! statement. With `Method::Append`, the sink only inserts, and never delays a row.

use bytes::Bytes;
use daybook_connector_api::sink::{RefusedRow, SinkBatch, TargetError};

use super::connection::Connection;
use super::delayed::Delayed;
use super::rows::TextRows;
use super::table::{Method, PreparedTable};
use super::{copy, statements};

/// A larger batch is divided, because its encoded copies are in memory too.
const STATEMENT_BYTES_MAX: usize = 4 << 20;
/// The size of a small slice of a batch can be overestimated.
const STATEMENT_ROWS_MIN: usize = 32;

/// A batch in the form in which it is sent.
pub(super) enum Encoded {
    Copy(Vec<Bytes>),
    Text(Box<Changes>),
}

pub(super) struct Changes {
    deleted: TextRows,
    written: TextRows,
    /// The rows of a *multiset* (a table without a key) that have no earlier copies. They are only inserted, because
    /// searching for earlier copies could read the whole table.
    added: TextRows,
}

/// The table is locked in an open transaction.
pub(super) struct LockedTableWriter<'a> {
    pub connection: &'a Connection,
    pub table: &'a PreparedTable,
    pub delayed: &'a mut Delayed,
}

pub(super) fn rows_per_statement(batch: &SinkBatch) -> usize {
    let sizes = batch.rows.columns().iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or(0));
    let statements = sizes.sum::<usize>().div_ceil(STATEMENT_BYTES_MAX).max(1);
    batch.rows.num_rows().div_ceil(statements).max(STATEMENT_ROWS_MIN)
}

impl Encoded {
    pub fn new(table: &PreparedTable, batch: &SinkBatch) -> Result<Self, TargetError> {
        match copy::encode(table, batch) {
            Some(data) => Ok(Self::Copy(data)),
            None => Ok(Self::Text(Box::new(Changes::new(table, batch)?))),
        }
    }
}

impl Changes {
    fn new(table: &PreparedTable, batch: &SinkBatch) -> Result<Self, TargetError> {
        let (deleted, kept): (Vec<_>, Vec<_>) = (0..batch.rows.num_rows()).partition(|row| batch.deletes[*row]);
        let (added, written): (Vec<_>, Vec<_>) =
            kept.into_iter().partition(|row| table.spec.is_multiset && batch.is_new[*row]);
        Ok(Self {
            deleted: TextRows::of_keys(table, batch, &deleted)?,
            written: TextRows::of(table, batch, &written)?,
            added: TextRows::of(table, batch, &added)?,
        })
    }
}

impl LockedTableWriter<'_> {
    pub async fn write(mut self, batch: &SinkBatch, encoded: Encoded) -> Result<Vec<RefusedRow>, TargetError> {
        let Changes { mut deleted, mut written, mut added } = match encoded {
            Encoded::Text(changes) => *changes,
            Encoded::Copy(data) => {
                if !self.delays_all() && copy::send(self.connection, self.table, data).await? {
                    return Ok(Vec::new());
                }
                Changes::new(self.table, batch)?
            }
        };

        // A key that the table cannot represent is not in the table, so its delete is complete.
        deleted.refuse_changed(self.connection, statements::changed_keys(self.table)).await?;
        deleted.refused.clear();
        written.refuse_changed(self.connection, statements::changed_rows(self.table)).await?;
        added.refuse_changed(self.connection, statements::changed_rows(self.table)).await?;

        // Deletes come first, because they can free a value of a unique column.
        self.delete(&mut deleted, Some(batch)).await?;
        self.apply(&mut written, statements::write, Some(batch)).await?;
        self.apply(&mut added, statements::insert, Some(batch)).await?;

        let mut refused = [deleted.refused, written.refused, added.refused].concat();
        refused.sort_by_key(|refused| refused.row);
        Ok(refused)
    }

    /// Deletes rows that a scan has returned.
    pub async fn remove(mut self, ids: &[Bytes]) -> Result<(), TargetError> {
        let mut keys = TextRows::of_ids(self.table, ids)?;
        self.delete(&mut keys, None).await?;

        match keys.refused.first() {
            Some(RefusedRow { row, reason }) => {
                Err(not_removed(self.table, &String::from_utf8_lossy(&ids[*row]), reason))
            }
            None => Ok(()),
        }
    }

    async fn delete(&mut self, keys: &mut TextRows, batch: Option<&SinkBatch>) -> Result<(), TargetError> {
        // If a foreign key refers to this table, its deletes are always delayed. The changes of the children come
        // later, so an attempt now would often fail, and fill the server's log.
        if self.table.definition.foreign_keys.iter().any(|key| key.is_incoming) {
            return self.delayed.add(self.connection, self.table, keys, batch).await;
        }
        self.apply(keys, statements::delete, batch).await
    }

    async fn apply(
        &mut self,
        rows: &mut TextRows,
        statement: fn(&PreparedTable) -> String,
        batch: Option<&SinkBatch>,
    ) -> Result<(), TargetError> {
        if !rows.is_empty() && !self.delays_all() {
            let can_delay = self.table.method != Method::Append;
            rows.write(self.connection, &statement(self.table), can_delay).await?;
        }
        // Delays the rows that have been neither written nor refused.
        self.delayed.add(self.connection, self.table, rows, batch).await
    }

    /// A row must not overtake a delayed row with its key. And if the table stores the keys 1.0 and 1.00 alike, only all
    /// changes together show whether a delete of one of them leaves a row.
    fn delays_all(&self) -> bool {
        let merges_keys =
            self.table.method != Method::Append && self.table.key().any(|column| column.merges_spellings());
        merges_keys || self.delayed.tables().contains(&self.table.number)
    }
}

pub(super) fn not_removed(table: &PreparedTable, id: &str, reason: &str) -> TargetError {
    let name = &table.name;
    TargetError::Invalid(format!("the row {id:.200} of {name} is not in the input, but cannot be deleted: {reason}"))
}
