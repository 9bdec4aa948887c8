//! Turns an optimized logical plan into a physical plan, whose operators DataFusion can execute.
//!
//! It first plans the scans, because their statistics decide the order of joins, and they can return *compact forms* of
//! their columns. DataFusion's planner and its physical
//! rules then run, some of them replaced because they can change a result. Finally, scans get *hints*, through which a
//! running sort or join tells them which rows it does not need, and joins become able to continue on disk. A
//! materialized view has no physical plan, and uses only `join_order`.

pub(crate) mod compact_forms;
pub(crate) mod join_order;
mod late_columns;
mod row_windows;
pub(crate) mod scan_hints;
pub(crate) mod scans;
mod spilling_join;

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner};
use daybook_function::{WindowResults, bounded_window};

use crate::optimize::{Replacement, replace};
use crate::shared_rows::{SharedPlanner, share_equal_aggregates};
use crate::subquery_order::{AppendBranches, has_implicit_order};
use crate::walk::plan::transform_plan;
use crate::workarounds::barriers::AddBarriers;
use crate::workarounds::late_projections::LateProjections;
use crate::workarounds::range_frames::WaitForNullPeers;
use crate::workarounds::sorted_limits::LimitsBelowProjections;
use crate::workarounds::{nested_keys, recursive_annotations, removed_rules, subqueries_in_values, union_names};

pub(crate) type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// The physical rules of DataFusion that do not run unchanged. A test checks that each name exists.
pub(crate) const REPLACEMENTS: &[Replacement<PhysicalRule>] = &[
    (removed_rules::AGGREGATE_STATISTICS, |_| vec![]),
    (removed_rules::FILTER_PUSHDOWN, |_| vec![]),
    (removed_rules::LATE_FILTER_PUSHDOWN, |_| vec![]),
    (removed_rules::LIMIT_PAST_WINDOWS, |_| vec![]),
    ("join_selection", |rule| {
        vec![rule, Arc::new(LimitsBelowProjections), Arc::new(AddBarriers), Arc::new(AppendBranches)]
    }),
    ("ProjectionPushdown", |rule| vec![Arc::new(LateProjections(rule))]),
];

pub(crate) async fn plan(state: &SessionState, optimized: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
    // These are workarounds for DataFusion.
    let plan = nested_keys::as_columns(optimized.clone())?.data;
    let plan = subqueries_in_values::as_union(plan)?.data;
    let plan = union_names::restore(plan)?.data;
    let plan = recursive_annotations::align(plan)?;

    let mut state = Cow::Borrowed(state);
    // Rows such as those of `unnest` or `UNION ALL` are expected in their order without a sort, so their batches must
    // not be spread over threads.
    if has_implicit_order(&plan) {
        state.to_mut().config_mut().options_mut().optimizer.enable_round_robin_repartition = false;
    }

    let mut plan = Box::pin(scans::plan(&state, late_columns::after_limits(plan)?)).await?;
    let largest_scan = join_order::largest_scan(&plan);
    if largest_scan.is_some() {
        plan = join_order::order(plan)?;
        if !has_implicit_order(&plan) {
            plan = share_equal_aggregates(plan)?;
        }
        // All threads share the rows of the smaller side, so the larger one need not be distributed by its keys.
        let options = &mut state.to_mut().config_mut().options_mut().optimizer;
        options.join_reordering = false;
        options.repartition_joins = false;
    }

    let planner = DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(SharedPlanner::default())]);
    let plan = with_bounded_windows(compact_forms::apply(plan)?, WindowResults::Streamed)?;
    let plan = scan_hints::add(planner.create_physical_plan(&plan, &*state).await?)?;
    spilling_join::wrap(row_windows::replace(plan)?, largest_scan.unwrap_or(0))
}

/// Applies [`bounded_window`] to all window functions of `plan`.
pub fn with_bounded_windows(plan: LogicalPlan, results: WindowResults) -> Result<LogicalPlan> {
    let bounded = transform_plan(plan, &mut |node| {
        let LogicalPlan::Window(mut window) = node else { return Ok(Transformed::no(node)) };
        window.window_expr = window.window_expr.into_iter().map(|call| bounded_window(call, results)).collect();
        Ok(Transformed::yes(LogicalPlan::Window(window)))
    });
    Ok(bounded?.data)
}

pub(crate) fn rules() -> Vec<PhysicalRule> {
    let mut rules = replace(PhysicalOptimizer::new().rules, |rule| rule.name(), REPLACEMENTS);
    rules.push(Arc::new(WaitForNullPeers));
    rules
}
