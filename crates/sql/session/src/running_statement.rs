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
use daybook_account::{Account, Interruption, Owner};
use daybook_text::sqlstate;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};

use crate::backend::{Backend, Quota};
use crate::statement::{CursorStatement, Kind};
use crate::{Answer, Session, SqlError, Statement};

/// Dropping it interrupts the tasks that still work for the statement.
#[derive(Debug)]
pub(crate) struct RunningStatement {
    pub account: Account,
    /// For `pg_stat_activity` and the audit topic.
    pub text: Arc<str>,
}

/// Passes the account to the tasks that DataFusion starts.
pub(crate) struct InheritAccount;

impl Session {
    pub(crate) fn start_statement(&self, statement: &Statement) -> Result<Arc<RunningStatement>, SqlError> {
        let running = self.start_work(match &*statement.kind {
            Kind::Sink(sink) if sink.has_options() => "<a statement about a sink, which can contain a password>".into(),
            Kind::Connection(_) => "<a statement about a connection, which can contain a password>".into(),
            Kind::Role(role) if role.has_password() => "<a statement about a user, which contains a password>".into(),
            Kind::Source(_) => "<a statement about a source, which can contain a password>".into(),
            _ => Arc::clone(&statement.text),
        });

        match &*statement.kind {
            // A user at the limit must be able to connect, and to finish what counts against it.
            Kind::Cursor(CursorStatement::Fetch { .. } | CursorStatement::Close(_)) => {}
            Kind::Transaction(_) | Kind::Setting(_) => {}
            _ => self.count_against(&self.backend.statements).and_then(|()| self.check_held_memory())?,
        }
        Ok(running)
    }

    /// An idle cursor frees no memory when it is interrupted, so its user must not open more and more of them.
    fn check_held_memory(&self) -> Result<(), SqlError> {
        let identity = &self.backend.identity;
        if !daybook_account::holds_too_much(identity.name()) || identity.is_administrator() {
            return Ok(());
        }

        let message = format!("the open statements of user \"{}\" hold too much memory", identity.name());
        Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message)
            .with_hint("close unused cursors, wait until a statement has ended, or raise sql.memory_bytes_max"))
    }

    pub(crate) fn start_work(&self, text: Arc<str>) -> Arc<RunningStatement> {
        let user = self.backend.identity.name().into();
        let account = Account::open(Owner::Statement { pid: self.backend.pid, user, socket: self.socket });
        account.set_timeout(self.settings.statement_timeout());

        let running = Arc::new(RunningStatement { account, text });
        self.backend.set_active(&running);
        running
    }

    pub(crate) fn running_statement(&self) -> Result<Arc<RunningStatement>, SqlError> {
        self.backend.activity.lock().statement.upgrade().ok_or_else(|| SqlError::internal("no statement is running"))
    }

    /// Counts the running statement against only this quota, until all its threads have stopped.
    pub(crate) fn count_against(&self, quota: &Quota) -> Result<(), SqlError> {
        let identity = &self.backend.identity;
        if !identity.is_administrator() {
            self.running_statement()?.account.hold(quota.take(identity.name())?);
        }
        Ok(())
    }
}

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

    /// Continues the statement until the rows of `answer` end. `backend` shows it whenever they are read.
    pub fn continue_in(self: Arc<Self>, answer: Answer, backend: Option<Arc<Backend>>) -> Answer {
        match answer {
            Answer::Rows { schema, rows, tag } => Answer::Rows { schema, rows: self.rows(rows, backend), tag },
            Answer::CopyOut { schema, rows, format } => {
                Answer::CopyOut { schema, rows: self.rows(rows, backend), format }
            }
            Answer::Changes { schema, rows } => {
                self.account.set_timeout(None);
                Answer::Changes { schema, rows: self.rows(rows, backend) }
            }
            Answer::CopyIn(_) | Answer::Done { .. } | Answer::Empty => answer,
        }
    }

    fn rows(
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

/// Fails if the work of this thread was interrupted. For loops that do not return to the runtime.
pub(crate) fn check_interruption() -> Result<(), SqlError> {
    daybook_account::current_interruption().map_or(Ok(()), |reason| Err(interrupted(reason)))
}

/// The error that a client receives.
pub fn interrupted(reason: Interruption) -> SqlError {
    let out_of_memory = |detail: &str| {
        SqlError::new(sqlstate::OUT_OF_MEMORY, "the query exceeds its memory limit")
            .with_detail(detail)
            .with_hint("read fewer or smaller rows, or ask an administrator to raise the limit")
    };
    match reason {
        Interruption::Cancelled | Interruption::Ended => {
            SqlError::new(sqlstate::QUERY_CANCELED, "canceling statement due to user request")
        }
        Interruption::Terminated => {
            SqlError::new(sqlstate::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
        }
        Interruption::Timeout => SqlError::statement_timeout(),
        Interruption::StatementMemory => out_of_memory("it needs more memory than sql.memory_bytes_max allows"),
        Interruption::ProcessMemory => out_of_memory("all queries and views are close to sql.process_memory_bytes_max"),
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
