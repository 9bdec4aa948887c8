//! Lets the operators of a query work on the *compact forms* of values, where a scan can return these.
//!
//! The column cache can return a text as a view, a uuid as an integer, a `numeric` as its digits, and a property of a JSON
//! document without that document, a vector as its floats, and the lexemes that a search index has found. Such a value is a *variant* of a column. This pass goes down the plan. Each node replaces
//! what it can in its expressions (`uses.rs`), and asks its inputs for the variants that it then needs.
//!
//! ```text
//! Aggregate person, count(*)                   Projection unpack(person·uuid) AS person, count
//!   Filter props->>'os' = 'iOS'         ->       Aggregate person·uuid, count(*)
//!     Scan person, props                           Filter props·->>"os"·view = 'iOS'
//!                                                    Scan person·uuid, props·->>"os"·view
//! ```
//!
//! A node that is not listed in [`provide`] gets its inputs as they were.
//!
//! Invariant: the new plan returns the same rows and columns, and computes nothing new that can fail.

mod uses;
mod variant;

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{NullEquality, Result};
use datafusion::logical_expr::{Aggregate, Expr, Join, LogicalPlan, Projection, TableScan};
use daybook_function::Form;

use self::uses::Uses;
use self::variant::MARK;
pub use self::variant::{ScanValue, ScanValues, SearchedValue, SearchedValues, Variant};
use super::scans;
use crate::walk::origin::{passed_column, unaliased};
use crate::walk::plan::{columns, has_node, on_expr, on_plan};

/// Limits the depth of the recursion.
const NODES_MAX: usize = 1000;

/// Variants of the columns of a node, by the position of the column.
type Wanted = BTreeSet<(usize, Variant)>;

/// The scans of `plan` must be planned.
pub(super) fn apply(plan: LogicalPlan) -> Result<LogicalPlan> {
    let has_variants = |node: &LogicalPlan| matches!(node, LogicalPlan::TableScan(scan) if scans::has_variants(scan));
    if has_node(&plan, has_variants) && is_supported(&plan)? { with_own_columns(plan) } else { Ok(plan) }
}

fn is_supported(plan: &LogicalPlan) -> Result<bool> {
    let mut nodes = 0;
    let search = plan.apply_with_subqueries(|node| {
        nodes += 1;
        Ok(if has_mark(node) || nodes > NODES_MAX { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(search != TreeNodeRecursion::Stop)
}

fn has_mark(node: &LogicalPlan) -> bool {
    node.schema().fields().iter().any(|field| field.name().contains(MARK))
}

/// The changed plan, with exactly the columns that it has now.
fn with_own_columns(plan: LogicalPlan) -> Result<LogicalPlan> {
    let own = columns(&plan);
    let changed = provide(plan, &(0..own.len()).map(|at| (at, Variant::PLAIN)).collect())?;
    if columns(&changed) == own {
        return Ok(changed);
    }
    Projection::try_new(own, Arc::new(changed)).map(LogicalPlan::Projection)
}

/// The changed plan. It has the `wanted` variants, each of which it must offer, and can have further columns.
fn provide(plan: LogicalPlan, wanted: &Wanted) -> Result<LogicalPlan> {
    use LogicalPlan::{Filter, Limit, Sort, SubqueryAlias, Window};
    let in_subquery = &mut |subquery: LogicalPlan| subquery.map_children(on_plan(&mut unchanged_input));
    match plan.map_subqueries(on_plan(in_subquery))?.data {
        LogicalPlan::TableScan(scan) => scan_of(scan, wanted, false),
        LogicalPlan::Projection(projection) => projection_of(projection, wanted),
        LogicalPlan::Aggregate(aggregate) => aggregate_of(aggregate, wanted),
        plan @ (Filter(_) | LogicalPlan::Join(_) | Limit(_) | Sort(_) | SubqueryAlias(_) | Window(_)) => {
            passing(plan, wanted)
        }
        other => Ok(other.map_children(on_plan(&mut unchanged_input))?.data),
    }
}

fn unchanged_input(input: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    with_own_columns(input).map(Transformed::yes)
}

fn scan_of(scan: TableScan, wanted: &Wanted, only_extremes: bool) -> Result<LogicalPlan> {
    let is_unchanged = !only_extremes && wanted.iter().all(|(_, variant)| *variant == Variant::PLAIN);
    if is_unchanged {
        return Ok(LogicalPlan::TableScan(scan));
    }

    let values = wanted.iter().map(|(column, variant)| ScanValue { column: *column, variant: variant.clone() });
    let request = ScanValues { values: values.collect(), only_extremes };
    scans::with_values(scan, request).map(LogicalPlan::TableScan)
}

fn projection_of(Projection { expr, input, schema, .. }: Projection, wanted: &Wanted) -> Result<LogicalPlan> {
    let mut uses = Uses::new(vec![&input]);
    let mut values = Vec::new();
    for (at, variant) in wanted {
        let value = uses.variant_of(&expr[*at], variant)?;
        values.push(uses.named(value, variant.column(&schema, *at))?);
    }

    let input = provide_all(uses.finish(), [input])?.remove(0);
    Projection::try_new(values, input).map(LogicalPlan::Projection)
}

/// Groups by compact keys. A projection above converts those that are wanted plain.
fn aggregate_of(aggregate: Aggregate, wanted: &Wanted) -> Result<LogicalPlan> {
    if let Some(summarized) = of_extremes(&aggregate)? {
        return Ok(summarized);
    }

    let Aggregate { input, group_expr, aggr_expr, schema, .. } = aggregate;
    // The members of grouping sets are matched by their names.
    if matches!(group_expr[..], [Expr::GroupingSet(_)]) {
        let input = Arc::new(with_own_columns(Arc::unwrap_or_clone(input))?);
        return Aggregate::try_new_with_schema(input, group_expr, aggr_expr, schema).map(LogicalPlan::Aggregate);
    }

    let mut uses = Uses::new(vec![&input]);
    let mut variants = Vec::from_iter(group_expr.iter().map(|key| Variant::in_form(uses.form_of_key(key))));
    variants.resize(schema.fields().len(), Variant::PLAIN);
    let mut keys = Vec::new();
    for (at, (value, variant)) in group_expr.iter().chain(&aggr_expr).zip(&variants).enumerate() {
        let value = uses.variant_of(value, variant)?;
        keys.push(uses.named(value, variant.column(&schema, at))?);
    }

    let calls = keys.split_off(group_expr.len());
    let input = provide_all(uses.finish(), [input])?.remove(0);
    let grouped = LogicalPlan::Aggregate(Aggregate::try_new(input, keys, calls)?);
    if wanted.iter().all(|(at, variant)| variants[*at] == *variant) {
        return Ok(grouped);
    }

    let value = |(at, variant): &(usize, Variant)| {
        let own = Expr::Column(variants[*at].column(&schema, *at));
        let Some(form) = variants[*at].form.filter(|_| variant.form.is_none()) else { return own };
        let name = variant.column(&schema, *at);
        form.unpacked(own, schema.field(*at)).alias_qualified(name.relation, name.name)
    };
    Projection::try_new(wanted.iter().map(value).collect(), Arc::new(grouped)).map(LogicalPlan::Projection)
}

/// If `aggregate` computes only `min`, `max` and `count(*)` over all rows of a scan, tells that scan so.
fn of_extremes(aggregate: &Aggregate) -> Result<Option<LogicalPlan>> {
    let is_extreme = |value: &Expr| {
        let Expr::AggregateFunction(call) = unaliased(value) else { return false };
        let is_of_all_rows = !call.params.distinct && call.params.filter.is_none() && call.params.order_by.is_empty();
        let argument = (call.func.name(), &call.params.args[..]);
        is_of_all_rows && matches!(argument, ("min" | "max", [Expr::Column(_)]) | ("count", [Expr::Literal(..)]))
    };
    let mut source = &*aggregate.input;
    while let LogicalPlan::SubqueryAlias(alias) = source {
        source = &alias.input;
    }
    let is_summarized = matches!(source, LogicalPlan::TableScan(scan) if scans::has_variants(scan));
    if !is_summarized || !aggregate.group_expr.is_empty() || !aggregate.aggr_expr.iter().all(is_extreme) {
        return Ok(None);
    }

    let all = Wanted::from_iter((0..source.schema().fields().len()).map(|at| (at, Variant::PLAIN)));
    let changed = LogicalPlan::Aggregate(aggregate.clone()).transform_up(on_plan(&mut |node| match node {
        LogicalPlan::TableScan(scan) => scan_of(scan, &all, true).map(Transformed::yes),
        other => other.recompute_schema().map(Transformed::yes),
    }));
    Ok(Some(changed?.data))
}

/// For a node that returns the columns of its inputs.
fn passing(mut plan: LogicalPlan, wanted: &Wanted) -> Result<LogicalPlan> {
    let inputs = Vec::from_iter(plan.inputs().into_iter().map(|input| Arc::new(input.clone())));
    let mut uses = Uses::new(inputs.iter().map(AsRef::as_ref).collect());
    for (at, variant) in wanted {
        if let Some((side, column)) = passed_column(&plan, *at) {
            uses.want(side, column, variant.clone());
        }
    }

    match &mut plan {
        LogicalPlan::Join(join) => with_compact_keys(join, &mut uses)?,
        LogicalPlan::Window(window) => {
            let first = window.input.schema().fields().len();
            for (at, call) in window.window_expr.iter_mut().enumerate() {
                let changed = uses.variant_of(call, &Variant::PLAIN)?;
                *call = uses.named(changed, Variant::PLAIN.column(&window.schema, first + at))?;
            }
        }
        _ => plan = plan.map_expressions(on_expr(&mut |value| uses.changed(value).map(Transformed::yes)))?.data,
    }

    let needed = Vec::from_iter(wanted.iter().map(|(at, variant)| Expr::Column(variant.column(plan.schema(), *at))));
    let mut inputs = provide_all(uses.finish(), inputs)?.into_iter().map(Arc::unwrap_or_clone);
    let replace = &mut |own| Ok(Transformed::yes(inputs.next().unwrap_or(own)));
    let plan = plan.map_children(on_plan(replace))?.data.recompute_schema()?;

    // A later join or sort must not copy the variants that only this node has used.
    let has_unneeded = plan.schema().fields().len() > needed.len() && has_mark(&plan);
    if has_unneeded { Projection::try_new(needed, Arc::new(plan)).map(LogicalPlan::Projection) } else { Ok(plan) }
}

/// Joins uuids as integers, if the larger side has them. The other side is converted if it has not.
fn with_compact_keys(join: &mut Join, uses: &mut Uses<'_>) -> Result<()> {
    let ignores_nulls = join.null_equality == NullEquality::NullEqualsNothing && !join.null_aware;
    for (left, right) in &mut join.on {
        let is_uuid = |side: usize, key: &Expr| uses.only(side).form_of_key(key) == Some(Form::Uuid);
        let has_left = is_uuid(0, left);
        let is_compact = is_uuid(1, right) && (has_left || ignores_nulls);

        let variant = |is_offered: bool| Variant::in_form(is_offered.then_some(Form::Uuid));
        *right =
            uses.on_side(1, |uses| uses.variant_of(right, &variant(is_compact)).and_then(|key| uses.noted(key)))?;
        *left = uses.on_side(0, |uses| {
            uses.variant_of(left, &variant(is_compact && has_left)).and_then(|key| uses.noted(key))
        })?;
        if is_compact && !has_left {
            *left = Form::Uuid.packed(std::mem::take(left));
        }
    }
    join.filter = join.filter.take().map(|filter| uses.changed(filter)).transpose()?;
    Ok(())
}

fn provide_all(
    wanted: Vec<Wanted>,
    inputs: impl IntoIterator<Item = Arc<LogicalPlan>>,
) -> Result<Vec<Arc<LogicalPlan>>> {
    let provided = inputs.into_iter().zip(&wanted).map(|(input, wanted)| provide(Arc::unwrap_or_clone(input), wanted));
    provided.map(|input| input.map(Arc::new)).collect()
}
