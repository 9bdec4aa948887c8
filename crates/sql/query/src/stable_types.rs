//! Prevents optimizations that change the type of a decimal after the expressions around it were coerced to that type.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::optimizer::single_distinct_to_groupby::SingleDistinctToGroupBy;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};

/// DataFusion's optimizer rules, restricted to the cases in which they preserve types, and the rule that guards calls.
pub(crate) fn optimizer_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let mut rules = Optimizer::new().rules;
    let own = SingleDistinct(SingleDistinctToGroupBy::new());
    if let Some(at) = rules.iter().position(|rule| rule.name() == own.name()) {
        rules[at] = Arc::new(own);
        rules.insert(at, Arc::new(crate::guarded_calls::GuardedCalls));
    }
    rules
}

/// The inner rule computes a sum beside a DISTINCT aggregate as a sum of sums, which has a larger precision.
#[derive(Debug)]
struct SingleDistinct(SingleDistinctToGroupBy);

impl OptimizerRule for SingleDistinct {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let LogicalPlan::Aggregate(aggregate) = &plan else { return Ok(Transformed::no(plan)) };
        let would_widen = |call: &Expr| {
            matches!(call, Expr::AggregateFunction(call) if call.func.name() == "sum" && !call.params.distinct)
                && matches!(
                    call.get_type(aggregate.input.schema()),
                    Ok(DataType::Decimal128(..DECIMAL128_MAX_PRECISION, _) | DataType::Decimal256(..))
                )
        };
        if aggregate.aggr_expr.iter().any(would_widen) {
            Ok(Transformed::no(plan))
        } else {
            self.0.rewrite(plan, config)
        }
    }
}
