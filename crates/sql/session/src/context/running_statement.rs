//! Runs a statement, its rows and its tasks inside one account, and turns an interruption of that account into an error.

use std::any::Any;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use datafusion::common::DataFusionError;
use datafusion::common::runtime::JoinSetTracer;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_account::{Account, Interruption};
use daybook_query::{SqlError, interrupted};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};

use crate::context::backend::Backend;

/// Dropping it interrupts the tasks that still work for the statement.
#[derive(Debug)]
pub(crate) struct RunningStatement {
    pub account: Account,
    /// For `pg_stat_activity` and the audit topic.
    pub text: Arc<str>,
}

/// Passes the account to the tasks that DataFusion starts.
pub(crate) struct InheritAccount;

impl RunningStatement {
    /// Runs `work` as a part of the statement. Work that succeeds is reported as such even after an interruption,
    /// because it may have changed definitions.
    pub async fn run<T>(&self, mut work: Pin<&mut impl Future<Output = Result<T, SqlError>>>) -> Result<T, SqlError> {
        let result = poll_fn(|context| self.poll(context, |context| work.as_mut().poll(context))).await?;
        result.or_else(|error| self.check().and(Err(error)))
    }

    pub fn check(&self) -> Result<(), SqlError> {
        self.account.interruption().map_or(Ok(()), |reason| Err(interrupted(reason)))
    }

    /// Continues the statement until `rows` end. `backend` shows it whenever they are read.
    pub fn rows(
        self: Arc<Self>,
        rows: SendableRecordBatchStream,
        backend: Option<Arc<Backend>>,
    ) -> SendableRecordBatchStream {
        let schema = rows.schema();
        let mut unfinished = Some((rows, self));
        let rows = stream::poll_fn(move |context| {
            let Some((rows, statement)) = &mut unfinished else { return Poll::Ready(None) };
            if let Some(backend) = &backend {
                backend.set_active(statement);
            }

            let next = std::task::ready!(statement.poll(context, |context| rows.poll_next_unpin(context)));
            let next = statement.check().and(next);
            let next = next.unwrap_or_else(|error| Some(Err(DataFusionError::External(Box::new(error)))));
            if !matches!(next, Some(Ok(_))) {
                unfinished = None;
            }
            Poll::Ready(next)
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, rows))
    }

    /// Runs one step of the statement in its account. Fails if the statement was interrupted.
    pub fn poll<T>(
        &self,
        context: &mut Context<'_>,
        step: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<Result<T, SqlError>> {
        self.check()?;

        let polled = self.account.poll(|| step(context));
        if polled.is_pending() {
            self.account.wake_on_interruption(context.waker());
            self.check()?;
        }
        polled.map(Ok)
    }
}

impl Drop for RunningStatement {
    fn drop(&mut self) {
        self.account.interrupt(Interruption::Ended);
    }
}

type TaskOutput = Box<dyn Any + Send>;

impl JoinSetTracer for InheritAccount {
    fn trace_future(&self, mut task: BoxFuture<'static, TaskOutput>) -> BoxFuture<'static, TaskOutput> {
        let Some(account) = Account::current() else { return task };
        Box::pin(poll_fn(move |context| account.poll(|| task.as_mut().poll(context))))
    }

    fn trace_block(&self, work: Box<dyn FnOnce() -> TaskOutput + Send>) -> Box<dyn FnOnce() -> TaskOutput + Send> {
        Box::new(daybook_account::inherit(work))
    }
}
