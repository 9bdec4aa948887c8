//! Computes how much a constant interval can add to a time. A month has 28 to 31 days, and a local day can have 23 or
//! 25 hours, so the answer is a range. The planner needs it to derive a safe bound for `at + INTERVAL '1 month'` from
//! the watermark of `at`.

use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator};
use daybook_value::calendar::DAY_MICROS;
use daybook_value::interval_of_text;

use super::day_variation_us;

/// No time zone has changed its offset before this year.
const FIRST_ZONE_YEAR: i64 = 1840;

/// The value of a constant, which can have an alias.
pub fn literal(expression: &Expr) -> Option<&ScalarValue> {
    match expression {
        Expr::Alias(alias) => literal(&alias.expr),
        other => other.as_literal(),
    }
}

/// The least and the greatest amount that `interval` can add to a time. `day_variation_us` is the most by which local
/// days differ from multiples of 24 hours.
pub fn length_range_us(interval: &ScalarValue, day_variation_us: i64) -> Option<(i64, i64)> {
    let interval = match interval {
        ScalarValue::IntervalMonthDayNano(interval) => (*interval)?,
        text => interval_of_text(text.try_as_str()??, "second").ok()?,
    };
    let length = |month_days: i64| {
        let days = i64::from(interval.months) * month_days + i64::from(interval.days);
        days.checked_mul(DAY_MICROS)?.checked_add(interval.nanoseconds / 1000)
    };

    let short = length(28)?;
    let long = length(31)?;
    let variation_us = if interval.months == 0 && interval.days == 0 { 0 } else { day_variation_us };
    Some((short.min(long).checked_sub(variation_us)?, short.max(long).checked_add(variation_us)?))
}

/// Splits `time + interval` or `time - interval` into the time, and the least and the greatest amount that is added to it.
pub fn shifted_time<'a>(expression: &'a Expr, schema: &DFSchema) -> Option<(&'a Expr, (i64, i64))> {
    let (left, operator, right) = match expression {
        Expr::BinaryExpr(both) => (&*both.left, both.op, &*both.right),
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("operator+", [left, right]) => (left, Operator::Plus, right),
            ("operator-", [left, right]) => (left, Operator::Minus, right),
            _ => return None,
        },
        _ => return None,
    };

    let variation_us = day_variation_us(&expression.get_type(schema).ok()?, FIRST_ZONE_YEAR);
    let length = |operand| length_range_us(literal(operand)?, variation_us);
    match (length(left), operator, length(right)) {
        (_, Operator::Plus, Some(added)) => Some((left, added)),
        (Some(added), Operator::Plus, _) => Some((right, added)),
        (_, Operator::Minus, Some((least, greatest))) => Some((left, (greatest.checked_neg()?, least.checked_neg()?))),
        _ => None,
    }
}
