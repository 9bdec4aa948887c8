//! DataFusion's optimizer rules, without the cases in which they change a result or its type.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};

use crate::dependencies::WholeKeysOnly;
use crate::guarded_calls::GuardedCalls;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

pub(crate) fn optimizer_rules() -> Vec<Rule> {
    let mut rules: Vec<Rule> = Vec::new();
    for rule in Optimizer::new().rules {
        match rule.name() {
            "eliminate_cross_join" => rules.push(Arc::new(Restricted { rule, skips: has_inner_join_of_nulls })),
            "extract_equijoin_predicate" => rules.push(Arc::new(Restricted { rule, skips: joins_nulls })),
            "push_down_filter" => rules.push(Arc::new(Restricted { rule, skips: filters_a_total })),
            "single_distinct_aggregation_to_group_by" => {
                rules.push(Arc::new(GuardedCalls));
                rules.push(Arc::new(Restricted { rule, skips: has_narrow_sum }));
            }
            "replace_distinct_aggregate" | "eliminate_join" | "eliminate_duplicated_expr" | "optimize_projections" => {
                rules.push(Arc::new(WholeKeysOnly));
                rules.push(rule);
            }
            _ => rules.push(rule),
        }
    }
    rules
}

/// A join treats NULL alike in all its keys, so one on IS NOT DISTINCT FROM must not get further keys.
fn joins_nulls(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull)
}

/// Reordering inner joins would give all of them the same treatment of NULL.
fn has_inner_join_of_nulls(plan: &LogicalPlan) -> bool {
    let search = plan.apply_with_subqueries(|node| {
        Ok(match node {
            LogicalPlan::Join(join) if join.join_type == JoinType::Inner && joins_nulls(node) => {
                TreeNodeRecursion::Stop
            }
            _ => TreeNodeRecursion::Continue,
        })
    });
    matches!(search, Ok(TreeNodeRecursion::Stop))
}

/// A total has a row even without input, so not even a condition without columns can be moved below it.
fn filters_a_total(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = plan else { return false };
    match &*filter.input {
        LogicalPlan::Aggregate(aggregate) => matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]),
        input => filters_a_total(input),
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
