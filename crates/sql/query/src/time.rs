//! Conditions in a plan that depend on the log's clock (`now()`) or on a *watermark*, the time up to which a table
//! assumes that all records have arrived. An example is "the window of this row has closed".
//!
//! The values of these conditions change while their arguments stay the same, so the optimizer must not evaluate them.
//! They are calls of a [`TimeCondition`] or a [`clock::ClockComparison`]. A view computes these with an operator, and a
//! query replaces them once its position is known.

mod calendar_groups;
pub(crate) mod clock;
pub(crate) mod emit;
pub(crate) mod finality;
pub(crate) mod intervals;
pub(crate) mod watermark;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use daybook_function::fixed_length_us;
use daybook_value::calendar::{DAY_MICROS, HOUR_MICROS, MINUTE_MICROS, SECOND_MICROS};
use daybook_value::{Zone, interval_of_text};

use self::watermark::ColumnWatermark;

/// Stands for `EMIT ON WINDOW CLOSE` until the query has a plan.
pub(crate) const EMIT_MARK: &str = "daybook_emit_on_window_close";
/// Precedes the aliases of the columns that a time window adds, until names are resolved.
pub(crate) const WINDOW_MARK: &str = "daybook_added_";
/// `late_rows(t)` is the relation `t` of this schema.
pub(crate) const LATE_ROWS_SCHEMA: &str = "daybook_late_rows";
/// `row_versions(t)` is the relation `t` of this schema.
pub(crate) const ROW_VERSIONS_SCHEMA: &str = "daybook_row_versions";
/// Earlier changes of a time zone are ignored for event times, because they would delay the end of every window.
const FIRST_EVENT_YEAR: i64 = 1970;

/// If the parser has made `schema` for the argument of a function: the schema of that function, and the written one.
pub(crate) fn split_function_schema(schema: &str) -> Option<(&'static str, Option<&str>)> {
    let (own, written) = schema.split_once('.').map_or((schema, None), |(own, written)| (own, Some(written)));
    let function = [LATE_ROWS_SCHEMA, ROW_VERSIONS_SCHEMA].into_iter().find(|known| *known == own)?;
    Some((function, written))
}

/// Whether a watermark has reached a row's time. The row's time is the least sum of an argument and its offset.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct TimeCondition {
    pub watermark: ColumnWatermark,
    pub offsets_us: Vec<i64>,
    signature: Signature,
}

impl TimeCondition {
    /// The condition that `expression` calls, with its arguments.
    pub fn of(expression: &Expr) -> Option<(&Self, &[Expr])> {
        let Expr::ScalarFunction(call) = expression else { return None };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }

    fn call(watermark: ColumnWatermark, times: impl IntoIterator<Item = (Expr, i64)>) -> Expr {
        let (arguments, offsets_us) = times.into_iter().unzip();
        ScalarUDF::new_from_impl(Self {
            watermark,
            offsets_us,
            signature: Signature::variadic_any(Volatility::Immutable),
        })
        .call(arguments)
    }
}

impl ScalarUDFImpl for TimeCondition {
    fn name(&self) -> &str {
        "window_closed"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        plan_err!("EMIT ON WINDOW CLOSE needs a time from the input of the query")
    }
}

/// A column and an offset whose sum is at most `time`, or at most each element if `time` is a list.
fn lower_bound(time: &Expr, schema: &DFSchema) -> Option<(usize, i64)> {
    // For example, `date_trunc('hour', at)` is at least `at` minus one hour plus a microsecond. `tumble`, `hop` and
    // `cumulate` compute the bounds of time windows. The offsets of nested calls add up.
    let mut uses_local_days = false;
    let (inner, offset_us) = match time {
        Expr::Column(column) => return Some((schema.maybe_index_of_column(column)?, 0)),
        Expr::Alias(alias) => return lower_bound(&alias.expr, schema),
        Expr::Cast(cast) if has_zone(&cast.expr.get_type(schema).ok()?)? == has_zone(cast.field.data_type())? => {
            (&*cast.expr, 0)
        }
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("tumble", [time, size, ..]) | ("hop", [time, _, size]) | ("date_bin", [size, time, ..]) => {
                (time, 1 - constant_length_us(size)?)
            }
            ("tumble_end" | "cumulate", [time, ..]) => (time, 1),
            ("daybook_range_key", [time]) => (time, 0),
            ("hop_end", [start, size]) => (start, constant_length_us(size)?),
            ("date_trunc", [unit, time]) => {
                uses_local_days = unit_us(unit)? == DAY_MICROS;
                (time, 1 - unit_us(unit)?)
            }
            _ => {
                uses_local_days = call.args.iter().any(has_days);
                plus_constant(time)?
            }
        },
        _ => return None,
    };

    let (column, inner_offset_us) = lower_bound(inner, schema)?;
    let data_type = inner.get_type(schema).ok()?;
    has_zone(&data_type)?;

    let variation_us = if uses_local_days { day_variation_us(&data_type, FIRST_EVENT_YEAR) } else { 0 };
    Some((column, inner_offset_us.checked_add(offset_us)?.checked_sub(variation_us)?))
}

/// By how much local days of a timestamp of this type can differ from multiples of 24 hours, from `first_year` on.
pub fn day_variation_us(data_type: &DataType, first_year: i64) -> i64 {
    match data_type {
        DataType::Timestamp(_, Some(zone)) => Zone::named(zone).offset_spread_us(first_year),
        _ => 0,
    }
}

/// Whether `interval` is a constant with days, whose length depends on the time zone.
fn has_days(interval: &Expr) -> bool {
    match interval.as_literal() {
        Some(ScalarValue::IntervalMonthDayNano(Some(interval))) => interval.days != 0,
        Some(other) => {
            let text = other.try_as_str().flatten();
            text.is_some_and(|text| interval_of_text(text, "second").is_ok_and(|interval| interval.days != 0))
        }
        None => false,
    }
}

/// The microseconds of a constant interval without months.
pub fn constant_length_us(interval: &Expr) -> Option<i64> {
    fixed_length_us(interval.as_literal()?).ok()?
}

/// Splits `time ± interval`.
fn plus_constant(sum: &Expr) -> Option<(&Expr, i64)> {
    let Expr::ScalarFunction(call) = sum else { return None };
    match (call.name(), &call.args[..]) {
        ("operator+", [interval @ Expr::Literal(..), time] | [time, interval]) => {
            Some((time, constant_length_us(interval)?))
        }
        ("operator-", [time, interval]) => Some((time, -constant_length_us(interval)?)),
        _ => None,
    }
}

fn unit_us(unit: &Expr) -> Option<i64> {
    match &*unit.as_literal()?.try_as_str()??.to_lowercase() {
        "second" => Some(SECOND_MICROS),
        "minute" => Some(MINUTE_MICROS),
        "hour" => Some(HOUR_MICROS),
        "day" => Some(DAY_MICROS),
        _ => None,
    }
}

/// `None` if the type is not a timestamp.
fn has_zone(data_type: &DataType) -> Option<bool> {
    if let DataType::Timestamp(TimeUnit::Microsecond, zone) = data_type { Some(zone.is_some()) } else { None }
}
