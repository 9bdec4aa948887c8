//! Reads back the rows that a PostgreSQL sink has in its target.
//!
//! The runtime compares them with the input, for `VERIFY SINK` and when it sends a whole table again. It then deletes
//! the rows that the input does not have. PostgreSQL computes a key and a digest both for the stored rows and for the
//! rows of the input, so that its own conversions of values do not count as differences.
//!
//! `selected` is the index of the table that is read. `refuse_changed` omits the rows whose values the table's types
//! would round or truncate, because the table cannot have those.
//!
//! The *runtime* is the code that runs all kinds of sinks. `scan` returns the next page of stored rows, `expected` says
//! how rows of the input would be stored, and `ids` finds the stored rows that have the keys of a batch. An *id* is the
//! text of a row's key.

use async_trait::async_trait;
use bytes::Bytes;
use daybook_connector_api::sink::{Contents, SinkBatch, StoredRow, TargetError, WriteVersion};
use tokio_postgres::Row;

use super::connection::field;
use super::rows::TextRows;
use super::{PostgresTarget, statements};

const SCAN_ROWS_MAX: usize = 8192;

#[async_trait]
impl Contents for PostgresTarget {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        let mut session = self.session().await?;
        if restart {
            // The scan would not see the *delayed* rows, which wait in a temporary table until their constraints can be
            // met. The error makes the sink connect again, and a new connection has no such rows.
            if session.delayed.tables().contains(&self.selected) {
                return Err(TargetError::unavailable(
                    "a table must be loaded again while some of its rows are delayed",
                ));
            }

            session.begin_reading().await?;
            let query = statements::scan(&self.tables[self.selected]);
            session.connection.run(&format!("CLOSE ALL; DECLARE scan NO SCROLL CURSOR FOR {query}")).await?;
        }

        let page = session.connection.query(&format!("FETCH {SCAN_ROWS_MAX} FROM scan"), &[]).await?;
        if page.is_empty() {
            session.end_reading().await?;
            return Ok(None);
        }
        page.iter().map(stored_row).collect::<Result<_, _>>().map(Some)
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        let mut session = self.session().await?;
        let table = &self.tables[self.selected];
        let all = Vec::from_iter(0..batch.rows.num_rows());
        let mut rows = TextRows::of(table, batch, &all)?;

        session.begin_reading().await?;
        rows.refuse_changed(&session.connection, statements::changed_rows(table)).await?;
        let mut expected = vec![None; all.len()];
        for (row, found) in rows.query(&session.connection, &statements::expected(table)).await? {
            expected[row] = Some(stored_row(&found)?);
        }
        session.end_reading().await?;
        Ok(expected)
    }

    /// PostgreSQL finds the rows, because it takes some different texts for the same key, such as 1.0 and 1.00.
    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        let mut session = self.session().await?;
        let table = &self.tables[self.selected];
        let all = Vec::from_iter(0..batch.rows.num_rows());
        let mut keys = TextRows::of_keys(table, batch, &all)?;

        session.begin_reading().await?;
        keys.refuse_changed(&session.connection, statements::changed_keys(table)).await?;
        let mut ids = vec![None; all.len()];
        for (row, found) in keys.query(&session.connection, &statements::ids(table)).await? {
            ids[row] = Some(field::<String>(&found, "id")?.into());
        }
        session.end_reading().await?;
        Ok(ids)
    }

    async fn remove(&mut self, ids: &[Bytes], _version: WriteVersion) -> Result<(), TargetError> {
        self.session().await?.remove(self.selected, ids).await
    }
}

fn stored_row(row: &Row) -> Result<StoredRow, TargetError> {
    Ok(StoredRow { id: field::<String>(row, "id")?.into(), value: Some(field::<Vec<u8>>(row, "digest")?.into()) })
}
