//! Refuses syntax that the planner would ignore or misread. Stored views are not checked, so that they continue to run.

use std::ops::ControlFlow;

use datafusion::execution::session_state::SessionState;
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Function, FunctionArguments, Query, Select, SelectItem};

use super::invalid::is_random_call;
use super::result_names::last;
use super::rows::{columns, repeated_random_value};
use super::synonyms::planned_name;
use crate::SqlError;
use crate::walk_ast::{EachExpr, Pass, walk};

pub(crate) fn refuse_ignored(query: &mut Query, functions: &SessionState) -> Result<(), SqlError> {
    walk(query, &mut Ignored(functions)).break_value().map_or(Ok(()), Err)
}

struct Ignored<'a>(&'a SessionState);

impl Pass for Ignored<'_> {
    /// PostgreSQL joins two strings on adjacent lines. The parser takes the second for an alias.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { alias, .. } = item
                && alias.quote_style == Some('\'')
            {
                let error = SqlError::syntax(format!("syntax error at or near \"{alias}\""));
                return ControlFlow::Break(error.with_hint("join strings with ||, and put a name in double quotes"));
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::Function(call) = expr
            && let Some(clause) = aggregate_clause(call)
            && let Some(name) = last(&call.name)
            && !self.0.aggregate_functions().contains_key(planned_name(&name))
            && !self.0.window_functions().contains_key(&name)
        {
            let message = format!("{clause} specified, but {name} is not a known aggregate or window function");
            let hint = format!("check the name, or move {clause} to the call of the aggregate");
            // `mod` is rewritten as an operator.
            let exists = name == "mod" || self.0.scalar_functions().contains_key(planned_name(&name));
            return ControlFlow::Break(SqlError::new(if exists { "42809" } else { "42883" }, message).with_hint(hint));
        }
        check_quantified(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

/// Checks `ANY`, `ALL` and `IN (SELECT …)`, most forms of which compute their operands several times.
fn check_quantified(expr: &mut Expr) -> Result<(), SqlError> {
    let is_search = matches!(expr, Expr::AnyOp { compare_op: BinaryOperator::Eq, .. });
    let repeated = match expr {
        Expr::InSubquery { expr: value, .. } => vec![value],
        Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } => match **right {
            Expr::Subquery(_) => vec![left],
            // In an array of rows, PostgreSQL treats NULL as an ordinary value.
            _ if columns(left).is_some() => {
                return Err(SqlError::unsupported("ANY and ALL do not accept an array of rows").with_hint("use IN"));
            }
            _ if is_search => vec![],
            _ => vec![left, right],
        },
        _ => vec![],
    };
    let mut is_random = false;
    for value in repeated {
        let _ = walk(&mut **value, &mut EachExpr(&mut |part| is_random |= is_random_call(part)));
    }
    if is_random { Err(repeated_random_value()) } else { Ok(()) }
}

fn aggregate_clause(call: &Function) -> Option<&'static str> {
    match &call.args {
        _ if call.over.is_some() => Some("OVER"),
        _ if call.filter.is_some() => Some("FILTER"),
        _ if !call.within_group.is_empty() => Some("WITHIN GROUP"),
        FunctionArguments::List(list) if list.duplicate_treatment.is_some() => Some("DISTINCT or ALL"),
        FunctionArguments::List(list) if !list.clauses.is_empty() => Some("ORDER BY"),
        _ => None,
    }
}
