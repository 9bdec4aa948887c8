//! Constant intervals in a plan.

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, Operator};

/// The length of a day on which the offset of the time zone does not change.
const DAY_US: i64 = 86_400_000_000;

pub(super) fn literal(expression: &Expr) -> Option<&ScalarValue> {
    match expression {
        Expr::Alias(alias) => literal(&alias.expr),
        other => other.as_literal(),
    }
}

/// The least and the greatest amount that `interval` can add to a time. `day_variation_us` is the most by which local
/// days differ from multiples of 24 hours.
pub(super) fn length_range_us(interval: &ScalarValue, day_variation_us: i64) -> Option<(i64, i64)> {
    let ScalarValue::IntervalMonthDayNano(Some(interval)) = interval else { return None };
    let length = |month_days: i64| {
        let days = i64::from(interval.months) * month_days + i64::from(interval.days);
        days.checked_mul(DAY_US)?.checked_add(interval.nanoseconds / 1000)
    };

    let (short, long) = (length(28)?, length(31)?);
    let variation_us = if interval.months == 0 && interval.days == 0 { 0 } else { day_variation_us };
    Some((short.min(long).checked_sub(variation_us)?, short.max(long).checked_add(variation_us)?))
}

/// Splits `time + interval` or `time - interval` into the time, and the least and the greatest amount that is added to it.
pub(super) fn shifted_time(expression: &Expr, day_variation_us: i64) -> Option<(&Expr, (i64, i64))> {
    let (left, operator, right) = match expression {
        Expr::BinaryExpr(both) => (&*both.left, both.op, &*both.right),
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("operator+", [left, right]) => (left, Operator::Plus, right),
            ("operator-", [left, right]) => (left, Operator::Minus, right),
            _ => return None,
        },
        _ => return None,
    };

    let length = |operand| length_range_us(literal(operand)?, day_variation_us);
    match (length(left), operator, length(right)) {
        (_, Operator::Plus, Some(added)) => Some((left, added)),
        (Some(added), Operator::Plus, _) => Some((right, added)),
        (_, Operator::Minus, Some((least, greatest))) => Some((left, (greatest.checked_neg()?, least.checked_neg()?))),
        _ => None,
    }
}
