//! Finds the sets of columns that identify a row of a query's result, such as the columns of `GROUP BY`.
//!
//! A changelog or a sink takes the first of them as its default key, and the order of joins prefers joins on such
//! columns.
//!
//! Each operator also has a key (that of its [`super::Node`]). That key determines how a result is stored, so its rules
//! cannot be improved without rebuilding existing views. The rules here find more keys, and no stored rows depend on
//! them.
//!
//! A *changelog* is a topic that receives the changes of a materialized view, and a *sink* exports them to another
//! system. A `Source` is what the caller knows about a scanned table, including its key.

use datafusion::common::{Column, DFSchema, JoinType};
use datafusion::logical_expr::{Expr, Filter, Join, LogicalPlan, Projection, TableScan};

use super::order::first_numbers;
use crate::Source;

/// Joins multiply the number of keys.
const KEYS_MAX: usize = 8;

/// Expressions over the output of a node. No two rows have the same values for all of them.
type Key = Vec<Expr>;
pub(crate) type Sources<'a> = &'a dyn Fn(&TableScan) -> Option<Source>;

/// Sets of columns that are unique in the result of `plan`. The first is the one that the query expresses most directly.
pub(crate) fn unique_keys(plan: &LogicalPlan, sources: Sources<'_>) -> Vec<Vec<usize>> {
    let index_of = |part: &Expr| plan.schema().maybe_index_of_column(part.try_as_col()?);
    keys(plan, sources).iter().filter_map(|key| key.iter().map(index_of).collect()).collect()
}

/// Whether `values` are known to identify a row of `plan`. Without values, whether it has at most one row.
pub(crate) fn is_unique(plan: &LogicalPlan, values: &[&Expr], sources: Sources<'_>) -> bool {
    keys(plan, sources).iter().any(|key| key.iter().all(|part| values.contains(&part)))
}

fn keys(plan: &LogicalPlan, sources: Sources<'_>) -> Vec<Key> {
    match plan {
        LogicalPlan::TableScan(scan) => {
            let index_of = |at: usize| match &scan.projection {
                Some(projection) => projection.iter().position(|other| *other == at),
                None => Some(at),
            };
            let key = sources(scan).and_then(|source| source.key);
            Vec::from_iter(key.and_then(|key| {
                key.into_iter().map(|at| Some(column(plan.schema(), index_of(at)?))).collect::<Option<Key>>()
            }))
        }
        LogicalPlan::Projection(projection) => projected(keys(&projection.input, sources), projection),
        LogicalPlan::SubqueryAlias(alias) => renamed(keys(&alias.input, sources), alias.input.schema(), plan.schema()),
        LogicalPlan::Aggregate(aggregate) if !matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) => {
            vec![(0..aggregate.group_expr.len()).map(|at| column(plan.schema(), at)).collect()]
        }
        LogicalPlan::RecursiveQuery(query) if query.is_distinct => {
            vec![plan.schema().columns().into_iter().map(Expr::Column).collect()]
        }
        LogicalPlan::Filter(filter) => of_filter(filter, sources),
        LogicalPlan::Window(_) | LogicalPlan::Sort(_) | LogicalPlan::Limit(_) => keys(plan.inputs()[0], sources),
        LogicalPlan::Join(join) => of_join(join, sources),
        _ => Vec::new(),
    }
}

/// Adds the key that a filter on `row_number()` gives. With `= 1`, the columns of `PARTITION BY` identify a row. With
/// `<= 3`, they do so together with the number.
fn of_filter(filter: &Filter, sources: Sources<'_>) -> Vec<Key> {
    let of_input = keys(&filter.input, sources);
    let Some(first) = first_numbers(filter).filter(|first| !first.numbering.has_ties()) else { return of_input };

    let mut schema = &first.window.schema;
    let mut key: Key = first.params.partition_by.iter().map(compared_value).collect();
    key.extend((first.count > 1).then(|| column(schema, schema.fields().len() - 1)));

    let mut found = vec![key];
    for projection in first.projections.iter().rev() {
        found = projected(renamed(found, schema, projection.input.schema()), projection);
        schema = &projection.schema;
    }

    let found = renamed(found, schema, filter.input.schema());
    if first.count > 1 { [of_input, found].concat() } else { [found, of_input].concat() }
}

/// A side keeps its keys if each of its rows has at most one match.
fn of_join(join: &Join, sources: Sources<'_>) -> Vec<Key> {
    let left = keys(&join.left, sources);
    let right = keys(&join.right, sources);
    match join.join_type {
        JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => return left,
        JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => return right,
        JoinType::Full => return Vec::new(),
        JoinType::Inner | JoinType::Left | JoinType::Right => {}
    }

    let (on_left, on_right): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
    let covers = |on: &[Expr], keys: &[Key]| keys.iter().any(|key| key.iter().all(|part| on.contains(part)));
    let mut found = Vec::new();
    if join.join_type != JoinType::Right && covers(&on_right, &right) {
        found.extend_from_slice(&left);
    }
    if join.join_type != JoinType::Left && covers(&on_left, &left) {
        found.extend_from_slice(&right);
    }

    found.extend(left.iter().flat_map(|left| right.iter().map(move |right| [&left[..], right].concat())));
    found.truncate(KEYS_MAX);
    found
}

/// The planner wraps some values in `sort_key(…)` to compare them. If that key is unique, so is the value.
fn compared_value(part: &Expr) -> Expr {
    match part.clone().unalias_nested().data {
        Expr::ScalarFunction(call) if call.name() == "sort_key" && call.args.len() == 1 => call.args[0].clone(),
        other => other,
    }
}

fn projected(keys: Vec<Key>, projection: &Projection) -> Vec<Key> {
    let outputs: Vec<_> = projection.expr.iter().map(|output| output.clone().unalias_nested().data).collect();
    let is_same = |output: &Expr, part: &Expr| {
        output == part
            || matches!(output, Expr::Cast(cast) if *cast.expr == *part && super::has_time_zone(cast.field.data_type()))
    };
    let to_output = |part: &Expr| match outputs.iter().position(|output| is_same(output, part)) {
        Some(at) => Some(column(&projection.schema, at)),
        // A later projection can still compute it.
        None => part
            .column_refs()
            .into_iter()
            .all(|used| projection.expr.contains(&Expr::Column(used.clone())))
            .then(|| part.clone()),
    };
    keys.iter().filter_map(|key| key.iter().map(to_output).collect()).collect()
}

/// The same keys, where the same columns have other names.
fn renamed(keys: Vec<Key>, from: &DFSchema, to: &DFSchema) -> Vec<Key> {
    if from == to {
        return keys;
    }

    let to_output = |part: &Expr| Some(column(to, from.maybe_index_of_column(part.try_as_col()?)?));
    keys.iter().filter_map(|key| key.iter().map(to_output).collect()).collect()
}

fn column(schema: &DFSchema, at: usize) -> Expr {
    Expr::Column(Column::from(schema.qualified_field(at)))
}
