//! Makes all copies of a node return the same rows, where SQL allows it a choice.
//!
//! A plan has a copy of a WITH query for each reference, and a copy of the outer rows for each correlated subquery. If these
//! contain a `LIMIT` with ties, for example, each copy could keep other rows. The copies are therefore marked as [`SharedRowsNode`].
//! The optimizer moves nothing through this mark, so they stay equal. That is enough for a view, whose operators are
//! deterministic. A query executes only one of them.

mod equal_aggregates;
mod execution;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, Result, not_impl_err};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, Extension, Limit, LogicalPlan, Projection, UserDefinedLogicalNodeCore, WindowFrameUnits,
};
use daybook_function::ORDERED_AGGREGATES;

pub(crate) use equal_aggregates::share_equal_aggregates;
pub(crate) use execution::SharedPlanner;

use crate::correlated_subqueries::is_correlated;
use crate::subquery_order::{Destination, POSITIONAL_FUNCTIONS, has_subquery, is_placeholder};
use crate::walk::plan::{columns, has_node, transform_plan, visit_plan_expressions};

/// Marks each node that has a choice, even if it has no copy yet, because turning subqueries into joins copies nodes
/// later, with their marks. [`unmark_single`] then removes the marks that were not needed.
pub(crate) fn mark(plan: LogicalPlan, destination: Destination) -> Result<LogicalPlan> {
    // The first walk finds the copies. Two nodes are copies if they make the same choice over the same mentions of
    // tables. `kinds` has one entry for each set of copies, and `ids` has the index of that entry for each node, in the
    // order of the walk. The second walk has the same order, and inserts the marks.
    let mut kinds = Vec::new();
    let mut ids = Vec::new();
    let plan = transform_plan(plan, &mut |node| {
        let kind =
            choice(&node, destination)?.filter(|_| can_be_shared(&node)).map(|choice| (sources(&choice), choice));
        ids.push(kind.map(|kind| {
            kinds.iter().position(|known| *known == kind).unwrap_or_else(|| {
                kinds.push(kind);
                kinds.len() - 1
            })
        }));
        Ok(Transformed::no(node))
    })?;
    let mut remaining = ids.iter();
    let marked = transform_plan(plan.data, &mut |node| {
        let Some(&Some(id)) = remaining.next() else { return Ok(directly_above_its_input(node)) };
        let shared = |input| SharedRowsNode { id, is_optional: false, input }.into_plan();
        let has_copies = ids.iter().filter(|other| **other == Some(id)).count() > 1;
        match choice(&node, destination)?.filter(|_| has_copies) {
            Some(choice) => with_result_columns(&node, shared(choice)).map(Transformed::yes),
            None => Ok(Transformed::yes(shared(node))),
        }
    })?;
    Ok(marked.data)
}

/// A subquery in a sort key refers to the input of the projection below the sort, so no mark can be between the two.
fn directly_above_its_input(mut node: LogicalPlan) -> Transformed<LogicalPlan> {
    if let LogicalPlan::Sort(sort) = &mut node
        && sort.expr.iter().any(has_subquery)
        && let Some(shared) = SharedRowsNode::of(&sort.input)
    {
        sort.input = Arc::new(shared.input.clone());
        return Transformed::yes(node);
    }
    Transformed::no(node)
}

/// Removes the marks of the nodes that have no copies.
pub(crate) fn unmark_single(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut copies: HashMap<usize, usize> = HashMap::new();
    let mut count = |plan: &LogicalPlan| {
        plan.apply_with_subqueries(|node| {
            if let Some(shared) = SharedRowsNode::of(node) {
                *copies.entry(shared.id).or_default() += 1;
            }
            Ok(TreeNodeRecursion::Continue)
        })
    };
    count(&plan)?;
    // The optimizer copies the subquery of ANY and ALL.
    visit_plan_expressions(&plan, &mut |_, expr| match expr {
        Expr::SetComparison(test) => count(&test.subquery.subquery),
        _ => Ok(TreeNodeRecursion::Continue),
    })?;
    let plan = unmark(plan, &|id| copies.get(&id) == Some(&1))?;
    // The optimizer does not find the result column of `IN (SELECT …)` through a mark.
    let named = transform_plan(plan, &mut |node| match node {
        LogicalPlan::Subquery(mut own)
            if own.subquery.schema().fields().len() == 1
                && has_node(&own.subquery, |node| SharedRowsNode::of(node).is_some()) =>
        {
            own.subquery =
                Arc::new(LogicalPlan::Projection(Projection::try_new(columns(&own.subquery), own.subquery)?));
            Ok(Transformed::yes(LogicalPlan::Subquery(own)))
        }
        _ => Ok(Transformed::no(node)),
    })?;
    Ok(named.data)
}

/// Removes the marks that keep the copies of a node equal.
pub(crate) fn without_sharing(plan: LogicalPlan) -> Result<LogicalPlan> {
    unmark(plan, &|_| true)
}

fn unmark(plan: LogicalPlan, is_removed: &dyn Fn(usize) -> bool) -> Result<LogicalPlan> {
    let unmarked = transform_plan(plan, &mut |node| match SharedRowsNode::of(&node) {
        Some(shared) if is_removed(shared.id) => Ok(Transformed::yes(shared.input.clone())),
        _ => Ok(Transformed::no(node)),
    })?;
    Ok(unmarked.data)
}

/// Fails if two copies of `plan` would compute different random values.
pub(crate) fn check_repeatable(plan: &LogicalPlan) -> Result<()> {
    let checked = plan.apply_with_subqueries(|node| match SharedRowsNode::of(node) {
        Some(_) => Ok(TreeNodeRecursion::Jump),
        None if is_volatile(node) => {
            not_impl_err!("this correlated subquery cannot be computed for outer rows that depend on random values")
        }
        None => Ok(TreeNodeRecursion::Continue),
    });
    checked.map(drop)
}

/// If the result of `node` can depend on chance or on the order of its input, returns the part that makes this
/// *choice*. For a limit and for `DISTINCT ON`, that part omits the computation of the result columns. These can differ
/// between copies, because some copies also return their sort keys.
fn choice(node: &LogicalPlan, destination: Destination) -> Result<Option<LogicalPlan>> {
    Ok(match node {
        LogicalPlan::Limit(limit) => {
            let mut input = &*limit.input;
            while is_skipped(input, destination)? {
                input = input.inputs()[0];
            }
            let input = Arc::new(input.clone());
            Some(LogicalPlan::Limit(Limit { input, ..limit.clone() }))
        }
        LogicalPlan::Distinct(Distinct::On(own)) => {
            let keys = own.on_expr.clone();
            let order = own.sort_expr.clone();
            let input = Arc::clone(&own.input);
            Some(LogicalPlan::Distinct(Distinct::On(DistinctOn::try_new(keys, columns(&input), order, input)?)))
        }
        _ if has_unordered_calls(node, destination) => Some(node.clone()),
        LogicalPlan::Projection(_) | LogicalPlan::Filter(_) if is_volatile(node) => Some(node.clone()),
        LogicalPlan::Sort(_) => None,
        _ => has_correlated_choice(node, destination)?.then(|| node.clone()),
    })
}

/// Whether `node` only computes the result columns of a limit above it. One with a choice of its own is marked first.
fn is_skipped(node: &LogicalPlan, destination: Destination) -> Result<bool> {
    Ok(matches!(node, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_))
        && choice(node, destination)?.is_none())
}

/// Whether a subquery of `node` has a window or an aggregate with a choice, which cannot be shared itself because it is correlated.
fn has_correlated_choice(node: &LogicalPlan, destination: Destination) -> Result<bool> {
    let mut visit = |part: &LogicalPlan| {
        let is_found = has_unordered_calls(part, destination) && is_correlated(part);
        Ok(if is_found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    };
    let mut search = node.apply_subqueries(|own| own.apply_with_subqueries(&mut visit))?;
    if search != TreeNodeRecursion::Stop
        && let LogicalPlan::Join(join) = node
        && is_correlated(&join.right)
    {
        search = join.right.apply_with_subqueries(&mut visit)?;
    }
    Ok(search == TreeNodeRecursion::Stop)
}

/// Whether `node` is a window or an aggregate whose values can depend on the order of its input.
fn has_unordered_calls(node: &LogicalPlan, destination: Destination) -> bool {
    // A view adds floating-point numbers exactly, and sorts the values of an aggregate. Its only choice comes from a
    // *placeholder*: a window that gives the rows an order by a hash of their columns, of which the optimizer can keep
    // different ones in each copy.
    let is_query = !matches!(destination, Destination::MaterializedView);
    let rounds = |calls: &[Expr]| {
        is_query && node.schema().fields().iter().rev().take(calls.len()).any(|field| field.data_type().is_floating())
    };
    match node {
        LogicalPlan::Window(own) => own.window_expr.iter().any(depends_on_order) || rounds(&own.window_expr),
        LogicalPlan::Aggregate(own) => {
            own.aggr_expr.iter().any(depends_on_order) && (is_query || has_node(node, is_placeholder))
                || rounds(&own.aggr_expr)
        }
        _ => false,
    }
}

/// Computes the result of `node` from the rows of its [`choice`].
fn with_result_columns(node: &LogicalPlan, rows: LogicalPlan) -> Result<LogicalPlan> {
    fn projections(plan: &LogicalPlan, rows: LogicalPlan) -> Result<LogicalPlan> {
        if !matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_)) {
            return Ok(rows);
        }
        plan.with_new_exprs(plan.expressions(), vec![projections(plan.inputs()[0], rows)?])
    }
    match node {
        LogicalPlan::Limit(limit) => projections(&limit.input, rows),
        LogicalPlan::Distinct(Distinct::On(own)) => {
            Projection::try_new(own.select_expr.clone(), Arc::new(rows)).map(LogicalPlan::Projection)
        }
        _ => Ok(rows),
    }
}

pub(crate) fn depends_on_order(call: &Expr) -> bool {
    match call {
        Expr::Alias(named) => depends_on_order(&named.expr),
        // The optimizer computes `DISTINCT ON` with `first_value`.
        Expr::AggregateFunction(call) => {
            ORDERED_AGGREGATES.contains(&call.func.name()) || call.func.name() == "first_value"
        }
        Expr::WindowFunction(call) => {
            let name = call.fun.name();
            let frame = &call.params.window_frame;
            let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
            POSITIONAL_FUNCTIONS.contains(&name)
                || ORDERED_AGGREGATES.contains(&name)
                || frame.units == WindowFrameUnits::Rows && !is_whole
        }
        _ => false,
    }
}

/// Whether `node` is computed only once for the whole query, and can be told from an unrelated node with the same text.
fn can_be_shared(node: &LogicalPlan) -> bool {
    let is_work_table = |node: &LogicalPlan| matches!(node, LogicalPlan::TableScan(scan) if source_as_provider(&scan.source).is_ok_and(|own| own.is::<CteWorkTable>()));
    let is_recursive_step =
        has_node(node, is_work_table) && !has_node(node, |node| matches!(node, LogicalPlan::RecursiveQuery(_)));
    !(is_correlated(node) || is_recursive_step || sources(node).is_empty() && has_node(node, is_volatile))
}

pub(crate) fn is_volatile(node: &LogicalPlan) -> bool {
    node.expressions().iter().any(Expr::is_volatile)
}

/// The addresses of the sources that `plan` reads. Each mention of a table in the query text has its own.
fn sources(plan: &LogicalPlan) -> Vec<*const ()> {
    let mut sources = Vec::new();
    // The visitor never fails.
    let _ = plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            sources.push(Arc::as_ptr(&scan.source).cast());
        }
        Ok(TreeNodeRecursion::Continue)
    });
    sources
}

/// Returns the rows of its input. All nodes with the same `id` return the same rows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Hash)]
struct SharedRowsNode {
    id: usize,
    /// Whether the copies would also be equal if each were executed. Such nodes have their own series of ids.
    is_optional: bool,
    input: LogicalPlan,
}

impl SharedRowsNode {
    fn of(node: &LogicalPlan) -> Option<&Self> {
        let LogicalPlan::Extension(extension) = node else { return None };
        extension.node.as_any().downcast_ref()
    }

    fn into_plan(self) -> LogicalPlan {
        LogicalPlan::Extension(Extension { node: Arc::new(self) })
    }
}

impl UserDefinedLogicalNodeCore for SharedRowsNode {
    fn name(&self) -> &str {
        "Shared"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        self.input.schema()
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Shared: {}", self.id)
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, mut inputs: Vec<LogicalPlan>) -> Result<Self> {
        Ok(Self { input: inputs.swap_remove(0), ..*self })
    }

    /// All columns, because another copy can need other ones.
    fn necessary_children_exprs(&self, _: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![(0..self.input.schema().fields().len()).collect()])
    }
}
