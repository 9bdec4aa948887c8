//! Runs all work of one statement inside its *account*, which counts its memory and can interrupt it
//! (`daybook_account`).
//!
//! A statement does not end when its handler returns: its rows are produced later, and DataFusion starts tasks for it.
//! [`RunningStatement`] keeps all of these in the same account. If a cancel request, a timeout or a limit interrupts
//! the account, it returns the matching SQL error.

use std::any::Any;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use datafusion::arrow::array::RecordBatch;
use datafusion::common::DataFusionError;
use datafusion::common::runtime::JoinSetTracer;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_account::{Account, Interruption};
use daybook_query::{SqlError, interrupted};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use parking_lot::Mutex;

use crate::context::backend::Backend;
use crate::context::measurement::Measurement;
use crate::context::statement_statistics::Outcome;

/// Dropping it interrupts the tasks that still work for the statement, and adds it to the statistics.
#[derive(Debug)]
pub(crate) struct RunningStatement {
    pub account: Account,
    /// The text of the statement, for `pg_stat_activity` and the audit topic.
    pub text: Arc<str>,
    measurement: Mutex<Option<Measurement>>,
}

/// Passes the account to the tasks that DataFusion starts.
pub(crate) struct InheritAccount;

impl RunningStatement {
    pub fn new(account: Account, text: Arc<str>) -> Self {
        Self { account, text, measurement: Mutex::default() }
    }

    /// Runs `work` as a part of the statement. Work that succeeds is reported as such even after an interruption,
    /// because it may have changed definitions.
    pub async fn run<T>(&self, mut work: Pin<&mut impl Future<Output = Result<T, SqlError>>>) -> Result<T, SqlError> {
        self.update_measurement(Measurement::resume);
        let polled = poll_fn(|context| self.poll(context, |context| work.as_mut().poll(context))).await;
        self.update_measurement(Measurement::pause);

        let result = polled.and_then(|result| result.or_else(|error| self.check().and(Err(error))));
        result.inspect_err(|error| self.measure_error(error))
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

            statement.update_measurement(Measurement::resume);
            let next = std::task::ready!(statement.poll(context, |context| rows.poll_next_unpin(context)));
            let next = statement.check().and(next);
            let next = next.unwrap_or_else(|error| Some(Err(DataFusionError::External(Box::new(error)))));
            statement.measure_batch(next.as_ref());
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

    pub fn start_measuring(&self, measurement: Measurement) {
        *self.measurement.lock() = Some(measurement);
    }

    /// Does nothing if the statement is not measured.
    pub fn update_measurement(&self, update: impl FnOnce(&mut Measurement)) {
        if let Some(measurement) = &mut *self.measurement.lock() {
            update(measurement);
        }
    }

    pub fn measure_error(&self, error: &SqlError) {
        self.update_measurement(|measurement| measurement.outcome = Outcome::Failed(Some(error.sqlstate)));
    }

    fn measure_batch(&self, next: Option<&Result<RecordBatch, DataFusionError>>) {
        self.update_measurement(|measurement| {
            measurement.pause();
            match next {
                Some(Ok(batch)) => measurement.rows += batch.num_rows() as u64,
                Some(Err(error)) => measurement.outcome = Outcome::Failed(sqlstate_of(error)),
                None => {}
            }
        });
    }
}

impl Drop for RunningStatement {
    fn drop(&mut self) {
        self.account.interrupt(Interruption::Ended);
        if let Some(measurement) = self.measurement.get_mut().take() {
            measurement.finish(&self.account);
        }
    }
}

fn sqlstate_of(error: &DataFusionError) -> Option<&'static str> {
    let DataFusionError::External(cause) = error.find_root() else { return None };
    cause.downcast_ref::<SqlError>().map(|error| error.sqlstate)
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
