//! `statement_timeout`: cancels a query that runs too long, with SQLSTATE 57014.
//!
//! The limit applies separately to three phases: planning, preparing the physical plan, which includes waiting for the requested
//! LSN, and producing the rows.

use std::time::Duration;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::DataFusionError;
use daybook_query::SqlError;
use futures::{Stream, StreamExt};
use tokio::time::Instant;

/// Fails if `planning` takes longer than `timeout`. `None` means no limit.
pub(crate) async fn limit_planning<T>(
    planning: impl Future<Output = Result<T, SqlError>>,
    timeout: Option<Duration>,
) -> Result<T, SqlError> {
    match timeout {
        Some(timeout) => tokio::time::timeout(timeout, planning).await.map_err(|_| SqlError::statement_timeout())?,
        None => planning.await,
    }
}

/// Ends `rows` with an error if it is still waiting for a batch `timeout` after this call.
pub(crate) fn limit_rows(
    rows: impl Stream<Item = Result<RecordBatch, DataFusionError>> + Send + 'static,
    timeout: Duration,
) -> impl Stream<Item = Result<RecordBatch, DataFusionError>> + Send {
    let deadline = Instant::now() + timeout;
    futures::stream::unfold(Some(Box::pin(rows)), move |rows| async move {
        let mut rows = rows?;
        match tokio::time::timeout_at(deadline, rows.next()).await {
            Ok(next) => next.map(|batch| (batch, Some(rows))),
            Err(_) => Some((Err(DataFusionError::External(Box::new(SqlError::statement_timeout()))), None)),
        }
    })
}
