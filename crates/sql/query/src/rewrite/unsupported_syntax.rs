//! Refuses syntax that the parser accepts, but that DataFusion's planner would ignore or misread, so that the query
//! would silently give another result. Only a client's query is checked. A stored view is not, so that a new refusal
//! cannot stop a view that already runs.

use std::ops::ControlFlow;

use datafusion::execution::session_state::SessionState;
use datafusion::sql::sqlparser::ast::{Expr, Function, FunctionArguments, Query, Select, SelectItem};
use daybook_text::sqlstate;

use super::quantified::elements;
use super::result_names::last;
use super::rows::columns;
use super::synonyms::planned_name;
use crate::walk::ast::{Pass, walk};
use crate::{Names, SqlError, user_functions};

pub(crate) fn refuse_ignored(query: &mut Query, functions: &SessionState, names: &dyn Names) -> Result<(), SqlError> {
    walk(query, &mut Ignored(functions, names)).break_value().map_or(Ok(()), Err)
}

struct Ignored<'a>(&'a SessionState, &'a dyn Names);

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
            && matches!(user_functions::definition_of(call, self.1), Ok(None))
        {
            let message = format!("{clause} specified, but {name} is not a known aggregate or window function");
            let hint = format!("check the name, or move {clause} to the call of the aggregate");
            // `mod` is rewritten as an operator.
            let exists = name == "mod" || self.0.scalar_functions().contains_key(planned_name(&name));
            return ControlFlow::Break(
                SqlError::new(if exists { sqlstate::WRONG_OBJECT_TYPE } else { sqlstate::UNDEFINED_FUNCTION }, message)
                    .with_hint(hint),
            );
        }
        // These would be compared column by column, but in an array of rows, NULL is an ordinary value.
        if let Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } = expr
            && columns(left).is_some()
            && matches!(elements(right), Ok(Some(_)))
        {
            let error = SqlError::unsupported("ANY and ALL do not accept an ARRAY[...] of rows");
            return ControlFlow::Break(error.with_hint("use IN"));
        }
        ControlFlow::Continue(())
    }
}

pub(crate) fn aggregate_clause(call: &Function) -> Option<&'static str> {
    match &call.args {
        _ if call.over.is_some() => Some("OVER"),
        _ if call.filter.is_some() => Some("FILTER"),
        _ if !call.within_group.is_empty() => Some("WITHIN GROUP"),
        FunctionArguments::List(list) if list.duplicate_treatment.is_some() => Some("DISTINCT or ALL"),
        FunctionArguments::List(list) if !list.clauses.is_empty() => Some("ORDER BY"),
        _ => None,
    }
}
