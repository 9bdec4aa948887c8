//! Keeps some of DataFusion's optimizer rules away from the plans on which they would fail, or change a result or its
//! type. `optimize.rs` wraps such a rule with [`unless`] and one of the tests here. Each test shows a query that went
//! wrong, with its correct rows.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::logical_expr::{Expr, ExprSchemable, FetchType, LogicalPlan, Projection, SkipType};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use crate::optimize::Rule;
use crate::walk::plan::has_node;

/// A condition gets a copy of a computed column for each reference, and so can double below each subquery in `FROM`.
const COPIED_PARTS_MAX: usize = 10_000;

/// Applies `rule` except to the plans for which `skips` is true.
pub(crate) fn unless(skips: fn(&LogicalPlan) -> bool, rule: Rule) -> Rule {
    Arc::new(Restricted { rule, skips })
}

/// For `common_sub_expression_eliminate`. Window calls can become equal when constants are folded. They would be moved
/// into a projection, which cannot compute them. That projection is below all adjacent windows, so it cannot read the
/// result of one either.
///
/// ```sql
/// SELECT sum(a + 2) OVER (), sum(a + (1 + 1)) OVER () FROM (VALUES (1)) v(a)
/// -- 3|3
/// ```
pub(crate) fn has_dependent_window_calls(plan: &LogicalPlan) -> bool {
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

/// For `eliminate_group_by_constant`. A cast has the name of its operand. `at` and `at::date` would be moved into a
/// projection, which needs different names.
///
/// ```sql
/// SELECT at::date, count(*) FROM (VALUES (timestamp '2024-01-01 10:00')) v(at) GROUP BY at, at::date
/// -- 2024-01-01|1
/// ```
pub(crate) fn repeats_a_key_name(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Aggregate(aggregate) = plan else { return false };
    let mut names = HashSet::new();
    !aggregate.group_expr.iter().all(|key| names.insert(key.schema_name().to_string()))
}

/// For `eliminate_limit`. As in PostgreSQL, no condition is moved below `OFFSET 0`. Row policies and views with
/// `security_barrier` depend on this.
///
/// ```sql
/// SELECT a FROM (SELECT a FROM (VALUES (0), (2)) v(a) WHERE a IN (SELECT 2) OFFSET 0) s WHERE 4 / a = 2
/// -- 2
/// ```
pub(crate) fn is_kept_barrier(plan: &LogicalPlan) -> bool {
    let has_offset = matches!(plan, LogicalPlan::Limit(limit) if limit.skip.is_some());
    has_offset && is_barrier(plan) && plan.all_out_ref_exprs().is_empty()
}

/// Whether `plan` is a limit that passes all rows, such as the `OFFSET 0` above a policy or a view with `security_barrier`.
pub fn is_barrier(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Limit(limit) = plan else { return false };
    matches!((limit.get_skip_type(), limit.get_fetch_type()), (Ok(SkipType::Literal(0)), Ok(FetchType::Literal(None))))
}

/// For `extract_equijoin_predicate`. A join treats NULL alike in all its keys, so one on IS NOT DISTINCT FROM must not
/// get further keys.
///
/// ```sql
/// SELECT count(*) FROM (VALUES (1, 1), (2, NULL)) a(x, p)
/// JOIN (VALUES (1, 1), (2, NULL)) b(y, q) ON x IS NOT DISTINCT FROM y WHERE p = q
/// -- 1
/// ```
pub(crate) fn joins_nulls(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull)
}

/// For `eliminate_cross_join`. Reordering inner joins would give all of them the same treatment of NULL.
///
/// ```sql
/// SELECT count(*) FROM (VALUES (1), (NULL)) a(x)
/// JOIN (VALUES (1), (NULL)) b(y) ON x IS NOT DISTINCT FROM y, generate_series(1, 2)
/// -- 4
/// ```
pub(crate) fn has_inner_join_of_nulls(plan: &LogicalPlan) -> bool {
    has_node(plan, |node| {
        joins_nulls(node) && matches!(node, LogicalPlan::Join(join) if join.join_type == JoinType::Inner)
    })
}

/// For `push_down_filter`. A *total* (an aggregate without `GROUP BY`) has a row even without input, so not even a
/// condition without columns can be moved below it. The same holds for an extension node with *shared* rows, which are
/// computed once and which other parts of the plan also read.
///
/// ```sql
/// SELECT * FROM (SELECT count(*) c FROM generate_series(1, 2)) s WHERE c = 1 AND c = 2 UNION ALL SELECT 7
/// -- 7
/// ```
pub(crate) fn must_stay_above(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = plan else { return false };
    match &*filter.input {
        // This filter comes from `EMIT ON WINDOW CLOSE`, and no condition may be moved through it.
        _ if crate::time::emit::is_filter(plan) => true,
        // A view would store each row until it expires, instead of each group.
        LogicalPlan::Aggregate(_) if crate::time::clock::is_in(&filter.predicate) => true,
        LogicalPlan::Aggregate(aggregate) => matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]),
        LogicalPlan::Extension(_) => true,
        LogicalPlan::Projection(projection) => copied_parts(&filter.predicate, projection) > COPIED_PARTS_MAX,
        input => must_stay_above(input),
    }
}

/// By how many subexpressions `condition` grows if it is moved below `projection`.
fn copied_parts(condition: &Expr, projection: &Projection) -> usize {
    let of_column = |(column, references)| {
        let mut parts = 0;
        let value = projection.schema.maybe_index_of_column(column).map(|at| &projection.expr[at]);
        // The visitor never fails.
        let _ = value.map(|value| {
            value.apply(|part| {
                parts += usize::from(!matches!(part, Expr::Alias(_)));
                Ok(TreeNodeRecursion::Continue)
            })
        });
        references * parts.saturating_sub(1)
    };
    condition.column_refs_counts().into_iter().map(of_column).sum()
}

/// For `single_distinct_aggregation_to_group_by`. A sum beside a DISTINCT aggregate would be computed as a sum of sums,
/// which has a larger precision.
///
/// ```sql
/// SELECT sum(n) > 1.25, coalesce(sum(n), 0), count(DISTINCT k) FROM (VALUES (1, 1.50::numeric(10, 2))) v(k, n)
/// -- true|1.50|1
/// ```
pub(crate) fn has_narrow_sum(plan: &LogicalPlan) -> bool {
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
        crate::check_interruption().map_err(daybook_function::external)?;
        if (self.skips)(&plan) { Ok(Transformed::no(plan)) } else { self.rule.rewrite(plan, config) }
    }
}
