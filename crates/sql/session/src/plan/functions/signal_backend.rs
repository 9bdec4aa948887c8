//! `pg_cancel_backend` and `pg_terminate_backend`. Users may end their own work, and administrators that of all users.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{ColumnarValue, Expr, LogicalPlan, ScalarUDF, Volatility, create_udf};
use daybook_auth::Resource;
use daybook_query::{SqlError, to_sql_error, visit_plan_expressions};
use daybook_text::sqlstate;

use super::external;
use crate::context::backend::Backend;
use crate::context::define_error::permission_denied;
use crate::plan::names::SessionNames;

const CANCEL: &str = "pg_cancel_backend";
const TERMINATE: &str = "pg_terminate_backend";

pub(super) fn functions(names: &Arc<SessionNames>) -> [Arc<ScalarUDF>; 2] {
    [function(names, CANCEL, Backend::cancel), function(names, TERMINATE, Backend::terminate)]
}

/// In a condition, or with LIMIT or FILTER, DataFusion calls a function for more rows than PostgreSQL. That would end
/// other sessions.
pub(crate) fn refuse_misplaced_calls(plan: &LogicalPlan) -> Result<(), SqlError> {
    let refuse_in = |plan: &LogicalPlan, is_misplaced: fn(&LogicalPlan) -> bool| {
        visit_plan_expressions(plan, &mut |node, expr| match expr {
            Expr::ScalarFunction(call) if matches!(call.name(), CANCEL | TERMINATE) && is_misplaced(node) => {
                let error = SqlError::unsupported(format!(
                    "{} can be called only in a select list without LIMIT or FILTER",
                    call.name()
                ));
                Err(external(error.with_hint("choose the sessions in WHERE, or in a subquery in FROM")))
            }
            _ => Ok(TreeNodeRecursion::Continue),
        })
    };

    refuse_in(plan, |node| !matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_)))
        .map_err(to_sql_error)?;
    let limits = plan.apply_with_subqueries(|node| match node {
        LogicalPlan::Limit(_) => refuse_in(node, |_| true).map(|_| TreeNodeRecursion::Jump),
        LogicalPlan::Aggregate(aggregate) if aggregate.aggr_expr.iter().any(has_filter) => {
            refuse_in(node, |_| true).map(|_| TreeNodeRecursion::Jump)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    });
    limits.map(drop).map_err(to_sql_error)
}

fn has_filter(aggregate: &Expr) -> bool {
    match aggregate {
        Expr::Alias(alias) => has_filter(&alias.expr),
        _ => matches!(aggregate, Expr::AggregateFunction(call) if call.params.filter.is_some()),
    }
}

fn function(names: &Arc<SessionNames>, name: &'static str, signal: fn(&Backend)) -> Arc<ScalarUDF> {
    let names = Arc::clone(names);
    let invoke = move |arguments: &[ColumnarValue]| {
        let call = |pid| Ok(target(&names, name, pid).map_err(external)?.as_deref().map(signal).is_some());
        let pids = arguments[0].to_array(1)?;
        let found = pids.as_primitive::<Int64Type>().iter().map(|pid| pid.map(call).transpose());
        Ok(ColumnarValue::Array(Arc::new(found.collect::<Result<BooleanArray>>()?)))
    };

    // A volatile function is not called during planning.
    Arc::new(create_udf(name, vec![DataType::Int64], DataType::Boolean, Volatility::Volatile, Arc::new(invoke)))
}

/// Finds the session, and authorizes and audits the call.
fn target(names: &SessionNames, function: &str, pid: i64) -> Result<Option<Arc<Backend>>, SqlError> {
    names.at.permit_effect(function)?;
    let found = i32::try_from(pid).ok().and_then(|pid| names.shared.backends.by_pid.lock().get(&pid).cloned());
    let Some(backend) = found else {
        names.at.notices.push(SqlError::new(sqlstate::WARNING, format!("session {pid} does not exist on this node")));
        return Ok(None);
    };

    let caller = &names.privileges.identity;
    if caller.name() != backend.identity.name() {
        let action = format!("{function} for user {}", backend.identity.name());
        caller.authorize_administrator(&action).map_err(|denied| permission_denied(&denied))?;
        caller.audit_change(&action, Resource::CLUSTER, None);
    }
    Ok(Some(backend))
}
