//! Recognizes the comparisons of the clock with a time of a row, such as
//! `at > date_trunc('day', now()) - INTERVAL '7 days'`.
//!
//! A materialized view must know in advance when such a condition will change for a row. So the side with `now()` is
//! translated into a list of [`ClockOperation`]s, or *steps*, here "round down to the day" and "subtract 7 days". Each
//! step can be inverted. A comparison in any other form is not recognized, and the view is refused.
//!
//! The steps must compute what the functions of `daybook_function` do. A test of the dataflow compares the two.
//!
//! `Type` is a PostgreSQL type, in the order `Date`, `Timestamp`, `Timestamptz`, so the greater of two is their common
//! type. Operators on times are calls with names such as `operator-`. The steps `ToLocal` and `ToInstant` convert
//! between an instant and the local time of a zone. `is_in` says whether an expression already has a `ClockComparison`.

use datafusion::arrow::datatypes::IntervalMonthDayNano;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::execution::SessionState;
use datafusion::logical_expr::utils::disjunction;
use datafusion::logical_expr::{
    Between, BinaryExpr, Expr, LogicalPlanBuilder, Operator, ScalarUDF, Signature, Volatility, binary_expr, cast, when,
};
use daybook_function::{NOW_FUNCTIONS, Type, overloaded};
use daybook_value::calendar::DAY_MICROS;
use daybook_value::{Unit, Zone};

use super::{ClockComparison, ClockOperation, is_in};
use crate::optimize::volatility;
use crate::subquery_order::Destination;
use crate::typing;

/// Limits the work for each row. With `DAYS_MAX`, it also keeps the steps far from an overflow.
const STEPS_MAX: usize = 32;
/// The longest interval, which is 1000 years.
const DAYS_MAX: i64 = 366_000;
/// The longest list after `IN`.
const LIST_ITEMS_MAX: usize = 64;
/// 1970-01-05 was a Monday.
const MONDAY_US: i64 = 4 * DAY_MICROS;

/// What is needed to interpret the operands in one condition.
pub(super) struct Operands<'a> {
    pub schema: &'a DFSchema,
    pub state: &'a SessionState,
    pub zone: &'a str,
}

/// A date or a timestamp that depends only on the clock.
struct ClockValue {
    text: String,
    kind: Type,
    steps: Vec<ClockOperation>,
    /// The time zone of the view.
    zone: Zone,
}

impl Operands<'_> {
    /// `condition` as calls of a [`ClockComparison`]. `None` if it is not a comparison with the clock that a view can follow.
    pub fn replacement(&self, condition: &Expr) -> Option<Expr> {
        let negate = |test: Expr, is_negated: bool| if is_negated { !test } else { test };
        match condition {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => self.comparison(left, *op, right),
            Expr::Between(Between { expr, negated, low, high }) => {
                let tests = self.pairs(expr, &[(Operator::GtEq, low), (Operator::LtEq, high)])?;
                Some(negate(tests.into_iter().reduce(Expr::and)?, *negated))
            }
            Expr::InList(own) if own.list.len() <= LIST_ITEMS_MAX => {
                let items = Vec::from_iter(own.list.iter().map(|item| (Operator::Eq, item)));
                Some(negate(disjunction(self.pairs(&own.expr, &items)?)?, own.negated))
            }
            Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
                ("operator@>", [range, time]) | ("operator<@", [time, range]) => self.containment(range, time),
                _ => None,
            },
            _ => None,
        }
    }

    /// Treats `period @> now()` as `now() BETWEEN first AND last`, with the first and the last time of the range.
    fn containment(&self, range: &Expr, time: &Expr) -> Option<Expr> {
        self.time_type(time)?;
        let end = |name: &'static str| overloaded(name, self.zone).call(vec![range.clone()]);
        let has_begun = self.comparison(time, Operator::GtEq, &end("daybook_first_time"))?;
        Some(has_begun.and(self.comparison(time, Operator::LtEq, &end("daybook_last_time"))?))
    }

    /// Compares `value` with each of `others`. `None` if no comparison is with the clock.
    fn pairs(&self, value: &Expr, others: &[(Operator, &Expr)]) -> Option<Vec<Expr>> {
        let replaced = Vec::from_iter(others.iter().map(|(operator, other)| self.comparison(value, *operator, other)));
        if replaced.iter().all(Option::is_none) {
            return None;
        }

        let tests = replaced.into_iter().zip(others).map(|(test, (operator, other))| {
            test.unwrap_or_else(|| binary_expr(value.clone(), *operator, Expr::clone(other)))
        });
        Some(tests.collect())
    }

    fn comparison(&self, left: &Expr, operator: Operator, right: &Expr) -> Option<Expr> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        if !matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq) {
            return None;
        }

        [(left, operator, right), (right, operator.swap()?, left)].into_iter().find_map(|(left, operator, right)| {
            match self.unified(left, right) {
                Some((clock, time)) => Some(self.call(clock, operator, time)),
                None => self.difference(left, operator, right),
            }
        })
    }

    /// Treats `now() - at < length` as `now() - length < at`, and `at - now() < length` as `now() + length > at`.
    fn difference(&self, difference: &Expr, operator: Operator, length: &Expr) -> Option<Expr> {
        let Expr::ScalarFunction(call) = difference else { return None };
        let ("operator-", [left, right]) = (call.name(), &call.args[..]) else { return None };
        let ((mut clock, time), operator, sign) = match self.unified(left, right) {
            Some(operands) => (operands, operator, -1),
            None => (self.unified(right, left)?, operator.swap()?, 1),
        };

        let added_us = sign * length_us(self.interval(length)?);
        clock.steps.push(ClockOperation::AddMicros(added_us));
        clock.text = format!("{} {added_us:+} us", clock.text);

        // A subtraction fails for an infinite time, so such a row must fail in the view too.
        let zero = overloaded("operator-", self.zone).call(vec![time.clone(), time.clone()]);
        Some(self.call(clock, operator, when(zero.is_not_null(), time).end().ok()?))
    }

    fn call(&self, clock: ClockValue, operator: Operator, time: Expr) -> Expr {
        let comparison = ClockComparison {
            name: format!("{} {operator} ", clock.text),
            zone: self.zone.to_owned(),
            steps: clock.steps,
            operator,
            signature: Signature::any(1, Volatility::Immutable),
        };
        ScalarUDF::new_from_impl(comparison).call(vec![time])
    }

    /// A value of the clock and a time of the row, converted to their common type.
    fn unified(&self, clock: &Expr, time: &Expr) -> Option<(ClockValue, Expr)> {
        if !clock.exists(|part| Ok(clock_type(part).is_some())).ok()? || !time.any_column_refs() || is_in(time) {
            return None;
        }

        let kind = self.time_type(time)?;
        let clock = self.clock_value(clock)?;
        let common = kind.clone().max(clock.kind.clone());
        // A conversion changes the point in time only if it leads to `timestamptz` in a zone other than UTC.
        let keeps_value = kind == common || common == Type::Timestamp || self.zone == "UTC";
        let time = if keeps_value { time.clone() } else { cast(time.clone(), common.data_type(self.zone)) };
        Some((clock.converted(common), time))
    }

    fn clock_value(&self, value: &Expr) -> Option<ClockValue> {
        if let Some(kind) = clock_type(value) {
            let zone = Zone::named(self.zone);
            let now = ClockValue { text: "now()".to_owned(), kind: Type::Timestamptz, steps: Vec::new(), zone };
            return Some(now.converted(kind));
        }

        let kind = self.time_type(value)?;
        let found = match value {
            Expr::Alias(alias) => self.clock_value(&alias.expr)?,
            Expr::Cast(cast) => self.clock_value(&cast.expr)?.converted(kind),
            Expr::ScalarFunction(call) => self.function_value(call.name(), &call.args, kind)?,
            _ => return None,
        };
        (found.steps.len() <= STEPS_MAX).then_some(found)
    }

    /// The value of a call whose result has the type `kind`.
    fn function_value(&self, name: &str, arguments: &[Expr], kind: Type) -> Option<ClockValue> {
        let clock = |argument: &Expr| Some(self.clock_value(argument)?.converted(kind.clone()));
        match (name, arguments) {
            ("date" | "timestamp" | "timestamptz", [time]) => clock(time),
            ("operator+", [left, right]) => match clock(left) {
                Some(time) => Some(time.plus(self.interval(right)?)),
                None => Some(clock(right)?.plus(self.interval(left)?)),
            },
            ("operator-", [time, length]) => Some(clock(time)?.plus(self.interval(length)?.checked_neg()?)),
            ("date_trunc", [unit, time]) => clock(time)?.truncated(&self.text(unit)?, None),
            ("date_trunc", [unit, time, zone]) => clock(time)?.truncated(&self.text(unit)?, Some(&self.text(zone)?)),
            ("timezone", [zone, time]) => self.clock_value(time)?.at_time_zone(&self.text(zone)?, kind),
            ("date_bin", [size, time]) => clock(time)?.binned(self.interval(size)?, 0),
            ("date_bin", [size, time, origin]) => match self.constant(origin, &kind)? {
                ScalarValue::TimestampMicrosecond(origin_us, _) => {
                    clock(time)?.binned(self.interval(size)?, origin_us?)
                }
                _ => None,
            },
            _ => None,
        }
    }

    fn time_type(&self, value: &Expr) -> Option<Type> {
        Some(Type::of_expr(value, self.schema)).filter(|kind| (Type::Date..=Type::Timestamptz).contains(kind))
    }

    /// A constant interval, or a constant number of days.
    fn interval(&self, value: &Expr) -> Option<IntervalMonthDayNano> {
        let interval = match Type::of_expr(value, self.schema) {
            Type::Int => IntervalMonthDayNano::new(0, self.constant(value, &Type::Int)?.try_into().ok()?, 0),
            // Beside a date, a string can also be a number of days.
            Type::Text if self.text(value)?.trim().parse::<i64>().is_ok() => return None,
            Type::Interval | Type::Text => match self.constant(value, &Type::Interval)? {
                ScalarValue::IntervalMonthDayNano(interval) => interval?,
                _ => return None,
            },
            _ => return None,
        };
        (i64::from(interval.months).abs() * 30 + i64::from(interval.days).abs() <= DAYS_MAX).then_some(interval)
    }

    fn text(&self, value: &Expr) -> Option<String> {
        if Type::of_expr(value, self.schema) != Type::Text {
            return None;
        }
        Some(self.constant(value, &Type::Text)?.try_as_str()??.to_lowercase())
    }

    /// Computes `value` as a query does. `None` if it is not a constant, or if it fails.
    fn constant(&self, value: &Expr, kind: &Type) -> Option<ScalarValue> {
        let data_type = kind.data_type(self.zone);
        if let Some(literal) = value.as_literal().filter(|literal| literal.data_type() == data_type) {
            return Some(literal.clone());
        }

        let plan = LogicalPlanBuilder::empty(true).project([cast(value.clone(), data_type)]).ok()?.build().ok()?;
        volatility::refuse(&plan).ok()?;
        let plan = typing::assign(plan, Destination::MaterializedView, self.zone, None).ok()?;
        let plan = self.state.optimize(&plan).ok()?;
        plan.expressions().pop()?.unalias_nested().data.as_literal().cloned()
    }
}

impl ClockValue {
    fn converted(mut self, kind: Type) -> Self {
        if kind == self.kind {
            return self;
        }

        if self.kind == Type::Timestamptz {
            self.steps.push(ClockOperation::ToLocal(self.zone));
        }
        match kind {
            Type::Date => self.steps.push(ClockOperation::Truncate { size_us: DAY_MICROS, origin_us: 0 }),
            Type::Timestamptz => self.steps.push(ClockOperation::ToInstant(self.zone)),
            _ => {}
        }
        Self { text: format!("{}({})", kind.name(), self.text), kind, ..self }
    }

    /// Adds the months and then the days in local time, and then the rest.
    fn plus(mut self, IntervalMonthDayNano { months, days, nanoseconds }: IntervalMonthDayNano) -> Self {
        if months != 0 {
            self.push_local(ClockOperation::AddMonths(months.into()), self.zone);
            self.text = format!("{} {months:+} months", self.text);
        }
        if days != 0 {
            self.push_local(ClockOperation::AddMicros(i64::from(days) * DAY_MICROS), self.zone);
            self.text = format!("{} {days:+} days", self.text);
        }
        if nanoseconds != 0 {
            self.steps.push(ClockOperation::AddMicros(nanoseconds / 1000));
            self.text = format!("{} {:+} us", self.text, nanoseconds / 1000);
        }
        self
    }

    fn truncated(mut self, unit: &str, zone_name: Option<&str>) -> Option<Self> {
        let zone = zone_name.map_or(Some(self.zone), Zone::of_text)?;
        match Unit::named(unit)? {
            Unit::Micros(size_us) if self.kind == Type::Timestamptz => {
                self.steps.push(ClockOperation::TruncateInstant { size_us, zone });
            }
            Unit::Micros(size_us) => self.steps.push(ClockOperation::Truncate { size_us, origin_us: 0 }),
            Unit::Days(days) => {
                self.push_local(ClockOperation::Truncate { size_us: days * DAY_MICROS, origin_us: MONDAY_US }, zone)
            }
            Unit::Months(months) => self.push_local(ClockOperation::TruncateMonths(months), zone),
        }

        let last_argument = zone_name.map(|name| format!(", '{name}'")).unwrap_or_default();
        Some(Self { text: format!("date_trunc('{unit}', {}{last_argument})", self.text), ..self })
    }

    /// Applies `AT TIME ZONE`, whose result has the type `kind`.
    fn at_time_zone(self, name: &str, kind: Type) -> Option<Self> {
        let zone = Zone::of_text(name)?;
        let (argument, step) = match kind {
            Type::Timestamp => (Type::Timestamptz, ClockOperation::ToLocal(zone)),
            _ => (Type::Timestamp, ClockOperation::ToInstant(zone)),
        };

        let mut value = self.converted(argument);
        value.steps.push(step);
        Some(Self { text: format!("timezone('{name}', {})", value.text), kind, ..value })
    }

    fn binned(mut self, size: IntervalMonthDayNano, origin_us: i64) -> Option<Self> {
        let size_us = length_us(size);
        if size.months != 0 || size_us <= 0 || [i64::MIN, i64::MAX].contains(&origin_us) {
            return None;
        }

        let origin_us = origin_us.rem_euclid(size_us);
        self.steps.push(ClockOperation::Truncate { size_us, origin_us });
        Some(Self { text: format!("date_bin({size_us} us, {}, {origin_us} us)", self.text), ..self })
    }

    /// Adds a step that applies to the local time in `zone`.
    fn push_local(&mut self, step: ClockOperation, zone: Zone) {
        match self.kind {
            Type::Timestamptz => {
                self.steps.extend([ClockOperation::ToLocal(zone), step, ClockOperation::ToInstant(zone)])
            }
            _ => self.steps.push(step),
        }
    }
}

/// The type of `value`, if it is a function that returns the current time or date.
fn clock_type(value: &Expr) -> Option<Type> {
    let Expr::ScalarFunction(call) = value else { return None };
    match call.name() {
        "current_date" => Some(Type::Date),
        name => NOW_FUNCTIONS.contains(&name).then_some(Type::Timestamptz),
    }
}

/// The length by which intervals are compared, with 30 days in a month and 24 hours in a day.
fn length_us(interval: IntervalMonthDayNano) -> i64 {
    (i64::from(interval.months) * 30 + i64::from(interval.days)) * DAY_MICROS + interval.nanoseconds / 1000
}
