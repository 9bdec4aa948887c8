//! Prepares the comparisons with `now()` in a materialized view.
//!
//! With `WHERE at > now() - INTERVAL '1 day'`, a row must leave the view after a day, although no input has changed.
//! Testing all rows at each tick would be too slow. So the view computes for each row the times at which the comparison
//! changes its result, and wakes up then.
//!
//! This file replaces each such comparison by a call of a [`ClockComparison`], whose argument is the time of the row,
//! and which can compute those times. The conditions around it are not changed.

mod operands;
mod step;

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{JoinType, Result, plan_err};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction};
use datafusion::logical_expr::{
    ColumnarValue, Expr, Filter, LogicalPlan, Operator, ScalarFunctionArgs, ScalarUDFImpl, Signature,
};
use daybook_function::NOW_FUNCTIONS;

use self::operands::Operands;
use self::step::ClockOperation;
use crate::transform_plan;
use crate::walk::plan::{has_node, on_expr, transform_expr};

/// The functions that read the clock, besides [`NOW_FUNCTIONS`].
const CLOCK_FUNCTIONS: [&str; 4] = ["today", "current_date", "current_time", "localtime"];

/// Compares a value of the clock, such as `current_date - 7`, with its argument, which is a date or a timestamp.
#[derive(Clone, Debug)]
pub struct ClockComparison {
    /// Describes `steps` and `operator` completely, except for `zone`. It is a part of the hash by which a view
    /// recognizes its stored state, so its form must not change.
    name: String,
    /// The time zone of the view.
    zone: String,
    /// The operations that compute the left operand from the clock, in this order.
    steps: Vec<ClockOperation>,
    operator: Operator,
    signature: Signature,
}

impl ClockComparison {
    /// The comparison that `expression` calls, and its argument.
    pub fn of(expression: &Expr) -> Option<(&Self, &Expr)> {
        let Expr::ScalarFunction(call) = expression else { return None };
        Some((call.func.inner().downcast_ref()?, call.args.first()?))
    }

    /// Fills `changes_us` with the values of the clock at which the result changes, for a row with the time `time_us`.
    ///
    /// The result is true while the clock has reached an odd number of them. They are not sorted. `i64::MIN` is always
    /// reached, and `i64::MAX` never. A date is given as its midnight.
    pub fn changes(&self, time_us: i64, changes_us: &mut Vec<i64>) {
        let after_us = time_us.saturating_add(1);
        changes_us.clear();
        match self.operator {
            Operator::GtEq => changes_us.push(time_us),
            Operator::Gt => changes_us.push(after_us),
            Operator::Lt => changes_us.extend([i64::MIN, time_us]),
            Operator::LtEq => changes_us.extend([i64::MIN, after_us]),
            Operator::Eq => changes_us.extend([time_us, after_us]),
            Operator::NotEq => changes_us.extend([i64::MIN, time_us, after_us]),
            other => unreachable!("the clock is not compared with the operator {other}"),
        }
        self.steps.iter().rev().for_each(|step| step.invert(changes_us));
    }

    /// Whether the result is false after its last change.
    pub fn expires(&self) -> bool {
        matches!(self.operator, Operator::Lt | Operator::LtEq | Operator::Eq)
    }
}

impl PartialEq for ClockComparison {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.zone == other.zone
    }
}

impl Eq for ClockComparison {}

impl Hash for ClockComparison {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for ClockComparison {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        plan_err!("a materialized view can compare now() only with a time from its input")
    }
}

/// Replaces the comparisons in filters, joins, select lists and calls of aggregates. Other uses of `now()` remain, and are
/// refused later.
pub(crate) fn replace_comparisons(plan: LogicalPlan, state: &SessionState, zone: &str) -> Result<LogicalPlan> {
    // The values of a final row must not change.
    let values_can_change = !has_node(&plan, super::emit::is_filter);
    let replaced = transform_plan(plan, &mut |node| {
        let keys = match &node {
            LogicalPlan::Filter(_) | LogicalPlan::Join(_) => Vec::new(),
            LogicalPlan::Projection(_) if values_can_change => Vec::new(),
            LogicalPlan::Aggregate(aggregate) if values_can_change => aggregate.group_expr.clone(),
            _ => return Ok(Transformed::no(node)),
        };

        let schema = merge_schema(&node.inputs());
        let operands = Operands { schema: &schema, state, zone };
        let names = NamePreserver::new(&node);
        node.map_expressions(on_expr(&mut |value| {
            if !reads_clock(&value) || keys.contains(&value) {
                return Ok(Transformed::no(value));
            }
            let name = names.save(&value);
            let replaced = transform_expr(value, &mut |part| {
                Ok(operands.replacement(&part).map_or_else(|| Transformed::no(part), Transformed::yes))
            })?;
            Ok(replaced.update_data(|value| name.restore(value)))
        }))
    });
    Ok(replaced?.data)
}

/// The optimizer makes a condition on both sides of an inner join a part of the join. If it depends on the clock or on
/// a watermark, this puts it above the join again, because a view computes such conditions only in a filter.
pub(crate) fn lift_from_joins(plan: LogicalPlan) -> Result<LogicalPlan> {
    let lifted = transform_plan(plan, &mut |node| {
        let LogicalPlan::Join(mut join) = node else { return Ok(Transformed::no(node)) };
        let terms = join.filter.iter().flat_map(split_conjunction).cloned();
        let is_on_time = |term: &Expr| is_in(term) || super::TimeCondition::of(term).is_some();
        let (on_time, others): (Vec<_>, Vec<_>) = terms.partition(is_on_time);
        let Some(predicate) = conjunction(on_time).filter(|_| join.join_type == JoinType::Inner) else {
            return Ok(Transformed::no(LogicalPlan::Join(join)));
        };

        join.filter = conjunction(others);
        Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(LogicalPlan::Join(join)))?)))
    });
    Ok(lifted?.data)
}

/// Whether `value` calls a function such as `now()`, or has a [`ClockComparison`].
pub(super) fn reads_clock(value: &Expr) -> bool {
    let is_clock = |name: &str| NOW_FUNCTIONS.contains(&name) || CLOCK_FUNCTIONS.contains(&name);
    let found = value.exists(|part| Ok(matches!(part, Expr::ScalarFunction(call) if is_clock(call.name()))));
    found.unwrap_or(true) || is_in(value)
}

/// Whether a row that passes `condition` also passes it at each later time, as with `due <= now()`.
pub(super) fn stays_true(condition: &Expr) -> bool {
    match (ClockComparison::of(condition), condition) {
        (Some((comparison, _)), _) => {
            matches!(comparison.operator, Operator::Gt | Operator::GtEq)
                && comparison.steps.iter().all(|step| step.never_decreases())
        }
        (_, Expr::BinaryExpr(both)) if matches!(both.op, Operator::And | Operator::Or) => {
            stays_true(&both.left) && stays_true(&both.right)
        }
        _ => !reads_clock(condition),
    }
}

/// Whether any part of `predicate` is a [`ClockComparison`].
pub fn is_in(predicate: &Expr) -> bool {
    predicate.exists(|part| Ok(ClockComparison::of(part).is_some())).unwrap_or(true)
}

/// Whether DataFusion must not move the common subexpressions of a filter into a projection below it. A projection
/// cannot compute a comparison with the clock, and it would compute a term that can fail for the rows that a condition
/// on time excludes.
pub(crate) fn guards_a_term(plan: &LogicalPlan) -> bool {
    has_node(plan, |node| {
        let LogicalPlan::Filter(filter) = node else { return false };
        let is_on_time = |term: &Expr| ClockComparison::of(term).is_some() || super::TimeCondition::of(term).is_some();
        let terms = split_conjunction(&filter.predicate);
        let has_time = terms.iter().any(|term| is_on_time(term));
        let mut others = terms.into_iter().filter(|term| !is_on_time(term));
        others.any(|term| is_in(term) || has_time && crate::needs_guard(term, filter.input.schema()))
    })
}
