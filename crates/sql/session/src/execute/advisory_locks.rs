//! Takes and releases advisory locks for a query such as `SELECT pg_advisory_lock(7)`.
//!
//! A function inside a plan cannot wait for a lock, so it only records its call (`plan/functions/advisory_locks.rs`).
//! When the query has ended, this file makes the recorded calls in order, waits if another session has the lock, and
//! puts the results into the row.

use std::time::Duration;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result as DataFusionResult;
use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};
use daybook_command::{AdvisoryLock, Privilege, ResourceType};
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, to_sql_error};
use daybook_text::{is_temporary, sqlstate};
use tokio::time::Instant;

use crate::context::advisory_locks::{LockAction, LockCall, LockScope};
use crate::context::statement_timeout::limit_planning;
use crate::context::transaction_state::TransactionState;
use crate::execute::session_state::SessionState;
use crate::plan::functions::advisory_locks::misplaced_lock_call;

/// A waiting session reads the state of its member this often. That does not write to the log.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the only row of `batches`, with the results of the calls in `columns`. `had_snapshot` says whether the
/// transaction had read anything before this query.
pub(super) async fn make_calls(
    session: &mut SessionState,
    columns: &[usize],
    batches: &[RecordBatch],
    had_snapshot: bool,
) -> Result<RecordBatch, SqlError> {
    let calls = session.at.lock_calls.lock().take().unwrap_or_default();
    let row = batches.iter().find(|batch| batch.num_rows() == 1).filter(|_| calls.len() == columns.len());
    let row = row.ok_or_else(misplaced_lock_call)?;

    // This query has fixed the *snapshot* of the transaction, the position in the log at which all its statements read.
    // But a transaction that begins with a lock must see what the previous holder writes during the wait. So its next
    // query takes a new snapshot, unless AS OF has chosen one.
    if !had_snapshot && !session.transaction.reads_history {
        session.transaction.snapshot = None;
        session.transaction.pins = Default::default();
    }

    let mut results = Vec::new();
    let timeout = session.statement_timeout();
    for call in calls {
        results.push(limit_planning(make_call(session, call), timeout).await?);
    }

    if session.transaction.state == TransactionState::Idle {
        session.locks.end_transaction();
    }
    with_results(row, columns, results).map_err(to_sql_error)
}

fn with_results(row: &RecordBatch, columns: &[usize], results: Vec<ScalarValue>) -> DataFusionResult<RecordBatch> {
    let mut values = row.columns().to_vec();
    for (column, result) in columns.iter().zip(results) {
        values[*column] = result.cast_to(values[*column].data_type())?.to_array()?;
    }
    Ok(RecordBatch::try_new(row.schema(), values)?)
}

async fn make_call(session: &mut SessionState, call: LockCall) -> Result<ScalarValue, SqlError> {
    if !matches!(call.action, LockAction::Sleep(_)) {
        session.at.permit_effect(call.function)?;
    }
    let void = ScalarValue::from("");
    match (call.action, call.lock) {
        (LockAction::Sleep(duration), _) => {
            tokio::time::sleep(duration).await;
            Ok(void)
        }
        (LockAction::UnlockAll, _) => {
            session.locks.release_of_session();
            Ok(void)
        }
        (_, None) => Ok(ScalarValue::Null),
        (LockAction::Unlock, Some(lock)) => Ok(unlock(session, lock).into()),
        (LockAction::Try(scope), Some(lock)) => take(session, lock, scope, Some(Duration::ZERO)).await.map(Into::into),
        (LockAction::Wait(scope), Some(lock)) => {
            let wait_max = session.settings.lock_timeout();
            if take(session, lock, scope, wait_max).await? {
                return Ok(void);
            }
            Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
                .with_hint("pg_locks shows which session holds the advisory lock"))
        }
    }
}

fn unlock(session: &mut SessionState, lock: AdvisoryLock) -> bool {
    let was_held = session.locks.release(lock);
    if !was_held {
        let mode = if lock.is_shared { "ShareLock" } else { "ExclusiveLock" };
        session.at.notices.push(SqlError::new(sqlstate::WARNING, format!("you don't own a lock of type {mode}")));
    }
    was_held
}

/// Returns false if another session still has the lock after `wait_max`.
async fn take(
    session: &mut SessionState,
    lock: AdvisoryLock,
    scope: LockScope,
    wait_max: Option<Duration>,
) -> Result<bool, SqlError> {
    authorize(session)?;
    let started = Instant::now();
    // The holders of locks are in the replicated log, and `is_taken` reads this member's copy. Another member can
    // already have confirmed the release of this lock, so this one first catches up with the leader.
    session.shared.shard.catch_up().await.map_err(|error| {
        SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "this member cannot confirm who holds the advisory lock")
            .with_detail(error.to_string())
            .with_hint("see daybook cluster status, then try again")
    })?;

    while session.locks.is_taken(lock) || !session.locks.try_take(lock, scope).await? {
        if wait_max.is_some_and(|wait_max| started.elapsed() >= wait_max) {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    // The next query must see what the previous holder has written, even if it allows stale reads or omits recent changes.
    if let Some(lsn) = session.locks.granted_at() {
        session.saw(lsn).await;
        session.reads.seen.note_all(lsn);
    }
    Ok(true)
}

/// A lock can stop deployments, and it writes to the log. So it is only for users who can deploy something themselves,
/// and never for an *end user*, who is the customer of an application and has signed in with a JWT.
fn authorize(session: &SessionState) -> Result<(), SqlError> {
    let identity = &session.privileges.identity;
    let definitions = session.shared.definitions();
    let mut schemas = definitions.of_kind(DefinitionKind::Schema).filter(|schema| !is_temporary(&schema.name));
    let has_schema = identity.has_privilege(definitions.public_schema(), Privilege::Create)
        || schemas.any(|schema| identity.has_privilege(schema, Privilege::Create));

    let may_create = has_schema || identity.allows_any(Operation::Create, ResourceType::View);
    let is_end_user = identity.is_end_user() || session.client.backend.identity.is_end_user();
    if !is_end_user && (identity.is_administrator() || may_create) {
        return Ok(());
    }

    let _audited = identity.deny(Operation::Create, Resource::CLUSTER);
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, "permission denied for advisory locks")
        .with_hint("the user needs the privilege CREATE on a schema, and must not be an end user"))
}
