//! Turns correlated subqueries into joins, where DataFusion cannot do that or would do it wrongly.
//!
//! A subquery is *correlated* if it refers to columns of the enclosing (*outer*) query. PostgreSQL runs it once for
//! each outer row. DataFusion and our materialized views can only run joins, and DataFusion converts only simple forms
//! (`pull_up.rs`). This pass handles the others, such as the `LIMIT` here:
//!
//! ```sql
//! SELECT c.name, (SELECT o.total FROM orders o WHERE o.customer = c.id ORDER BY o.at DESC LIMIT 1) FROM customers c
//! ```
//!
//! 1. The distinct outer values that the subquery refers to become a relation. Here these are all values of `c.id`.
//! 2. `outer.rs` rewrites the subquery so that it computes its result for all these values at once. Here it joins them
//!    with `orders`, and keeps the newest order for each `c.id`.
//! 3. The result is joined back to the outer rows by these values. It is a left join, so a customer without orders gets
//!    NULL.
//! 4. If the subquery could return several rows for one value, they are counted, and a second row is an error as in
//!    PostgreSQL.
//!
//! `LATERAL` relations use the same method. The subqueries of `EXISTS`, `IN`, `ANY` and `ALL` are only rewritten until
//! one filter refers to the outer row, which DataFusion can convert. Before all this, subqueries are moved out of join
//! conditions (`join_conditions.rs`), and references across several levels are shortened (`distant_references.rs`).
//!
//! Step 1 copies the plan of the outer rows. So plans grow with each level of nesting (`size.rs`), and both copies must
//! return the same rows (`crate::shared_rows`).
//!
//! For a few outer rows, running the subquery for each of them costs less. `nested.rs` prepares a plan for that.

mod distant_references;
mod filters_first;
mod free_columns;
mod join_conditions;
pub(crate) mod nested;
mod outer;
mod pull_up;
mod random_values;
mod size;
mod ties;
mod uncorrelated;

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, JoinType, Result};
use datafusion::functions_aggregate::count::count_all_window;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::logical_plan::FetchType;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, ExprFunctionExt, Filter, Join, LogicalPlan, LogicalPlanBuilder, Projection, Sort,
    Subquery, ident, lit,
};
use daybook_function::single_row;

pub(crate) use filters_first::copy_conditions;
use free_columns::free_columns;
pub(crate) use free_columns::{in_subqueries, is_correlated, subquery_mut};
use outer::{Outer, Rows, conditions, key};
use pull_up::{is_for_datafusion, is_plain, is_simple};
pub(crate) use random_values::{WithNames, refuse_shared_random_values};
pub(crate) use uncorrelated::JoinUncorrelated;

use crate::shared_rows::is_volatile;
use crate::walk::plan::{has_node, on_expr, on_plan, transform_expr, transform_plan};

/// A condition with more terms is not split, because each term adds a level to the rebuilt expression.
const SPLIT_TERMS_MAX: usize = 100;

/// Joins one scalar subquery, or declines to. The arguments and the result are those of [`join`].
type Joiner<'a> = &'a mut dyn FnMut(&LogicalPlan, &LogicalPlan, &Subquery) -> Result<Option<(LogicalPlan, Expr)>>;

/// Joins the correlated subqueries of `plan` to their outer rows.
///
/// `joined` counts the subqueries that have been joined, and gives their relations unique names. At the end,
/// `order_ties` makes all copies of a `LIMIT` in a subquery keep the same rows.
pub(crate) fn join_subqueries(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut joined = 0;
    let plan = transform_plan(plan, &mut join_conditions::as_filters)?.data;
    let plan = distant_references::shorten(plan, &mut joined)?;
    let rewritten = transform_plan(plan, &mut |node| match &node {
        LogicalPlan::Filter(filter) if is_product(&filter.input) => {
            let rewritten = without_subqueries(subqueries_last(filter)?, &mut joined, Plain::Leave)?;
            Ok(if rewritten.transformed { rewritten } else { Transformed::no(node) })
        }
        LogicalPlan::Projection(_) | LogicalPlan::Filter(_) | LogicalPlan::Sort(_) => {
            without_subqueries(node, &mut joined, Plain::Leave)
        }
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => without_subqueries(node, &mut joined, Plain::Join),
        LogicalPlan::Distinct(Distinct::On(own)) => {
            Ok(distinct_on(&node, own, &mut joined)?.map_or_else(|| Transformed::no(node), Transformed::yes))
        }
        // The planner also marks a LATERAL relation whose references are all to its own parts.
        LogicalPlan::SubqueryAlias(own) => match &*own.input {
            LogicalPlan::Subquery(rows) if !is_correlated(&rows.subquery) => {
                LogicalPlanBuilder::from(Arc::clone(&rows.subquery))
                    .alias(own.alias.clone())?
                    .build()
                    .map(Transformed::yes)
            }
            _ => Ok(Transformed::no(node)),
        },
        LogicalPlan::Join(join) => {
            let lateral = lateral(join, joined)?;
            joined += usize::from(lateral.is_some());
            Ok(lateral.map_or_else(|| Transformed::no(node), Transformed::yes))
        }
        _ => Ok(Transformed::no(node)),
    })?;
    let plan = simplify_tests(rewritten.data, &mut joined)?.data;
    if joined > 0 {
        size::check(&plan)?;
    }
    ties::order_ties(plan)
}

/// Whether `subquery` computes random values for rows that depend on the outer row.
fn has_random_values(subquery: &LogicalPlan) -> bool {
    has_node(subquery, |node| is_volatile(node) && is_correlated(node))
}

/// Simplifies each *test*, which is an `EXISTS`, `IN`, `ANY` or `ALL` with a subquery. An outer test comes before those
/// inside it. They copy their input rows into their own subqueries, and these rows must not be correlated any more.
fn simplify_tests(plan: LogicalPlan, joined: &mut usize) -> Result<Transformed<LogicalPlan>> {
    plan.transform_up(on_plan(&mut |node| {
        with_simple_tests(node, joined)?.transform_data(|node| node.map_subqueries(|own| simplify_tests(own, joined)))
    }))
}

/// Rewrites the subqueries of EXISTS, IN, ANY and ALL so that only a filter on their result refers to the outer row.
///
/// A subquery `is_simple` if it already has that form. Any other is computed for all outer values, and `is_current`
/// then selects the rows for the present one.
fn with_simple_tests(node: LogicalPlan, joined: &mut usize) -> Result<Transformed<LogicalPlan>> {
    let [input] = node.inputs()[..] else { return Ok(Transformed::no(node)) };
    let input = input.clone();
    let mut simplify = |mut part: Expr| {
        let subquery = match &mut part {
            Expr::Exists(test) if !is_simple_with_limit(&test.subquery.subquery) => &mut test.subquery,
            Expr::InSubquery(test) => &mut test.subquery,
            Expr::SetComparison(test) => &mut test.subquery,
            _ => return Ok(Transformed::no(part)),
        };
        let (columns, _) = references(&subquery.subquery, &input);
        if columns.is_empty() || is_simple(&subquery.subquery) {
            return Ok(Transformed::no(part));
        }
        let outer = Outer::new(&input, columns, *joined, Rows::of(&subquery.subquery))?;
        *joined += 1;
        let rows = LogicalPlanBuilder::from(outer.with(&subquery.subquery)?).filter(outer.is_current())?;
        subquery.subquery =
            rows.project(subquery.subquery.schema().columns().into_iter().map(Expr::Column))?.build()?.into();
        Ok(Transformed::yes(part))
    };
    node.map_expressions(on_expr(&mut |expr| transform_expr(expr, &mut simplify)))
}

fn is_simple_with_limit(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Limit(limit) if is_simple(&limit.input))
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
    with_joins(node, &mut |input, rows, subquery| join(input, rows, subquery, joined, plain))
}

/// Replaces the scalar subqueries of `node` by values that `join` adds to its input.
fn with_joins(node: LogicalPlan, join: Joiner<'_>) -> Result<Transformed<LogicalPlan>> {
    let [before] = node.inputs()[..] else { return Ok(Transformed::no(node)) };
    let columns = node.schema().columns();
    let mut input = Arc::new(before.clone());
    let mut values = node.expressions();
    if !with_values(&node, &mut values, &mut input, join)? {
        return Ok(Transformed::no(node));
    }
    let rebuilt = node.with_new_exprs(values, vec![Arc::unwrap_or_clone(input)])?;
    if !matches!(rebuilt, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_)) {
        // The other nodes pass their input columns through.
        let columns = columns.into_iter().map(Expr::Column);
        return Ok(Transformed::yes(LogicalPlanBuilder::from(rebuilt).project(columns)?.build()?));
    }
    Ok(Transformed::yes(rebuilt))
}

/// Joins the scalar subqueries in `values`, which belong to `node`, to `input`. Returns whether there are any.
fn with_values(
    node: &LogicalPlan,
    values: &mut [Expr],
    input: &mut Arc<LogicalPlan>,
    join: Joiner<'_>,
) -> Result<bool> {
    let mut has_any = false;
    let names = NamePreserver::new(node);
    let rows = Arc::clone(input);
    for value in values {
        let name = names.save(value);
        let rewritten = transform_expr(std::mem::take(value), &mut |part| {
            let Expr::ScalarSubquery(subquery) = &part else { return Ok(Transformed::no(part)) };
            let Some((with_value, value)) = join(input, &rows, subquery)? else {
                return Ok(Transformed::no(part));
            };
            *input = Arc::new(with_value);
            has_any = true;
            Ok(Transformed::yes(value))
        })?;
        *value = name.restore(rewritten.data);
    }
    Ok(has_any)
}

/// An expression is joined once, because the keys of `DISTINCT ON` must stay equal to its first sort keys.
fn distinct_on(node: &LogicalPlan, own: &DistinctOn, joined: &mut usize) -> Result<Option<LogicalPlan>> {
    let mut written: Vec<Expr> = Vec::new();
    for value in node.expressions().into_iter().map(Expr::unalias) {
        written.extend((!written.contains(&value)).then_some(value));
    }
    let mut values = written.clone();
    let mut own = own.clone();
    if !with_values(node, &mut values, &mut own.input, &mut |input, rows, subquery| {
        join(input, rows, subquery, joined, Plain::Join)
    })? {
        return Ok(None);
    }
    let values: HashMap<_, _> = written.into_iter().zip(values).collect();
    let names = NamePreserver::new(node);
    let replaced = |old: &Expr| values.get(&old.clone().unalias()).unwrap_or(old).clone().unalias();
    own.select_expr.iter_mut().for_each(|old| *old = names.save(old).restore(replaced(old)));
    let keys = own.sort_expr.iter_mut().flatten().map(|key| &mut key.expr);
    keys.chain(&mut own.on_expr).for_each(|old| *old = replaced(old));
    Ok(Some(LogicalPlan::Distinct(Distinct::On(own))))
}

/// `ORDER BY` may refer to the projection's input as well as its output, so its subqueries are joined below the
/// projection.
fn sorted_by_subqueries(sort: &Sort, projection: &Projection, joined: &mut usize) -> Result<Option<LogicalPlan>> {
    let mut input = (*projection.input).clone();
    let mut columns = projection.expr.clone();
    let orders = sort.expr.iter().map(|order| {
        let expr = transform_expr(order.expr.clone(), &mut |part| {
            let Expr::ScalarSubquery(subquery) = &part else { return Ok(Transformed::no(part)) };
            let name = format!("daybook_order{joined}");
            let Some((with_value, value)) = join(&input, &projection.input, subquery, joined, Plain::Join)? else {
                return Ok(Transformed::no(part));
            };
            input = with_value;
            columns.push(value.alias(&name));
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

/// What to do with a *plain* scalar subquery, an aggregate that is correlated only by equality. DataFusion converts it
/// itself in a projection or a filter, but not in an aggregate, a window or `DISTINCT ON`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plain {
    Leave,
    Join,
}

/// Returns `input` with the subquery's value added to each row, and an expression for that value. `rows` is `input` without the
/// values of other subqueries, which would double the plan for each.
fn join(
    input: &LogicalPlan,
    rows: &LogicalPlan,
    subquery: &Subquery,
    joined: &mut usize,
    plain: Plain,
) -> Result<Option<(LogicalPlan, Expr)>> {
    let plan = &*subquery.subquery;
    let (columns, further) = references(plan, input);
    let is_plain = plain == Plain::Leave && further == 0 && is_plain(plan);
    let is_single = has_one_row(plan);
    // `columns` are the references to `input`, and `further` counts those to queries further out. Nothing is joined
    // here if the subquery is not correlated, if DataFusion converts it, or if it refers only to queries further out
    // and can have several rows.
    if columns.len() + further == 0 || is_plain && is_single || columns.is_empty() && !is_single {
        return Ok(None);
    }
    let number = *joined;
    *joined += 1;
    let side = format!("daybook_value{number}");
    let value = value_of(plan);
    let (results, on) = if columns.is_empty() {
        // The references belong to a query further out and are handled there.
        (LogicalPlanBuilder::from(plan.clone()).project(value)?, vec![])
    } else {
        let outer = Outer::new(rows, columns, number, Rows::of(plan))?;
        let keys = outer.own().enumerate().map(|(at, own)| own.alias(key(number, at)));
        (LogicalPlanBuilder::from(outer.with(plan)?).project(keys.chain(value))?, outer.matches(&side).collect())
    };
    join_results(input, results, &side, on, is_single).map(Some)
}

/// The column of a scalar subquery, under the name that [`join_results`] reads.
fn value_of(plan: &LogicalPlan) -> impl Iterator<Item = Expr> + use<> {
    plan.schema().columns().into_iter().map(|value| Expr::Column(value).alias("value"))
}

/// Joins `results` under the name `side`. They have one key for each condition in `on`, and then the value. The returned expression
/// fails for a row with several results, unless `is_single` rules that out.
fn join_results(
    input: &LogicalPlan,
    results: LogicalPlanBuilder,
    side: &str,
    mut on: Vec<Expr>,
    is_single: bool,
) -> Result<(LogicalPlan, Expr)> {
    let results = if is_single { results } else { counted(results, on.len())? };
    let of_side = |name: &str| Expr::Column(Column::new(Some(side), name));
    if on.is_empty() {
        on.push(lit(true));
    }
    let joined = LogicalPlanBuilder::from(input.clone()).join_on(results.alias(side)?.build()?, JoinType::Left, on)?;
    let value = if is_single { of_side("value") } else { single_row().call(vec![of_side("rows"), of_side("value")]) };
    Ok((joined.build()?, value))
}

/// Keeps one row for each combination of the first `keys` columns, and adds the number of its `rows`.
fn counted(results: LogicalPlanBuilder, keys: usize) -> Result<LogicalPlanBuilder> {
    let keys: Vec<_> = results.schema().columns().into_iter().take(keys).map(Expr::Column).collect();
    let rows = count_all_window().partition_by(keys.clone()).build()?.alias("rows");
    let number = row_number().partition_by(keys).build()?.alias("number");
    results.window([rows, number])?.filter(ident("number").eq(lit(1_u64)))
}

/// A join with a subquery or a function in FROM that refers to the rows on the left.
fn lateral(join: &Join, number: usize) -> Result<Option<LogicalPlan>> {
    let Some(subquery) = lateral_subquery(join) else { return Ok(None) };
    let (columns, _) = references(&subquery.subquery, &join.left);
    if columns.is_empty() || !matches!(join.join_type, JoinType::Inner | JoinType::Left) {
        return Ok(None);
    }
    let of_join = join.schema.columns().into_iter().map(Expr::Column);
    if is_simple(&subquery.subquery) && is_for_datafusion(join) {
        // DataFusion can convert this join. But its rule adds columns without updating the joins above, which then
        // prune the wrong ones. The projection hides the added columns.
        return LogicalPlanBuilder::from(LogicalPlan::Join(join.clone())).project(of_join)?.build().map(Some);
    }
    // Such a subquery, for example an `unnest`, can carry all columns of each left row along. Its result then needs no
    // join back to the left side.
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
    let outer = Outer::new(&join.left, columns, number, Rows::of(&subquery.subquery))?;
    let results = outer.renamed(outer.with(&subquery.subquery)?, join.right.schema())?;
    let condition = outer.matches(&format!("daybook_outer{number}")).chain(conditions(join)).collect::<Vec<_>>();
    let joined = LogicalPlanBuilder::from((*join.left).clone()).join_on(results, join.join_type, condition)?;
    Ok(Some(joined.project(of_join)?.build()?))
}

fn lateral_subquery(join: &Join) -> Option<&Subquery> {
    let right = match &*join.right {
        LogicalPlan::SubqueryAlias(alias) => &alias.input,
        right => right,
    };
    if let LogicalPlan::Subquery(subquery) = right { Some(subquery) } else { None }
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
