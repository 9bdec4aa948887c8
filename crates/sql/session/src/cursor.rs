//! Cursors, which fetch rows incrementally from a query or an unbounded subscription.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use daybook_query::{SqlError, to_sql_error};
use daybook_text::sqlstate;
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;

use crate::execute::done;
use crate::session::Session;
use crate::statement::{Count, CursorStatement, Kind};
use crate::{Answer, RowsTag, Statement, TransactionState};

/// Maximum cursors per session.
const CURSORS_MAX: usize = 1000;

/// Maximum rows that FETCH ALL returns from a subscription cursor.
const CHANGES_MAX: usize = 100_000;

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

/// A row of `pg_cursors`.
#[derive(Debug)]
pub(crate) struct Declaration {
    pub name: String,
    pub text: String,
    pub hold: bool,
    pub created_ms: i64,
}

impl Cursor {
    pub fn declaration(&self) -> Arc<Declaration> {
        Arc::clone(&self.declaration)
    }

    pub fn schema(&self) -> SchemaRef {
        SchemaRef::clone(&self.schema)
    }

    /// Whether it outlives its transaction.
    pub fn is_held(&self) -> bool {
        self.declaration.hold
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

impl Session {
    /// The schema of an open cursor.
    pub fn cursor_schema(&self, name: &str) -> Option<SchemaRef> {
        self.cursors.get(name).map(Cursor::schema)
    }

    pub(crate) fn cursor(&self, name: &str) -> Result<&Cursor, SqlError> {
        self.cursors.get(name).ok_or_else(|| unknown(name))
    }

    pub(crate) async fn cursor_statement(
        &mut self,
        text: &str,
        statement: &CursorStatement,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        match statement {
            CursorStatement::Declare { name, hold, statement } => {
                self.declare(text, name, *hold, statement, parameters).await
            }
            CursorStatement::Fetch { name, count, moves_only } => self.fetch(name, *count, *moves_only).await,
            CursorStatement::Close(None) => {
                self.cursors.clear();
                Ok(done("CLOSE CURSOR ALL"))
            }
            CursorStatement::Close(Some(name)) => match self.cursors.remove(name) {
                Some(_) => Ok(done("CLOSE CURSOR")),
                None => Err(unknown(name)),
            },
        }
    }

    async fn declare(
        &mut self,
        text: &str,
        name: &str,
        hold: bool,
        statement: &Statement,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        let is_endless = matches!(&*statement.kind, Kind::Subscribe(_));
        if !hold && !is_endless && self.transaction.state != TransactionState::Open {
            return Err(SqlError::new(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                "DECLARE CURSOR can only be used in transaction blocks",
            )
            .with_hint("BEGIN first, or DECLARE … CURSOR WITH HOLD"));
        }
        if self.cursors.contains_key(name) {
            return Err(SqlError::new(sqlstate::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        if self.cursors.len() >= CURSORS_MAX {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("the limit of {CURSORS_MAX} cursors has been reached"),
            )
            .with_hint("CLOSE unused cursors"));
        }
        let answer = Box::pin(self.execute_kind(statement, parameters)).await?;
        let answer = self.running_statement()?.continue_in(answer, None);
        let (Answer::Rows { schema, rows, .. } | Answer::Changes { schema, rows }) = answer else {
            return Err(SqlError::syntax("a cursor requires a SELECT or a SUBSCRIBE"));
        };
        let created_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64);
        // A subscription may be declared outside a transaction.
        let hold = hold || self.transaction.state != TransactionState::Open;
        let declaration = Declaration { name: name.to_owned(), text: text.to_owned(), hold, created_ms };
        let cursor = Cursor { schema, rows: Some(rows), rest: None, declaration: Arc::new(declaration), is_endless };
        self.cursors.insert(name.to_owned(), cursor);
        Ok(done("DECLARE CURSOR"))
    }

    async fn fetch(&mut self, name: &str, count: Count, moves_only: bool) -> Result<Answer, SqlError> {
        let deadline = Instant::now() + self.settings.wait();
        self.fetches.send_replace(());
        let cursor = self.cursors.get_mut(name).ok_or_else(|| unknown(name))?;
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
