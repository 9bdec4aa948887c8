//! Replaces the comparisons with `now()` in the filters of a materialized view.
//!
//! The operator needs a fixed distance between the clock and a row's time. In a time zone with daylight saving, days and
//! local times have none, so comparisons that use them are not replaced.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, JoinType, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Between, BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, cast};
use daybook_function::NOW_FUNCTIONS;

use super::TimeConditionKind::{ClockBefore, ClockReached};
use super::{TimeCondition, day_variation_us, has_days, has_zone, plus_constant};
use crate::typing::has_node;
use crate::{needs_guard, transform_plan};

/// The clock and the times that are compared with it are not affected by changes of a time zone before this year.
const FIRST_CLOCK_YEAR: i64 = 2020;

/// Other uses of `now()` remain, and are refused later.
pub(crate) fn replace_comparisons(plan: LogicalPlan, zone: &str) -> Result<LogicalPlan> {
    let replaced = transform_plan(plan, &mut |node| {
        let LogicalPlan::Filter(mut filter) = node else { return Ok(Transformed::no(node)) };
        let Some(predicate) = condition(&filter.predicate, filter.input.schema(), zone) else {
            return Ok(Transformed::no(LogicalPlan::Filter(filter)));
        };

        filter.predicate = predicate;
        Ok(Transformed::yes(LogicalPlan::Filter(filter)))
    });
    Ok(replaced?.data)
}

/// The optimizer makes a condition on both sides of an inner join a part of the join. This puts it above the join again.
pub(crate) fn lift_from_joins(plan: LogicalPlan) -> Result<LogicalPlan> {
    let lifted = transform_plan(plan, &mut |node| {
        let LogicalPlan::Join(mut join) = node else { return Ok(Transformed::no(node)) };
        let terms = join.filter.iter().flat_map(split_conjunction).cloned();
        let (on_time, others): (Vec<_>, Vec<_>) = terms.partition(|term| TimeCondition::of(term).is_some());
        let Some(predicate) = conjunction(on_time).filter(|_| join.join_type == JoinType::Inner) else {
            return Ok(Transformed::no(LogicalPlan::Join(join)));
        };

        join.filter = conjunction(others);
        Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(LogicalPlan::Join(join)))?)))
    });
    Ok(lifted?.data)
}

/// Whether a term of `predicate` is a condition on time.
pub(crate) fn is_in(predicate: &Expr) -> bool {
    split_conjunction(predicate).into_iter().any(|term| TimeCondition::of(term).is_some())
}

/// Whether a condition on time protects a term that can fail. Common subexpressions must then stay in their filter.
pub(crate) fn guards_a_term(plan: &LogicalPlan) -> bool {
    has_node(plan, |node| {
        let LogicalPlan::Filter(filter) = node else { return false };
        let can_fail = |term: &Expr| TimeCondition::of(term).is_none() && needs_guard(term, filter.input.schema());
        is_in(&filter.predicate) && split_conjunction(&filter.predicate).into_iter().any(can_fail)
    })
}

/// `None` if nothing is replaced.
fn condition(predicate: &Expr, schema: &DFSchema, zone: &str) -> Option<Expr> {
    match predicate {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            match (condition(left, schema, zone), condition(right, schema, zone)) {
                (None, None) => None,
                (first, second) => {
                    Some(first.unwrap_or_else(|| Expr::clone(left)).and(second.unwrap_or_else(|| Expr::clone(right))))
                }
            }
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            comparison(left, *op, right, schema, zone).or_else(|| comparison(right, op.swap()?, left, schema, zone))
        }
        Expr::Between(Between { expr, negated: false, low, high }) => {
            let [value, low, high] = [expr, low, high].map(|operand| Expr::clone(operand));
            condition(&value.clone().gt_eq(low).and(value.lt_eq(high)), schema, zone)
        }
        _ => None,
    }
}

fn comparison(clock: &Expr, operator: Operator, time: &Expr, schema: &DFSchema, zone: &str) -> Option<Expr> {
    let offset_us = clock_offset_us(clock).filter(|_| time.any_column_refs())?;
    let instant = DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into()));
    if is_local(clock) && day_variation_us(&instant, FIRST_CLOCK_YEAR) > 0 {
        return None;
    }

    let time = match time.get_type(schema).ok()? {
        DataType::Date32 => cast(time.clone(), instant),
        other if has_zone(&other)? || zone == "UTC" => time.clone(),
        _ => cast(time.clone(), instant),
    };

    let (kind, later_us) = match operator {
        Operator::GtEq => (ClockReached, 0_i64),
        Operator::Gt => (ClockReached, 1),
        Operator::Lt => (ClockBefore, 0),
        Operator::LtEq => (ClockBefore, 1),
        _ => return None,
    };
    Some(TimeCondition::call(kind, [(time, later_us.checked_sub(offset_us)?)]))
}

/// The constant by which `time` is after `now()`.
fn clock_offset_us(time: &Expr) -> Option<i64> {
    match time {
        Expr::ScalarFunction(call) if NOW_FUNCTIONS.contains(&call.name()) => Some(0),
        Expr::Alias(alias) => clock_offset_us(&alias.expr),
        Expr::Cast(cast) => has_zone(cast.field.data_type()).and_then(|_| clock_offset_us(&cast.expr)),
        _ => plus_constant(time).and_then(|(time, offset_us)| clock_offset_us(time)?.checked_add(offset_us)),
    }
}

/// Whether an expression that [`clock_offset_us`] accepts adds days, or converts the clock to a local time.
fn is_local(clock: &Expr) -> bool {
    let found = clock.exists(|part| {
        Ok(has_days(part) || matches!(part, Expr::Cast(cast) if has_zone(cast.field.data_type()) == Some(false)))
    });
    found.unwrap_or(true)
}
