//! `pg_advisory_lock` and the related functions, and `pg_sleep`, which also waits.
//!
//! A scalar function cannot wait without blocking a thread, and the optimizer can remove or repeat it. So a call only
//! records its arguments and returns a placeholder. When the query has ended, the session makes the calls in their order,
//! and puts their results into the row. For this, the query must have one row, and each call must be a whole column.

use std::time::Duration;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{ColumnarValue, Expr, LogicalPlan, ScalarFunctionArgs};
use datafusion::scalar::ScalarValue;
use daybook_command::AdvisoryLock;
use daybook_query::{SqlError, to_sql_error, visit_plan_expressions};
use daybook_text::sqlstate;

use super::{external, is_text};
use crate::context::advisory_locks::{LockAction, LockCall, LockScope};
use crate::plan::names::SessionNames;

/// The name of each function, and what it does. One whose name ends with `_shared` concerns a shared lock.
pub(super) const FUNCTIONS: [(&str, LockAction); 12] = [
    ("pg_advisory_lock", LockAction::Wait(LockScope::Session)),
    ("pg_advisory_lock_shared", LockAction::Wait(LockScope::Session)),
    ("pg_advisory_xact_lock", LockAction::Wait(LockScope::Transaction)),
    ("pg_advisory_xact_lock_shared", LockAction::Wait(LockScope::Transaction)),
    ("pg_try_advisory_lock", LockAction::Try(LockScope::Session)),
    ("pg_try_advisory_lock_shared", LockAction::Try(LockScope::Session)),
    ("pg_try_advisory_xact_lock", LockAction::Try(LockScope::Transaction)),
    ("pg_try_advisory_xact_lock_shared", LockAction::Try(LockScope::Transaction)),
    ("pg_advisory_unlock", LockAction::Unlock),
    ("pg_advisory_unlock_shared", LockAction::Unlock),
    ("pg_advisory_unlock_all", LockAction::UnlockAll),
    ("pg_sleep", LockAction::Sleep(Duration::ZERO)),
];

/// The possible numbers of arguments, and the type of the result. An empty text stands for PostgreSQL's `void`.
pub(super) fn signature(action: LockAction) -> (&'static [usize], DataType) {
    match action {
        LockAction::Wait(_) => (&[1, 2], DataType::Utf8),
        LockAction::Try(_) | LockAction::Unlock => (&[1, 2], DataType::Boolean),
        LockAction::UnlockAll => (&[0], DataType::Utf8),
        LockAction::Sleep(_) => (&[1], DataType::Utf8),
    }
}

/// Returns the columns of the result that are calls. Fails if the plan has a call in another place.
pub(crate) fn lock_columns(plan: &LogicalPlan) -> Result<Vec<usize>, SqlError> {
    let mut calls = 0;
    let visited = visit_plan_expressions(plan, &mut |_, expr| {
        calls += usize::from(is_call(expr));
        Ok(TreeNodeRecursion::Continue)
    });
    visited.map_err(to_sql_error)?;

    let columns = Vec::from_iter((0..plan.schema().fields().len()).filter(|column| is_call_at(plan, *column)));
    if columns.len() == calls { Ok(columns) } else { Err(misplaced_lock_call()) }
}

pub(crate) fn misplaced_lock_call() -> SqlError {
    SqlError::unsupported(
        "pg_sleep or a function for advisory locks must be a whole column of a SELECT statement without FROM",
    )
    .with_detail("in a view, an expression, a subquery or another statement, a call could be skipped or repeated")
    .with_hint("send a statement such as SELECT pg_try_advisory_lock(42)")
}

/// Records a call, and returns a placeholder for its result.
pub(super) fn call(
    names: &SessionNames,
    function: &'static str,
    action: LockAction,
    args: &ScalarFunctionArgs,
) -> Result<ColumnarValue> {
    let (action, keys) = match action {
        LockAction::Sleep(_) => (LockAction::Sleep(duration(&args.args[0])?), None),
        _ => (action, args.args.iter().map(|argument| key(function, argument)).collect::<Result<Option<Vec<_>>>>()?),
    };
    let is_shared = function.ends_with("_shared");
    let lock = match keys.as_deref() {
        Some([key]) => Some(AdvisoryLock { key: *key, is_pair: false, is_shared }),
        Some([high, low]) => Some(AdvisoryLock { key: pair(function, *high, *low)?, is_pair: true, is_shared }),
        _ => None,
    };

    let mut calls = names.at.lock_calls.lock();
    calls.as_mut().ok_or_else(|| external(misplaced_lock_call()))?.push(LockCall { function, action, lock });
    Ok(ColumnarValue::Scalar(ScalarValue::try_from(&signature(action).1)?))
}

/// As in PostgreSQL, NULL and a negative number of seconds do not wait.
fn duration(seconds: &ColumnarValue) -> Result<Duration> {
    Ok(match ScalarValue::try_from_array(&seconds.to_array(1)?, 0)?.cast_to(&DataType::Float64)? {
        ScalarValue::Float64(Some(seconds)) if seconds > 0.0 => {
            Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
        }
        _ => Duration::ZERO,
    })
}

fn key(function: &str, argument: &ColumnarValue) -> Result<Option<i64>> {
    let value = ScalarValue::try_from_array(&argument.to_array(1)?, 0)?;
    if !value.data_type().is_integer() && !is_text(&value.data_type()) {
        return Err(wrong_keys(function));
    }
    match value.cast_to(&DataType::Int64)? {
        ScalarValue::Int64(key) => Ok(key),
        _ => Err(wrong_keys(function)),
    }
}

fn pair(function: &str, high: i64, low: i64) -> Result<i64> {
    match (i32::try_from(high), i32::try_from(low)) {
        (Ok(high), Ok(low)) => Ok((i64::from(high) << 32) | i64::from(low.cast_unsigned())),
        _ => Err(wrong_keys(function)),
    }
}

fn wrong_keys(function: &str) -> DataFusionError {
    external(SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("{function} takes one bigint or two integers")))
}

/// Whether this column is the result of a call in a select list without FROM. The planner can put projections above that
/// list, which rename its columns.
fn is_call_at(plan: &LogicalPlan, column: usize) -> bool {
    let LogicalPlan::Projection(list) = plan else { return false };
    let Some(mut expr) = list.expr.get(column) else { return false };
    while let Expr::Alias(alias) = expr {
        expr = &alias.expr;
    }

    match (expr, &*list.input) {
        (Expr::Column(name), input) => {
            input.schema().maybe_index_of_column(name) == Some(column) && is_call_at(input, column)
        }
        (_, LogicalPlan::EmptyRelation(input)) => input.produce_one_row && is_call(expr),
        _ => false,
    }
}

fn is_call(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if FUNCTIONS.iter().any(|(name, _)| *name == call.name()))
}
