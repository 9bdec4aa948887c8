//! Correlated subqueries, scalar or in FROM, that DataFusion cannot convert to joins.
//!
//! Such a subquery is computed once for every combination of the outer values that it refers to, and its results are joined to the outer
//! rows by them.

mod free_columns;
mod outer;
mod ties;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::logical_plan::FetchType;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, Filter, Join, LogicalPlan, LogicalPlanBuilder, Operator, Projection, Sort,
    Subquery, binary_expr, lit,
};
use datafusion::optimizer::decorrelate_lateral_join::DecorrelateLateralJoin;
use datafusion::optimizer::{OptimizerContext, OptimizerRule};

use free_columns::free_columns;
use outer::{Outer, Rows, conditions, key};

use crate::walk_plan::{transform_expr, transform_plan};

/// A condition with more terms is not split, because each term adds a level to the rebuilt expression.
const SPLIT_TERMS_MAX: usize = 100;

/// Joins the correlated subqueries of `plan` to their outer rows.
pub(crate) fn join_subqueries(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut joined = 0;
    let plan = transform_plan(plan, &mut |node| with_simple_tests(node, &mut joined))?.data;
    let rewritten = transform_plan(plan, &mut |node| match &node {
        LogicalPlan::Filter(filter) if is_product(&filter.input) => {
            let rewritten = without_subqueries(subqueries_last(filter)?, &mut joined, Plain::Leave)?;
            Ok(if rewritten.transformed { rewritten } else { Transformed::no(node) })
        }
        LogicalPlan::Projection(_) | LogicalPlan::Filter(_) | LogicalPlan::Sort(_) => {
            without_subqueries(node, &mut joined, Plain::Leave)
        }
        LogicalPlan::Aggregate(_) => without_subqueries(node, &mut joined, Plain::Join),
        LogicalPlan::Join(join) => {
            let lateral = lateral(join, joined)?;
            joined += usize::from(lateral.is_some());
            Ok(lateral.map_or_else(|| Transformed::no(node), Transformed::yes))
        }
        _ => Ok(Transformed::no(node)),
    })?;
    ties::order_ties(rewritten.data)
}

/// Whether `plan` refers to a column of an enclosing query.
pub(crate) fn is_correlated(plan: &LogicalPlan) -> bool {
    !free_columns(plan, &[]).is_empty()
}

/// Rewrites the subqueries of EXISTS, IN, ANY and ALL so that only a filter on their result refers to the outer row.
fn with_simple_tests(node: LogicalPlan, joined: &mut usize) -> Result<Transformed<LogicalPlan>> {
    let [input] = node.inputs()[..] else { return Ok(Transformed::no(node)) };
    let input = input.clone();
    node.map_expressions(|expr| transform_expr(expr, &mut |mut part| {
let subquery = match &mut part {
Expr::Exists(test) if !matches!(&*test.subquery.subquery, LogicalPlan::Limit(limit) if is_simple(&limit.input)) => &mut test.subquery,
Expr::InSubquery(test) => &mut test.subquery,
Expr::SetComparison(test) => &mut test.subquery,
_ => return Ok(Transformed::no(part)),
};
let (columns, _) = references(&subquery.subquery, &input);
if columns.is_empty() || is_simple(&subquery.subquery) { return Ok(Transformed::no(part)); }
let outer = Outer::new(&input, columns.clone(), *joined, Rows::Distinct)?;
*joined += 1;
let mut rows = LogicalPlanBuilder::from(outer.with(&subquery.subquery)?);
for (own, column) in outer.own().zip(columns) {
let field = Expr::Column(column.clone()).to_field(input.schema())?.1;
rows = rows.filter(binary_expr(own, Operator::IsNotDistinctFrom, Expr::OuterReferenceColumn(field, column)))?;
}
subquery.subquery = rows.project(subquery.subquery.schema().columns().into_iter().map(Expr::Column))?.build()?.into();
Ok(Transformed::yes(part))
}))
}

/// Whether the correlated conditions can be moved to the top. DataFusion also moves them across aggregates, windows and
/// DISTINCT, which changes the result.
fn is_simple(plan: &LogicalPlan) -> bool {
    let passes_rows = match plan {
        LogicalPlan::Projection(own) => !own.expr.iter().any(Expr::contains_outer),
        LogicalPlan::Filter(_) | LogicalPlan::SubqueryAlias(_) => true,
        // DataFusion removes a limit that it finds after a correlated condition, even on the other side of a join.
        LogicalPlan::Join(own)
            if own.right.exists(|node| Ok(matches!(node, LogicalPlan::Limit(_)))).unwrap_or(true) =>
        {
            false
        }
        LogicalPlan::Join(own) => own.join_type == JoinType::Inner && !own.filter.iter().any(Expr::contains_outer),
        _ => false,
    };
    if passes_rows { plan.inputs().into_iter().all(is_simple) } else { plan.all_out_ref_exprs().is_empty() }
}

/// Whether `plan` joins relations without a condition, as in `FROM a, b`.
fn is_product(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Join(join) = plan else { return false };
    join.on.is_empty() && join.filter.is_none() || is_product(&join.left)
}

/// Applies the conditions without subqueries first, so that the outer values come from the joined rows and not from all
/// combinations of rows.
fn subqueries_last(filter: &Filter) -> Result<LogicalPlan> {
    let is_late = |part: &Expr| {
        Ok(matches!(
            part,
            Expr::ScalarSubquery(_)
                | Expr::Exists(_)
                | Expr::InSubquery(_)
                | Expr::SetComparison(_)
                | Expr::OuterReferenceColumn(..)
        ))
    };
    let terms = split_conjunction(&filter.predicate).into_iter().cloned();
    let (late, early): (Vec<_>, Vec<_>) =
        terms.partition(|term| term.is_volatile() || term.exists(is_late).unwrap_or(true));
    if late.is_empty() || early.len() + late.len() > SPLIT_TERMS_MAX {
        return Ok(LogicalPlan::Filter(filter.clone()));
    }
    let input = LogicalPlanBuilder::from((*filter.input).clone());
    [early, late].into_iter().filter_map(conjunction).try_fold(input, LogicalPlanBuilder::filter)?.build()
}

fn without_subqueries(node: LogicalPlan, joined: &mut usize, plain: Plain) -> Result<Transformed<LogicalPlan>> {
    if let LogicalPlan::Sort(sort) = &node
        && let LogicalPlan::Projection(projection) = &*sort.input
    {
        let sorted = sorted_by_subqueries(sort, projection, joined)?;
        return Ok(sorted.map_or_else(|| Transformed::no(node), Transformed::yes));
    }
    let [before] = node.inputs()[..] else { return Ok(Transformed::no(node)) };
    let (columns, mut input) = (before.schema().columns(), before.clone());
    let already = *joined;
    let names = NamePreserver::new(&node);
    let rewritten = node.expressions().into_iter().map(|expr| {
        let name = names.save(&expr);
        let expr = transform_expr(expr, &mut |part| {
            let Expr::ScalarSubquery(subquery) = &part else { return Ok(Transformed::no(part)) };
            match join(&input, subquery, *joined, plain)? {
                Some((with_value, value)) => {
                    input = with_value;
                    *joined += 1;
                    Ok(Transformed::yes(value))
                }
                None => Ok(Transformed::no(part)),
            }
        })?;
        Ok(name.restore(expr.data))
    });
    let rewritten = rewritten.collect::<Result<Vec<_>>>()?;
    if *joined == already {
        return Ok(Transformed::no(node));
    }
    let rebuilt = node.with_new_exprs(rewritten, vec![input])?;
    if !matches!(rebuilt, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_)) {
        // The other nodes pass their input columns through.
        let columns = columns.into_iter().map(Expr::Column);
        return Ok(Transformed::yes(LogicalPlanBuilder::from(rebuilt).project(columns)?.build()?));
    }
    Ok(Transformed::yes(rebuilt))
}

/// `ORDER BY` may refer to the projection's input as well as its output, so its subqueries are joined below the
/// projection.
fn sorted_by_subqueries(sort: &Sort, projection: &Projection, joined: &mut usize) -> Result<Option<LogicalPlan>> {
    let (mut input, mut columns) = ((*projection.input).clone(), projection.expr.clone());
    let orders = sort.expr.iter().map(|order| {
        let expr = transform_expr(order.expr.clone(), &mut |part| {
            let Expr::ScalarSubquery(subquery) = &part else { return Ok(Transformed::no(part)) };
            let Some((with_value, value)) = join(&input, subquery, *joined, Plain::Join)? else {
                return Ok(Transformed::no(part));
            };
            input = with_value;
            let name = format!("daybook_order{joined}");
            columns.push(value.alias(&name));
            *joined += 1;
            Ok(Transformed::yes(Expr::Column(Column::from_name(name))))
        })?;
        Ok(order.with_expr(expr.data))
    });
    let orders = orders.collect::<Result<Vec<_>>>()?;
    if columns.len() == projection.expr.len() {
        return Ok(None);
    }
    let sorted = LogicalPlanBuilder::from(input).project(columns)?.sort_with_limit(orders, sort.fetch)?;
    Ok(Some(sorted.project(projection.schema.columns().into_iter().map(Expr::Column))?.build()?))
}

/// How to treat a subquery that DataFusion can convert to a join itself, in projections and conditions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plain {
    Leave,
    Join,
}

/// Returns `input` with the subquery's value added to each row, and an expression for that value.
fn join(input: &LogicalPlan, subquery: &Subquery, number: usize, plain: Plain) -> Result<Option<(LogicalPlan, Expr)>> {
    let plan = &*subquery.subquery;
    let (columns, further) = references(plan, input);
    let is_plain = plain == Plain::Leave && further == 0 && is_plain(plan);
    if columns.len() + further == 0 || is_plain || !has_one_row(plan) {
        return Ok(None);
    }
    let side = format!("daybook_value{number}");
    let value = plan.schema().columns().into_iter().map(|value| Expr::Column(value).alias("value"));
    let results = if columns.is_empty() {
        // The references belong to a query further out and are handled there.
        LogicalPlanBuilder::from(plan.clone()).project(value)?
    } else {
        let outer = Outer::new(input, columns.clone(), number, Rows::Distinct)?;
        let keys = outer.own().enumerate().map(|(at, own)| own.alias(key(number, at)));
        LogicalPlanBuilder::from(outer.with(plan)?).project(keys.chain(value))?
    };
    let results = results.alias(side.as_str())?.build()?;
    let of_side = |name: &str| Expr::Column(Column::new(Some(side.as_str()), name));
    let mut on: Vec<_> = same(&columns, &side, number).collect();
    if on.is_empty() {
        on.push(lit(true));
    }
    let joined = LogicalPlanBuilder::from(input.clone()).join_on(results, JoinType::Left, on)?;
    Ok(Some((joined.build()?, of_side("value"))))
}

/// A join with a subquery or a function in FROM that refers to the rows on the left.
fn lateral(join: &Join, number: usize) -> Result<Option<LogicalPlan>> {
    let subquery = match &*join.right {
        LogicalPlan::SubqueryAlias(alias) => &alias.input,
        right => right,
    };
    let LogicalPlan::Subquery(subquery) = subquery else { return Ok(None) };
    let (columns, _) = references(&subquery.subquery, &join.left);
    if columns.is_empty() || !matches!(join.join_type, JoinType::Inner | JoinType::Left) {
        return Ok(None);
    }
    let of_join = join.schema.columns().into_iter().map(Expr::Column);
    if is_simple(&subquery.subquery) && is_for_datafusion(join) {
        // Its rule adds columns without updating the joins above, which then prune the wrong ones.
        return LogicalPlanBuilder::from(LogicalPlan::Join(join.clone())).project(of_join)?.build().map(Some);
    }
    if join.join_type == JoinType::Inner && is_row_by_row(&subquery.subquery) {
        let outer = Outer::new(&join.left, join.left.schema().columns(), number, Rows::Each)?;
        let rows = outer.renamed(outer.with(&subquery.subquery)?, join.right.schema())?;
        let left = outer.own().zip(join.left.schema().columns());
        let left = left.map(|(own, column)| own.alias_qualified(column.relation, column.name));
        let right = join.right.schema().columns().into_iter().map(Expr::Column);
        let rows = LogicalPlanBuilder::from(rows).project(left.chain(right))?;
        let condition = conditions(join).into_iter().reduce(Expr::and);
        let rows = condition.map_or(Ok(rows.clone()), |condition| rows.filter(condition))?;
        return Ok(Some(rows.build()?));
    }
    let outer = Outer::new(&join.left, columns.clone(), number, Rows::Distinct)?;
    let results = outer.renamed(outer.with(&subquery.subquery)?, join.right.schema())?;
    let condition =
        same(&columns, &format!("daybook_outer{number}"), number).chain(conditions(join)).collect::<Vec<_>>();
    let joined = LogicalPlanBuilder::from((*join.left).clone()).join_on(results, join.join_type, condition)?;
    Ok(Some(joined.project(of_join)?.build()?))
}

/// Columns of `input` that `plan` refers to as outer ones, and how many other outer ones it refers to.
fn references(plan: &LogicalPlan, input: &LogicalPlan) -> (Vec<Column>, usize) {
    let mut columns = Vec::new();
    let mut further = 0;
    let free = free_columns(plan, &[]);
    for reference in plan.all_out_ref_exprs() {
        match reference {
            Expr::OuterReferenceColumn(_, column) if input.schema().has_column(&column) && free.contains(&column) => {
                if !columns.contains(&column) {
                    columns.push(column);
                }
            }
            _ => further += 1,
        }
    }
    (columns, further)
}

/// Equality conditions between `columns` and their key columns in `relation`.
fn same<'s>(columns: &'s [Column], relation: &'s str, number: usize) -> impl Iterator<Item = Expr> + 's {
    columns.iter().enumerate().map(move |(at, column)| {
        let other = Expr::Column(Column::new(Some(relation), key(number, at)));
        binary_expr(Expr::Column(column.clone()), Operator::IsNotDistinctFrom, other)
    })
}

/// Whether DataFusion can decorrelate a scalar subquery: an aggregate correlated by equality.
fn is_plain(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Projection(Projection { expr, input, .. }) = plan else { return false };
    let LogicalPlan::Aggregate(aggregate) = &**input else { return false };
    let (conditions, source) = match &*aggregate.input {
        LogicalPlan::Filter(filter) => (split_conjunction(&filter.predicate), &*filter.input),
        source => (Vec::new(), source),
    };
    let is_equality = |part: &&Expr| match part {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            let is_key = |own: &Expr, outer: &Expr| {
                matches!(own, Expr::Column(_)) && outer.contains_outer() && !outer.any_column_refs()
            };
            is_key(left, right) || is_key(right, left)
        }
        part => !part.contains_outer(),
    };
    let has_outer = expr.iter().chain(&aggregate.aggr_expr).any(Expr::contains_outer);
    !has_outer && source.all_out_ref_exprs().is_empty() && conditions.iter().all(is_equality)
}

/// Whether DataFusion can decorrelate a subquery in FROM.
fn is_for_datafusion(join: &Join) -> bool {
    let rewritten = DecorrelateLateralJoin::new().rewrite(LogicalPlan::Join(join.clone()), &OptimizerContext::new());
    rewritten.is_ok_and(|plan| plan.transformed && plan.data.all_out_ref_exprs().is_empty())
}

/// Whether the query provably returns at most one row.
fn has_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::Limit(limit) => {
            matches!(limit.get_fetch_type(), Ok(FetchType::Literal(Some(0 | 1)))) || has_one_row(&limit.input)
        }
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Extension(_) => plan.inputs().into_iter().all(has_one_row),
        _ => false,
    }
}

/// Whether the query only generates, transforms and filters individual rows.
fn is_row_by_row(plan: &LogicalPlan) -> bool {
    let is_simple = match plan {
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Unnest(_) => true,
        plan => plan.all_out_ref_exprs().is_empty(),
    };
    is_simple && plan.inputs().into_iter().all(is_row_by_row)
}
