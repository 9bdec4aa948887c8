//! DataFusion's optimizer rules, without the cases in which they change a result or its type.

use std::collections::HashSet;
use std::mem::take;
use std::sync::Arc;
use std::time::Instant;

use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, JoinType, NullEquality, Result};
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::{Expr, ExprSchemable, FetchType, LogicalPlan, SkipType};
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;

use crate::SqlError;
use crate::computed_lists::COMPUTED_LISTS;
use crate::correlated_subqueries::JoinUncorrelated;
use crate::dependencies::{DISTINCT_AS_AGGREGATE, WholeKeysOnly};
use crate::filter_constants::NormalizedFirst;
use crate::guarded_calls::GUARDED_CALLS;
use crate::in_subqueries::{NOT_IN_WITHOUT_KEY, NULLABLE_OPERANDS};
use crate::node_rule::{NodeRule, rewrite_matching};
use crate::provider::external;
use crate::subquery_order::PastPlaceholders;
use crate::typing::has_node;
use crate::union_names::ByPosition;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

pub(crate) fn optimizer_rules() -> Vec<Rule> {
    let mut rules: Vec<Rule> = Vec::new();
    for rule in Optimizer::new().rules {
        match rule.name() {
            "eliminate_cross_join" => rules.push(Arc::new(Restricted { rule, skips: has_inner_join_of_nulls })),
            "decorrelate_predicate_subquery" => rules.extend([Arc::new(NULLABLE_OPERANDS) as Rule, rule]),
            "scalar_subquery_to_join" => rules.extend([Arc::new(JoinUncorrelated) as Rule, rule]),
            "extract_equijoin_predicate" => {
                rules.push(Arc::new(Restricted { rule, skips: joins_nulls }));
                rules.push(Arc::new(NOT_IN_WITHOUT_KEY));
            }
            "propagate_empty_relation" => rules.push(Arc::new(ByPosition(rule))),
            "eliminate_limit" => rules.push(Arc::new(Restricted { rule, skips: is_barrier })),
            "eliminate_group_by_constant" => rules.push(Arc::new(Restricted { rule, skips: repeats_a_key_name })),
            "push_down_filter" => rules.push(Arc::new(Restricted {
                rule: Arc::new(PastPlaceholders(NormalizedFirst(rule))),
                skips: must_stay_above,
            })),
            "common_sub_expression_eliminate" => {
                rules.push(Arc::new(Restricted { rule, skips: has_dependent_window_calls }))
            }
            "single_distinct_aggregation_to_group_by" => {
                rules.push(Arc::new(GUARDED_CALLS));
                rules.push(Arc::new(Restricted { rule, skips: has_narrow_sum }));
            }
            "replace_distinct_aggregate" => {
                rules.extend([Arc::new(DISTINCT_AS_AGGREGATE) as Rule, Arc::new(WholeKeysOnly), rule])
            }
            "eliminate_join" | "eliminate_duplicated_expr" | "optimize_projections" => {
                rules.push(Arc::new(WholeKeysOnly));
                rules.push(rule);
            }
            _ => rules.push(rule),
        }
    }
    rules.push(Arc::new(UNIQUE_SORT_KEYS));
    rules.push(Arc::new(COMPUTED_LISTS));
    rules
}

/// Analyzes and optimizes `plan`. The deadline is checked before each rule.
pub(crate) fn optimize(state: &SessionState, plan: &LogicalPlan, deadline: Option<Instant>) -> Result<LogicalPlan> {
    let Some(deadline) = deadline else { return state.optimize(plan) };
    let check: Rule = Arc::new(Deadline(deadline));
    let rules = state.optimizers().iter().flat_map(|rule| [Arc::clone(&check), Arc::clone(rule)]);
    let analyzed = state.analyzer().execute_and_check(plan.clone(), state.config_options(), |_, _| {})?;
    Optimizer::with_rules(rules.collect()).optimize(analyzed, state, |_, _| {})
}

pub(crate) fn physical_rules() -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    let mut rules = PhysicalOptimizer::new().rules;
    // This finds columns by their unqualified names, so it can take `a.id` for `b.id`. The logical rule has already moved
    // the filters, and no scan accepts a physical one.
    rules.retain(|rule| !rule.name().starts_with("FilterPushdown"));
    // This answers an aggregate from the statistics of constant rows, in which NULL counts as a distinct value.
    rules.retain(|rule| rule.name() != "aggregate_statistics");
    // This omits rows that `lag` with a negative offset reads.
    rules.retain(|rule| rule.name() != "LimitPushPastWindows");
    let joins = rules.iter().position(|rule| rule.name() == "join_selection");
    let after_joins = joins.map_or(0, |at| at + 1);
    rules.insert(after_joins, Arc::new(crate::subquery_order::AppendBranches));
    rules.insert(after_joins, Arc::new(crate::barriers::AddBarriers));
    rules.insert(after_joins, Arc::new(crate::sorted_limits::LimitsBelowProjections));
    rules.push(Arc::new(crate::range_frames::WaitForNullPeers));
    rules.push(Arc::new(crate::nested_loops::NestedLoopsInMemory));
    rules.into_iter().map(crate::late_projections::restrict).collect()
}

/// Calls can become equal when constants are folded. They would be moved into a projection, which cannot compute them.
/// That projection is below all adjacent windows, so it cannot read the result of one either.
fn has_dependent_window_calls(plan: &LogicalPlan) -> bool {
    has_node(plan, |mut node| {
        let mut calls = Vec::new();
        while let LogicalPlan::Window(window) = node {
            calls.extend(window.window_expr.iter().map(|call| call.clone().unalias_nested().data));
            node = &window.input;
        }
        let reads_a_result = calls.iter().flat_map(Expr::column_refs).any(|column| !node.schema().has_column(column));
        reads_a_result || (1..calls.len()).any(|at| calls[..at].contains(&calls[at]))
    })
}

/// A cast has the name of its operand. `at` and `at::date` would be moved into a projection, which needs different names.
fn repeats_a_key_name(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Aggregate(aggregate) = plan else { return false };
    let mut names = HashSet::new();
    !aggregate.group_expr.iter().all(|key| names.insert(key.schema_name().to_string()))
}

/// As in PostgreSQL, no condition is moved below `OFFSET 0`. Views with `security_barrier` depend on this.
fn is_barrier(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Limit(limit) = plan else { return false };
    matches!((limit.get_skip_type(), limit.get_fetch_type()), (Ok(SkipType::Literal(0)), Ok(FetchType::Literal(None))))
        && limit.skip.is_some()
        && plan.all_out_ref_exprs().is_empty()
}

/// A join treats NULL alike in all its keys, so one on IS NOT DISTINCT FROM must not get further keys.
fn joins_nulls(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull)
}

/// Reordering inner joins would give all of them the same treatment of NULL.
fn has_inner_join_of_nulls(plan: &LogicalPlan) -> bool {
    has_node(plan, |node| {
        joins_nulls(node) && matches!(node, LogicalPlan::Join(join) if join.join_type == JoinType::Inner)
    })
}

/// A total has a row even without input, so not even a condition without columns can be moved below it. The same
/// holds for shared rows, which other parts of the plan also read.
fn must_stay_above(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = plan else { return false };
    match &*filter.input {
        LogicalPlan::Aggregate(aggregate) => matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]),
        LogicalPlan::Extension(_) => true,
        input => must_stay_above(input),
    }
}

/// A sum beside a DISTINCT aggregate would be computed as a sum of sums, which has a larger precision.
fn has_narrow_sum(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Aggregate(aggregate) = plan else { return false };
    aggregate.aggr_expr.iter().any(|call| {
        matches!(call, Expr::AggregateFunction(call) if call.func.name() == "sum" && !call.params.distinct)
            && matches!(
                call.get_type(aggregate.input.schema()),
                Ok(DataType::Decimal128(..DECIMAL128_MAX_PRECISION, _))
            )
    })
}

/// Sort keys can become equal when they are simplified. `first_value`, with which `DISTINCT ON` is computed, would panic.
const UNIQUE_SORT_KEYS: NodeRule = NodeRule("unique_sort_keys", |node| {
    let is_sorted = |part: &Expr| matches!(part, Expr::AggregateFunction(call) if call.params.order_by.len() > 1);
    let LogicalPlan::Aggregate(own) = &node else { return Ok(Transformed::no(node)) };
    let schema = Arc::clone(own.input.schema());
    rewrite_matching(node, &is_sorted, &|value| value.transform_down(|part| without_repeated_keys(part, &schema)))
});

fn without_repeated_keys(mut part: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let Expr::AggregateFunction(call) = &mut part else { return Ok(Transformed::no(part)) };
    let (keys, mut seen) = (&mut call.params.order_by, HashSet::new());
    let before = keys.len();
    for key in take(keys) {
        if seen.insert(as_executed(key.expr.clone(), schema)?) {
            keys.push(key);
        }
    }
    let has_changed = keys.len() < before;
    Ok(Transformed::new_transformed(part, has_changed))
}

/// A physical expression has no aliases, and no casts to the type that the operand already has.
fn as_executed(value: Expr, schema: &DFSchema) -> Result<Expr> {
    let executed = value.unalias_nested().data.transform_up(|part| match part {
        Expr::Cast(own) if own.expr.get_type(schema).is_ok_and(|kind| kind == *own.field.data_type()) => {
            Ok(Transformed::yes(*own.expr))
        }
        part => Ok(Transformed::no(part)),
    });
    Ok(executed?.data)
}

/// Fails with SQLSTATE 57014 once this time has passed.
#[derive(Debug)]
struct Deadline(Instant);

impl OptimizerRule for Deadline {
    fn name(&self) -> &str {
        "deadline"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if Instant::now() < self.0 { Ok(Transformed::no(plan)) } else { Err(external(SqlError::statement_timeout())) }
    }
}

#[derive(Debug)]
struct Restricted {
    rule: Rule,
    skips: fn(&LogicalPlan) -> bool,
}

impl OptimizerRule for Restricted {
    fn name(&self) -> &str {
        self.rule.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.rule.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if (self.skips)(&plan) { Ok(Transformed::no(plan)) } else { self.rule.rewrite(plan, config) }
    }
}
