//! Types the nodes that collect equal rows: aggregates, windows and `DISTINCT`.
//!
//! DataFusion groups by bytes, but equal values can have different bytes, as the `numeric` values 1.0 and 1.00 do. So
//! such a value is replaced by a *key* that is the same for both, and an added aggregate recovers a value for the
//! result. It chooses the smallest encoding in the group, so that the result does not depend on the order of the rows.
//!
//! `needs_key` says whether a type needs this, and the recovered value is called the *representative*. `Calls` (in
//! `aggregates.rs`) collects the calls of one node in `parts`. Its method `value` adds those for one call of the query,
//! and returns the expression for its result, which a projection above the node computes.

use std::collections::HashSet;
use std::mem::take;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions_aggregate::count::count_all;
use datafusion::functions_aggregate::min_max::{min, min_udaf};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Aggregate, Distinct, Expr, LogicalPlan, LogicalPlanBuilder, Window};
use daybook_function::{comparison_key, representative, representative_in_set};

use super::aggregates::Calls;
use super::keys::{key, needs_key};
use super::numbers::narrowed;
use super::projection::{named, project};
use super::{compared_text, json};
use crate::walk::plan::{columns, on_expr, transform_expr};
use crate::workarounds::dependencies::is_extra_key;

/// Rebuilds `node` with keys and typed calls. A projection then restores its columns if they have changed. `keyed` has
/// the position and the original value of each group that was replaced by its key.
pub(super) fn aggregate(mut node: Aggregate) -> Result<LogicalPlan> {
    let mut names = node.schema.columns();
    // A key can be written twice, but has only one column.
    let mut seen = HashSet::new();
    node.group_expr.retain(|key| seen.insert(key.clone()));
    // If the query groups by a primary key, an earlier rewrite has appended a constant (the *extra* key), and then the
    // other columns that the query reads of that table. These have the same bytes in all rows of a group, so they need
    // no comparison keys. The constant is removed here.
    let written_keys = node.group_expr.iter().take_while(|key| !is_extra_key(key)).count();
    if written_keys < node.group_expr.len() {
        node.group_expr.remove(written_keys);
        names.remove(written_keys);
    }
    let (group_names, call_names) = names.split_at(names.len() - node.aggr_expr.len());
    let has_sets = matches!(node.group_expr[..], [Expr::GroupingSet(_)]);
    let mut keyed = precompute_sets(&mut node)?;
    for value in node.group_expr.iter_mut().chain(&mut node.aggr_expr) {
        precompute_random(&mut node.input, value)?;
    }
    merge_distinct_arguments(&mut node, has_sets)?;
    let schema = Arc::clone(node.input.schema());
    let mut calls = Calls::new(&schema);
    for (at, (group, name)) in node.group_expr.iter_mut().zip(group_names).enumerate().filter(|_| !has_sets) {
        let value = narrowed(take(group));
        *group = if at < written_keys && needs_key(&value, &schema) {
            keyed.push((at, value.clone()));
            group_key(value, &schema).alias(format!("daybook_group{at}"))
        } else {
            named((value, name.clone()))
        };
    }
    let mut representatives = Vec::new();
    for (at, value) in keyed {
        representatives.push((at, calls.value(min(value), &Column::from_name(format!("daybook_first{at}")))?));
    }
    let results = node.aggr_expr.into_iter().zip(call_names).map(|(call, name)| calls.value(call, name));
    let results = results.collect::<Result<Vec<_>>>()?;
    let rows = has_sets.then(|| calls.value(count_all(), &Column::from_name("daybook_rows"))).transpose()?;
    let plan = LogicalPlan::Aggregate(Aggregate::try_new(node.input, node.group_expr, calls.parts)?);
    let mut values: Vec<_> = columns(&plan).into_iter().take(group_names.len()).chain(results).collect();
    for (at, first) in representatives {
        // `representative` returns the recovered value, and tells a view that it identifies the group.
        let key = take(&mut values[at]);
        values[at] = if has_sets { representative_in_set(key, first) } else { representative(key, first) };
    }
    // DataFusion assumes that a constant or sorted key remains so, although totals add NULLs, and omits sorts by it.
    // It assumes nothing about a value that depends on an aggregate.
    if let Some(rows) = rows {
        values[..group_names.len()].iter_mut().for_each(|key| *key = representative(rows.clone(), take(key)));
    }
    if !has_sets && plan.schema().columns() == names && values == columns(&plan) {
        Ok(plan)
    } else {
        project(Arc::new(plan), values, names)
    }
}

pub(super) fn window(mut node: Window) -> Result<LogicalPlan> {
    let mut values = columns(&node.input);
    let mut names = node.input.schema().columns();
    for call in &mut node.window_expr {
        precompute_random(&mut node.input, call)?;
    }
    let mut calls = Calls::new(node.input.schema());
    let call_names = node.schema.columns().split_off(node.schema.fields().len() - node.window_expr.len());
    for (call, name) in node.window_expr.into_iter().zip(call_names) {
        values.push(calls.value(call, &name)?);
        names.push(name);
    }
    let plan = LogicalPlan::Window(Window::try_new(calls.parts, Arc::clone(&node.input))?);
    if values == columns(&plan) { Ok(plan) } else { project(Arc::new(plan), values, names) }
}

pub(super) fn distinct(input: Arc<LogicalPlan>) -> Result<LogicalPlan> {
    if columns(&input).iter().any(|value| needs_key(value, input.schema())) {
        return aggregate(Aggregate::try_new(Arc::clone(&input), columns(&input), vec![])?);
    }
    Ok(LogicalPlan::Distinct(Distinct::All(input)))
}

fn group_key(mut value: Expr, schema: &DFSchema) -> Expr {
    compared_text::key(&mut value, schema);
    if json::is_jsonb(&value, schema) { json::key(value) } else { comparison_key(value) }
}

/// The members of grouping sets are matched by equality, so later rules cannot rewrite them. This makes them columns.
/// Returns the members that are replaced by their keys, with their positions.
fn precompute_sets(node: &mut Aggregate) -> Result<Vec<(usize, Expr)>> {
    let [Expr::GroupingSet(sets)] = &node.group_expr[..] else { return Ok(vec![]) };
    let members: Vec<_> = sets.distinct_expr().into_iter().cloned().collect();
    let mut keyed = Vec::new();
    for (at, member) in members.into_iter().enumerate() {
        let mut column = as_column(&mut node.input, member.clone())?;
        if needs_key(&column, node.input.schema()) {
            keyed.push((at, column.clone()));
            let key = group_key(column, node.input.schema());
            column = as_column(&mut node.input, key)?;
        }
        let is_grouping =
            |call: &&mut Expr| matches!(call, Expr::AggregateFunction(call) if call.func.name() == "grouping");
        for user in node.group_expr.iter_mut().chain(node.aggr_expr.iter_mut().filter(is_grouping)) {
            *user = take(user)
                .map_children(on_expr(&mut |own| {
                    Ok(Transformed::yes(if own == member { column.clone() } else { own }))
                }))?
                .data;
        }
    }
    Ok(keyed)
}

/// Makes each random value in `value` a column of `input`, because a key or a call can become several.
pub(super) fn precompute_random(input: &mut Arc<LogicalPlan>, value: &mut Expr) -> Result<()> {
    match value {
        _ if !value.is_volatile() => {}
        Expr::Alias(alias) => precompute_random(input, &mut alias.expr)?,
        Expr::AggregateFunction(call) => {
            let params = &mut call.params;
            let written = params.args.clone();
            for operand in params.args.iter_mut().chain(params.filter.as_deref_mut()) {
                precompute_random(input, operand)?;
            }
            // A sort key that repeats an argument has the value of that argument.
            for order in &mut params.order_by {
                match written.iter().position(|argument| *argument == order.expr) {
                    Some(at) => order.expr = params.args[at].clone(),
                    None => precompute_random(input, &mut order.expr)?,
                }
            }
        }
        _ => {
            let mut replace = |part: Expr| {
                if part.is_volatile_node() { as_column(input, part) } else { Ok(part) }.map(Transformed::yes)
            };
            *value = transform_expr(take(value), &mut replace)?.data;
        }
    }
    Ok(())
}

/// Gives equal arguments of a DISTINCT aggregate the same bytes.
fn merge_distinct_arguments(node: &mut Aggregate, has_sets: bool) -> Result<()> {
    for call in &mut node.aggr_expr {
        let call = if let Expr::Alias(alias) = call { &mut *alias.expr } else { call };
        if let Expr::AggregateFunction(call) = call
            && call.params.distinct
            && let [value] = &mut call.params.args[..]
            && needs_key(value, node.input.schema())
        {
            if call.func.name() == "count" {
                key(value, node.input.schema());
                continue;
            }
            let groups = node.group_expr.iter().filter(|_| !has_sets).chain(call.params.filter.as_deref());
            let column = merged(&mut node.input, value, &groups.cloned().collect::<Vec<_>>())?;
            for order in call.params.order_by.iter_mut().filter(|order| order.expr == *value) {
                order.expr = column.clone();
            }
            *value = column;
        }
    }
    Ok(())
}

/// Adds a column to `input` that has the representative of `value` among the rows with equal `groups`.
fn merged(input: &mut Arc<LogicalPlan>, value: &Expr, groups: &[Expr]) -> Result<Expr> {
    let mut call = WindowFunction::new(min_udaf(), vec![value.clone()]);
    call.params.partition_by = groups.iter().chain([value]).cloned().collect();
    let name = next_name(input);
    *input = Arc::new(window(Window::try_new(vec![Expr::from(call).alias(&name)], Arc::clone(input))?)?);
    Ok(Expr::Column(Column::from_name(name)))
}

fn as_column(input: &mut Arc<LogicalPlan>, value: Expr) -> Result<Expr> {
    if matches!(value, Expr::Column(_)) {
        return Ok(value);
    }
    let name = next_name(input);
    let values = columns(input).into_iter().chain([narrowed(value).alias(&name)]);
    *input = Arc::new(LogicalPlanBuilder::from(Arc::clone(input)).project(values)?.build()?);
    Ok(Expr::Column(Column::from_name(name)))
}

fn next_name(input: &LogicalPlan) -> String {
    format!("daybook_member{}", input.schema().fields().len())
}
