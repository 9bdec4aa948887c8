//! Executes `DECLARE`, `FETCH`, `MOVE` and `CLOSE`. A cursor keeps the stream of a running query or subscription in the
//! session, so that the client can take its rows in portions. It only moves forward.
//!
//! A cursor over `SUBSCRIBE` `is_endless`: it returns the changes of a query as they happen, and has no last row.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_query::{SqlError, to_sql_error};
use daybook_statement::{Count, Kind, Statement};
use daybook_text::sqlstate;
use futures::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::read_at::Declaration;
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::{Answer, RowsTag, done};

/// Maximum cursors per session.
const CURSORS_MAX: usize = 1000;

/// Maximum rows that FETCH ALL returns from a subscription cursor.
const CHANGES_MAX: usize = 100_000;

/// The open cursors of a session.
#[derive(Default)]
pub(crate) struct Cursors {
    open: BTreeMap<String, Cursor>,
    /// Changes with each FETCH, which asks subscriptions for their progress.
    pub fetches: watch::Sender<()>,
}

/// An open cursor.
pub(crate) struct Cursor {
    schema: SchemaRef,
    /// `None` after a FETCH from a query has failed or was cancelled.
    rows: Option<SendableRecordBatchStream>,
    /// Rows that were read but not yet fetched.
    rest: Option<RecordBatch>,
    declaration: Arc<Declaration>,
    is_endless: bool,
}

impl Cursor {
    pub fn schema(&self) -> SchemaRef {
        SchemaRef::clone(&self.schema)
    }

    /// Passes at most `max` rows to `keep`, and returns their number. For a subscription, returns as soon as any rows are
    /// available, or at `deadline`.
    async fn take(
        &mut self,
        max: usize,
        deadline: Instant,
        mut keep: impl FnMut(RecordBatch),
    ) -> Result<usize, SqlError> {
        // If this call does not finish, the query is dropped, which ends its tasks.
        let mut query = self.rows.take_if(|_| !self.is_endless);
        let rows = query.as_mut().or(self.rows.as_mut()).ok_or_else(|| failed(&self.declaration.name))?;

        let mut count = 0;
        while count < max {
            let next = match self.rest.take() {
                Some(rest) => Some(Ok(rest)),
                None if !self.is_endless => rows.next().await,
                None if count > 0 => rows.next().now_or_never().flatten(),
                None => tokio::time::timeout_at(deadline, rows.next()).await.ok().flatten(),
            };
            let Some(batch) = next.transpose().map_err(to_sql_error)? else { break };

            let wanted = (max - count).min(batch.num_rows());
            if wanted < batch.num_rows() {
                self.rest = Some(batch.slice(wanted, batch.num_rows() - wanted));
            }
            count += wanted;
            keep(batch.slice(0, wanted));
        }

        self.rows = self.rows.take().or(query);
        Ok(count)
    }
}

impl std::fmt::Debug for Cursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cursor").field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl Cursors {
    pub fn get(&self, name: &str) -> Result<&Cursor, SqlError> {
        self.find(name).ok_or_else(|| unknown(name))
    }

    pub fn find(&self, name: &str) -> Option<&Cursor> {
        self.open.get(name)
    }

    /// The rows of `pg_cursors`.
    pub fn declarations(&self) -> Vec<Arc<Declaration>> {
        self.open.values().map(|cursor| Arc::clone(&cursor.declaration)).collect()
    }

    /// Fails if the cursor cannot be declared. Call it before `statement` runs.
    pub fn check_new(
        &self,
        name: &str,
        hold: bool,
        statement: &Statement,
        transaction: TransactionState,
    ) -> Result<(), SqlError> {
        let is_endless = matches!(&*statement.kind, Kind::Subscribe(_));
        if !hold && !is_endless && transaction != TransactionState::Open {
            return Err(SqlError::new(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                "DECLARE CURSOR can only be used in transaction blocks",
            )
            .with_hint("BEGIN first, or DECLARE … CURSOR WITH HOLD"));
        }
        if self.open.contains_key(name) {
            return Err(SqlError::new(sqlstate::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        if self.open.len() >= CURSORS_MAX {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("the limit of {CURSORS_MAX} cursors has been reached"),
            )
            .with_hint("CLOSE unused cursors"));
        }
        Ok(())
    }

    /// Opens a cursor over the rows of `answer`. `text` is the DECLARE statement.
    pub fn declare(
        &mut self,
        text: &str,
        name: &str,
        hold: bool,
        answer: Answer,
        transaction: TransactionState,
    ) -> Result<Answer, SqlError> {
        let is_endless = matches!(answer, Answer::Changes { .. });
        let (Answer::Rows { schema, rows, .. } | Answer::Changes { schema, rows }) = answer else {
            return Err(SqlError::syntax("a cursor requires a SELECT or a SUBSCRIBE"));
        };
        let created_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64);
        // A subscription may be declared outside a transaction.
        let hold = hold || transaction != TransactionState::Open;
        let declaration = Declaration { name: name.to_owned(), text: text.to_owned(), hold, created_ms };
        let cursor = Cursor { schema, rows: Some(rows), rest: None, declaration: Arc::new(declaration), is_endless };
        self.open.insert(name.to_owned(), cursor);
        Ok(done("DECLARE CURSOR"))
    }

    /// Runs FETCH or MOVE. For a subscription, it waits at most `wait` for rows.
    pub async fn fetch(
        &mut self,
        name: &str,
        count: Count,
        moves_only: bool,
        wait: Duration,
    ) -> Result<Answer, SqlError> {
        let deadline = Instant::now() + wait;
        self.fetches.send_replace(());
        let cursor = self.open.get_mut(name).ok_or_else(|| unknown(name))?;
        let schema = cursor.schema();
        if count == Count::All && !cursor.is_endless && !moves_only {
            // Stream the remaining rows and leave the cursor at its end.
            let empty = Box::pin(RecordBatchStreamAdapter::new(cursor.schema(), futures::stream::empty()));
            let rest = futures::stream::iter(cursor.rest.take().map(Ok));
            let rows = rest.chain(std::mem::replace(cursor.rows.as_mut().ok_or_else(|| failed(name))?, empty));
            let rows = Box::pin(RecordBatchStreamAdapter::new(cursor.schema(), rows));
            return Ok(Answer::Rows { schema, rows, tag: RowsTag::Fetch });
        }
        let max = match count {
            Count::Rows(rows) => rows,
            Count::All if cursor.is_endless => CHANGES_MAX,
            Count::All => usize::MAX,
        };
        if moves_only {
            let moved = cursor.take(max, deadline, drop).await?;
            return Ok(done(&format!("MOVE {moved}")));
        }

        let mut batches = Vec::new();
        cursor.take(max, deadline, |batch| batches.push(batch)).await?;
        let rows = futures::stream::iter(batches.into_iter().map(Ok));
        let rows = Box::pin(RecordBatchStreamAdapter::new(cursor.schema(), rows));
        Ok(Answer::Rows { schema, rows, tag: RowsTag::Fetch })
    }

    /// Runs CLOSE. Without a name, it closes all cursors.
    pub fn close(&mut self, name: Option<&str>) -> Result<Answer, SqlError> {
        let Some(name) = name else {
            self.clear();
            return Ok(done("CLOSE CURSOR ALL"));
        };
        self.open.remove(name).map(|_| done("CLOSE CURSOR")).ok_or_else(|| unknown(name))
    }

    /// Closes the cursors that do not outlive their transaction.
    pub fn end_transaction(&mut self) {
        self.open.retain(|_, cursor| cursor.declaration.hold);
    }

    pub fn clear(&mut self) {
        self.open.clear();
    }
}

fn failed(name: &str) -> SqlError {
    SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("an earlier FETCH from cursor \"{name}\" has failed"),
    )
    .with_hint("CLOSE it and DECLARE it again")
}

fn unknown(name: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}
