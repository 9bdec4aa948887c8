//! `IN (SELECT …)` in conditions that distinguish NULL from false.
//!
//! DataFusion's joins for IN yield only true or false, except for an uncorrelated NOT IN that is a whole condition. Its
//! `= ANY` is slower but yields NULL as well, so that is used for the other cases.
//!
//! ```sql
//! SELECT a FROM (VALUES (1), (3)) v(a) WHERE a NOT IN (SELECT b FROM (VALUES (1), (NULL)) w(b)) OR a = 1
//! -- 1
//! ```

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ExprSchema, JoinType, Result};
use datafusion::logical_expr::expr::{InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, Join, LogicalPlan, LogicalPlanBuilder, Operator, Subquery,
};
use daybook_function::optional;

use crate::correlated_subqueries::is_correlated;
use crate::walk::node_rule::{NodeRule, rewrite_matching};
use crate::walk::plan::{columns, on_expr, transform_expr, transform_plan};

pub(crate) fn respect_nulls(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = transform_plan(plan, &mut |mut node| {
        let is_changed = match &mut node {
            LogicalPlan::Filter(filter) => condition(&mut filter.predicate, filter.input.schema(), true)?,
            LogicalPlan::Join(Join { filter: Some(filter), schema, .. }) => condition(filter, schema, true)?,
            _ => false,
        };
        // The optimizer converts subqueries to joins only in filters.
        if is_changed
            && let LogicalPlan::Join(join) = &mut node
            && join.join_type == JoinType::Inner
            && let Some(filter) = join.filter.take()
        {
            node = LogicalPlanBuilder::from(node).filter(filter)?.build()?;
        }
        Ok(Transformed::new_transformed(node, is_changed))
    })?;
    Ok(rewritten.data)
}

/// Rewrites an expression for which NULL has the same effect as false. `is_whole` is set if only ANDs enclose it. Returns
/// whether something changed.
fn condition(expr: &mut Expr, schema: &DFSchema, is_whole: bool) -> Result<bool> {
    let is_anti_join =
        |test: &InSubquery| is_whole && !is_correlated(&test.subquery.subquery) && test.expr.any_column_refs();
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
            let is_whole = is_whole && *op == Operator::And;
            return Ok(condition(left, schema, is_whole)? | condition(right, schema, is_whole)?);
        }
        Expr::InSubquery(test) if !test.negated || is_anti_join(test) => return Ok(false),
        Expr::Not(inner) => {
            if let Expr::InSubquery(test) = inner.as_ref()
                && is_anti_join(test)
            {
                return Ok(false);
            }
        }
        _ => {}
    }
    let rewritten = transform_expr(std::mem::take(expr), &mut |part| match part {
        Expr::InSubquery(test) if is_nullable(&test, schema) || is_correlated(&test.subquery.subquery) => {
            as_any(test).map(Transformed::yes)
        }
        _ => Ok(Transformed::no(part)),
    })?;
    *expr = rewritten.data;
    Ok(rewritten.transformed)
}

fn is_nullable(test: &InSubquery, schema: &DFSchema) -> bool {
    test.expr.nullable(schema).unwrap_or(true)
        || test.subquery.subquery.schema().fields().iter().any(|field| field.is_nullable())
}

fn as_any(InSubquery { expr, subquery, negated }: InSubquery) -> Result<Expr> {
    // Both sides may read the same table.
    let subquery = with_item(subquery, |item| item)?;
    let any = Expr::SetComparison(SetComparison::new(expr, subquery, Operator::Eq, SetQuantifier::Any));
    Ok(if negated { Expr::Not(Box::new(any)) } else { any })
}

/// Gives the column of `own` another value, and a name that no table has.
fn with_item(own: Subquery, value: fn(Expr) -> Expr) -> Result<Subquery> {
    let item = columns(&own.subquery).into_iter().map(|item| value(item).alias("daybook_item"));
    Ok(Subquery { subquery: Arc::new(LogicalPlanBuilder::from(own.subquery).project(item)?.build()?), ..own })
}

/// DataFusion's join for NOT IN looks for NULLs only if it reads a nullable column. If the operand is nullable without reading one, as
/// `nullif(id, 1)` is, this makes the column of the subquery nullable. It does so even if the schema of the subquery already says that,
/// because the schema is not updated when constants are folded. Must run directly before the join is built.
pub(crate) const NULLABLE_OPERANDS: NodeRule = NodeRule("nullable_operands", |node| {
    let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
    let schema = Arc::clone(filter.input.schema());
    let is_overlooked = |test: &InSubquery| {
        let mut read = test.expr.column_refs().into_iter().filter_map(|column| schema.field_from_column(column).ok());
        test.negated && read.all(|field| !field.is_nullable()) && test.expr.nullable(&schema).unwrap_or(true)
    };
    rewrite_matching(node, &|part| matches!(part, Expr::InSubquery(test) if is_overlooked(test)), &|value| {
        value.transform_down(on_expr(&mut |part| match part {
            Expr::InSubquery(mut test) if is_overlooked(&test) => {
                test.subquery = with_item(test.subquery, |item| optional().call(vec![item]))?;
                Ok(Transformed::yes(Expr::InSubquery(test)))
            }
            part => Ok(Transformed::no(part)),
        }))
    })
});

/// That join also looks for NULLs only in its key. It has none if the operand was simplified to a constant, so this lets its
/// condition match NULLs. Must run directly after the keys are extracted.
pub(crate) const NOT_IN_WITHOUT_KEY: NodeRule = NodeRule("not_in_without_key", |node| match node {
    LogicalPlan::Join(join) if join.null_aware && join.on.is_empty() => {
        let filter = join.filter.map(Expr::is_not_false);
        Ok(Transformed::yes(LogicalPlan::Join(Join { filter, null_aware: false, ..join })))
    }
    node => Ok(Transformed::no(node)),
});
