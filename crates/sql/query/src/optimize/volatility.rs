//! Refuses a materialized view whose query calls a function such as `random()` or `current_user`.
//!
//! A view removes a row by computing its values again, and subtracting them from its result. That works only if each
//! function depends on nothing but its arguments, which PostgreSQL calls *immutable*.

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Expr, LogicalPlan, Volatility};
use daybook_text::sqlstate;

use crate::walk::plan::visit_plan_expressions;
use crate::{SqlError, to_sql_error};

/// An error that names the first function of the plan, or of its subqueries, that is volatile or stable.
pub(crate) fn refuse(plan: &LogicalPlan) -> Result<(), SqlError> {
    let mut found = None;
    visit_plan_expressions(plan, &mut |_, expression| {
        found = changing(expression);
        Ok(if found.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })
    .map_err(to_sql_error)?;
    match found {
        Some(name) => Err(SqlError::new(
            sqlstate::INVALID_OBJECT_DEFINITION,
            format!("\"{name}\" is not allowed in a materialized view"),
        )
        .with_detail("its value can change while the view's inputs stay the same")
        .with_hint(if daybook_function::NOW_FUNCTIONS.contains(&&*name) || name == "current_date" {
            "compare it with a column of dates or timestamps in WHERE, HAVING, ON, FILTER or CASE, as in at >= date_trunc('month', now()). \
             On its side of the comparison, use only constant intervals, casts, date_trunc, date_bin and AT TIME ZONE. Or \
             call the function in the query that reads the view"
        } else {
            "use a column of the input (a time, an id), or call the function in the query that reads the view"
        })),
        None => Ok(()),
    }
}

fn changing(expression: &Expr) -> Option<String> {
    let (name, volatility) = match expression {
        Expr::ScalarFunction(call) => (call.func.name(), call.func.signature().volatility),
        Expr::AggregateFunction(call) => (call.func.name(), call.func.signature().volatility),
        Expr::WindowFunction(call) => (call.fun.name(), call.fun.signature().volatility),
        Expr::ScalarVariable(_, names) => return Some(names.join(".")),
        _ => return None,
    };
    (volatility != Volatility::Immutable).then(|| name.to_owned())
}
