//! Copies a constant `tsquery` from a function in `FROM`, or from a subquery, into the calls that use it.
//!
//! In `FROM tickets, websearch_to_tsquery('paper jam') query WHERE words @@ query`, the condition would otherwise belong
//! to a join, and no index could serve it. That join is removed too, because it would return each row in a batch of its own.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, Projection};
use daybook_function::{Type, argument_types};
use daybook_value::CapturedType;

use crate::walk::node_rule::{NodeRule, rewrite_matching};
use crate::walk::origin::{origin, unaliased};
use crate::walk::plan::{on_expr, subquery};

/// Must run before filters are moved towards the scans.
pub(super) const SEARCH_QUERIES: NodeRule = NodeRule("search_queries", |node| {
    let mut uses_column = false;
    node.apply_expressions(|value| {
        uses_column |= value.exists(|part| Ok(query_column(part).is_some()))?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    if !uses_column {
        let LogicalPlan::Join(join) = &node else { return Ok(Transformed::no(node)) };
        return Ok(without_join(join)?.map_or_else(|| Transformed::no(node), Transformed::yes));
    }

    let inputs = Vec::from_iter(node.inputs().into_iter().cloned());
    rewrite_matching(node, &|part| query_column(part).is_some(), &|value| {
        value.transform_up(on_expr(&mut |mut part| {
            let (Some(at), Expr::ScalarFunction(call)) = (query_column(&part), &mut part) else {
                return Ok(Transformed::no(part));
            };
            let Some(constant) = constant_of(&call.args[at], &inputs) else { return Ok(Transformed::no(part)) };
            call.args[at] = constant;
            Ok(Transformed::yes(part))
        }))
    })
});

/// Replaces a cross join with one row of constants, of which one is a `tsquery`, by a projection.
fn without_join(join: &Join) -> Result<Option<LogicalPlan>> {
    let is_query = |side: &LogicalPlan| {
        let mut fields = side.schema().fields().iter();
        is_one_row(side) && fields.any(|field| CapturedType::of_field(field) == Some(CapturedType::Tsquery))
    };
    let (query, rows) = if is_query(&join.right) { (&join.right, &join.left) } else { (&join.left, &join.right) };
    if join.join_type != JoinType::Inner || !join.on.is_empty() || join.filter.is_some() || !is_query(query) {
        return Ok(None);
    }

    let value = |column: Column| {
        if rows.schema().has_column(&column) {
            return Some(Expr::Column(column));
        }
        let constant = constant_of(&Expr::Column(column.clone()), std::slice::from_ref(query))?;
        Some(constant.alias_qualified(column.relation, column.name))
    };
    let Some(values) = join.schema.columns().into_iter().map(value).collect() else { return Ok(None) };
    let projection = Projection::try_new_with_schema(values, Arc::clone(rows), Arc::clone(&join.schema))?;
    Ok(Some(LogicalPlan::Projection(projection)))
}

fn is_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::EmptyRelation(empty) => empty.produce_one_row,
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) => is_one_row(plan.inputs()[0]),
        _ => false,
    }
}

/// The position of an argument that is a column of the type `tsquery`.
fn query_column(value: &Expr) -> Option<usize> {
    let Expr::ScalarFunction(call) = value else { return None };
    let mut arguments = argument_types(call)?.iter().zip(&call.args);
    arguments.position(|(kind, value)| *kind == Type::Captured(CapturedType::Tsquery) && value.try_as_col().is_some())
}

fn constant_of(value: &Expr, inputs: &[LogicalPlan]) -> Option<Expr> {
    let column = value.try_as_col()?;
    let found = inputs.iter().find_map(|input| Some(origin(input, input.schema().maybe_index_of_column(column)?)));
    let (LogicalPlan::Projection(projection), at) = found? else { return None };

    let constant = unaliased(&projection.expr[at]);
    let has_subquery = constant.exists(|part| Ok(subquery(part).is_some())).ok()?;
    let varies = has_subquery || constant.any_column_refs() || constant.contains_outer() || constant.is_volatile();
    (!varies).then(|| constant.clone())
}
