//! Finds out when a group of `GROUP BY date_trunc('month', at)` is final, for `EMIT ON WINDOW CLOSE`.
//!
//! The bound of a column is a watermark plus a constant. Months differ in length, so with such a bound February would wait for
//! 31 days. This file computes the end of each group's period instead, and compares that with the bound of `at`.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, cast, lit};
use daybook_function::{overloaded, whole_months};
use daybook_value::Unit;

use super::emit::finality;
use super::finality::has_subquery;
use super::watermark::ColumnWatermark;
use super::{TimeCondition, clock, has_zone};
use crate::Names;

/// The period to which a key belongs.
struct Period {
    /// Computed from the key.
    end: Expr,
    /// The bound of the time that is divided into periods.
    bound: ColumnWatermark,
}

pub(super) struct CalendarGroups<'a> {
    pub names: &'a dyn Names,
    pub zone: &'a str,
}

impl CalendarGroups<'_> {
    /// The condition under which a row of `node` is final. `None` unless it computes aggregates by a period of the calendar.
    pub fn final_condition(&self, node: &LogicalPlan) -> Option<Expr> {
        let LogicalPlan::Aggregate(aggregate) = node else { return None };
        if aggregate.aggr_expr.is_empty() || has_subquery(node) {
            return None;
        }

        let keys = aggregate.group_expr.iter().zip(aggregate.schema.columns());
        let periods =
            Vec::from_iter(keys.filter_map(|(key, column)| self.period(key, &aggregate.input, column.into())));

        // The filter has one watermark, and the first period that ends closes the group.
        let relative = periods.iter().map(|own| own.bound.shifted(own.bound.greatest_offset_us().saturating_neg()));
        let watermark = relative.reduce(|all, next| all.least(&next))?;
        let ends = periods.into_iter().map(|own| (own.end, own.bound.greatest_offset_us().saturating_neg()));
        Some(TimeCondition::call(watermark, ends))
    }

    /// `value` is an expression over `rows`, and `key` is the same value in the result of the aggregate.
    fn period(&self, value: &Expr, rows: &LogicalPlan, key: Expr) -> Option<Period> {
        let of_time = |time: &Expr, end: Expr| {
            Some(Period { end, bound: finality(rows, self.names).watermark_of(time, rows.schema())? })
        };
        let plus = |start: Expr, months: i64, days: i64| {
            let length = ScalarValue::new_interval_mdn(months.try_into().ok()?, days.try_into().ok()?, 0);
            Some(overloaded("operator+", self.zone).call(vec![start, lit(length)]))
        };

        match value {
            Expr::Alias(alias) => self.period(&alias.expr, rows, key),
            Expr::Column(column) => self.period_of_column(rows.schema().maybe_index_of_column(column)?, rows, key),
            Expr::Cast(own) if *own.field.data_type() == DataType::Date32 => {
                let kind = own.expr.get_type(rows.schema()).ok().filter(|kind| has_zone(kind).is_some())?;
                let midnight = cast(key, kind);
                let is_truncated = matches!(&*own.expr, Expr::ScalarFunction(call) if call.name() == "date_trunc");
                let longer = self.period(&own.expr, rows, midnight.clone()).filter(|_| is_truncated);
                longer.or_else(|| of_time(&own.expr, plus(midnight, 0, 1)?))
            }
            Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
                ("date_trunc", [unit, time]) => match Unit::named(&unit.as_literal()?.try_as_str()??.to_lowercase())? {
                    Unit::Months(months) => of_time(time, plus(key, months, 0)?),
                    Unit::Days(days) => of_time(time, plus(key, 0, days)?),
                    Unit::Micros(_) => None,
                },
                ("tumble", [time, lengths @ ..]) if lengths.iter().all(|length| length.as_literal().is_some()) => {
                    whole_months(lengths.first()?.as_literal()?)?;
                    of_time(time, daybook_function::tumble_end().call([&[key], lengths].concat()))
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// Looks for the expression of a column, below the nodes that handle each row on its own.
    fn period_of_column(&self, column: usize, rows: &LogicalPlan, key: Expr) -> Option<Period> {
        match rows {
            _ if has_subquery(rows) || super::emit::is_filter(rows) => None,
            LogicalPlan::Projection(own) => self.period(&own.expr[column], &own.input, key),
            LogicalPlan::SubqueryAlias(own) => self.period_of_column(column, &own.input, key),
            LogicalPlan::Filter(own) if !clock::reads_clock(&own.predicate) => {
                self.period_of_column(column, &own.input, key)
            }
            _ => None,
        }
    }
}
