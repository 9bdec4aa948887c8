//! `set_config`. A call only records its change, and the session applies the changes when the query has ended.
//!
//! A call must never return without having its effect. The optimizer removes calls whose values are not needed, so a call
//! is accepted only in the outermost select list.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, ScalarFunctionArgs};
use daybook_query::{SqlError, to_sql_error, visit_plan_expressions};
use daybook_text::sqlstate;

use super::external;
use crate::context::read_at::SettingChange;
use crate::plan::names::SessionNames;

pub(crate) const SET_CONFIG: &str = "set_config";

/// Returns whether the plan calls `set_config`. Fails if a call could be skipped, or its change could be missed.
pub(crate) fn check_calls(plan: &LogicalPlan) -> Result<bool, SqlError> {
    let list = select_list(plan);
    let mut has_calls = false;
    let visited = visit_plan_expressions(plan, &mut |node, expr| {
        if is_call_of(expr, SET_CONFIG) {
            has_calls = true;
            if !matches!((node, list), (LogicalPlan::Projection(own), Some(list)) if std::ptr::eq(own, list)) {
                return Err(external(misplaced_call()));
            }
        }
        Ok(TreeNodeRecursion::Continue)
    });
    visited.map_err(to_sql_error)?;

    // The values of `current_setting` are taken before the query runs.
    let columns = list.into_iter().flat_map(|list| &list.expr);
    let mut later = columns.skip_while(|column| !calls(column, SET_CONFIG)).skip(1);
    if later.any(|column| calls(column, "current_setting")) {
        return Err(SqlError::unsupported("current_setting cannot follow set_config in one statement")
            .with_hint("read the setting in the next statement"));
    }
    Ok(has_calls)
}

pub(crate) fn misplaced_call() -> SqlError {
    SqlError::unsupported("set_config can be called only in the outermost select list of a SELECT statement")
        .with_detail("in a view, a subquery or another statement, or with ORDER BY or LIMIT, it could have no effect")
        .with_hint("send SELECT set_config(…) as a statement of its own")
}

/// Records the changes, and returns the new values.
pub(super) fn call(names: &SessionNames, args: &ScalarFunctionArgs) -> Result<ArrayRef> {
    let argument = |at: usize, kind: DataType| -> Result<ArrayRef> {
        Ok(cast(&args.args[at].to_array(args.number_rows)?, &kind)?)
    };
    let settings = argument(0, DataType::Utf8)?;
    let values = argument(1, DataType::Utf8)?;
    let flags = argument(2, DataType::Boolean)?;
    if flags.null_count() > args.args[2].to_array(args.number_rows)?.logical_null_count() {
        return Err(external(SqlError::invalid_parameter("the third argument of set_config must be true or false")));
    }

    let mut changes = names.at.setting_changes.lock();
    let changes = changes.as_mut().ok_or_else(|| external(misplaced_call()))?;
    let mut results = Vec::new();
    for ((name, value), is_local) in
        settings.as_string::<i32>().iter().zip(values.as_string::<i32>()).zip(flags.as_boolean())
    {
        let no_name = || SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "set_config requires the name of a setting");
        let name = name.ok_or_else(no_name).map_err(external)?;
        results.push(names.settings.value_after(name, value).map_err(external)?);

        let value = value.map(str::to_owned);
        changes.push(SettingChange { name: name.to_owned(), value, is_local: is_local == Some(true) });
    }
    Ok(Arc::new(StringArray::from(results)))
}

/// The planner can put projections above the select list, which rename or convert each of its columns.
fn select_list(plan: &LogicalPlan) -> Option<&Projection> {
    let LogicalPlan::Projection(outer) = plan else { return None };
    let keeps_columns = outer.expr.len() == outer.input.schema().fields().len()
        && outer.expr.iter().all(|column| column.any_column_refs() && !calls(column, SET_CONFIG));
    select_list(&outer.input).filter(|_| keeps_columns).or(Some(outer))
}

fn calls(expr: &Expr, function: &str) -> bool {
    expr.exists(|part| Ok(is_call_of(part, function))).unwrap_or_default()
}

fn is_call_of(expr: &Expr, function: &str) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.name() == function)
}
