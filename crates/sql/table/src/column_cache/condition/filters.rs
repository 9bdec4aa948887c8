//! Derives from the filters of a scan a [`Condition`]: the ranges in which the values of single columns must be. The
//! scan compares these ranges with the minimum and maximum of each cached chunk of rows, and skips the chunks that
//! cannot match.
//!
//! `id = 7` gives the range from 7 to 7. But after planning, a column is often inside casts and calls. For a
//! `timestamptz` column, `at::date = '2026-03-02'` has become `date(at) = 20514`. So the derivation has three steps:
//!
//! 1. Find the `Operand`: the column, and the conversions that lead from it to the compared expression. Here, the time
//!    is shifted by the offset of a zone, and then divided by the length of a day.
//! 2. Turn the comparison into a range of the expression, here from day 20514 to day 20514.
//! 3. Undo the conversions from the last to the first. The division gives all microseconds of that day. The offset is
//!    not known here, so the shift adds one day on each side.
//!
//! The range can be too wide, because the plan still applies the filters. It must never be too narrow. So whatever this
//! file does not recognize counts as true for all rows.
//!
//! The limits of a range are *keys*: values that were converted to a number or to bytes which sort as in SQL. A type
//! without such a conversion "has no keys".
//!
//! `Condition` is defined in `condition.rs`. It is a tree of `All` (AND) and `Any` (OR) over tests of single columns.
//! `Within` says that a column has a value in one of its `Ranges`, each of which includes both its limits. `NUMERIC` is
//! our binary encoding of PostgreSQL's `numeric`.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, new_empty_array};
use datafusion::arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::logical_expr::{BinaryExpr, Case, Expr, Operator};
use daybook_function::{SearchTest, constant};
use daybook_value::NUMERIC;

use super::{Condition, KeyRange, Ranges};
use crate::column_cache::SearchIndex;
use crate::column_cache::key::{Key, after_prefix, for_each_key};

const DAY_MICROS: i128 = 86_400_000_000;
const TRUE: Condition = Condition::All(Vec::new());

/// An expression whose value is NULL, or increases with that of one column.
struct Operand {
    column: usize,
    data_type: DataType,
    /// The conversions that lead from the column to the expression, in that order.
    steps: Vec<Conversion>,
}

/// What a cast or a function does to the number that represents a value.
#[derive(Clone, Copy)]
enum Conversion {
    Multiplied(i128),
    /// Divided by this number, and rounded down.
    Divided(i128),
    /// Shifted by the offset of a time zone, which is less than a day.
    Shifted,
}

impl Condition {
    pub fn of_filters(filters: &[Expr], schema: &Schema, indexes: &[Arc<SearchIndex>]) -> Self {
        all(filters.iter().map(|filter| of_filter(filter, schema, indexes)))
    }
}

fn of_filter(filter: &Expr, schema: &Schema, indexes: &[Arc<SearchIndex>]) -> Condition {
    let compared = |value: &Expr, op: Operator, other: &Expr| comparison(value, op, &constant(other)?, schema);
    let is_equal = |value: &Expr, flag: i128| {
        let column =
            column_of(value, schema).filter(|column| *schema.field(*column).data_type() == DataType::Boolean)?;
        Some(Condition::Within(Ranges::new(column, vec![(Key::Number(flag), Key::Number(flag))])))
    };

    let found = match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => Some(all([left, right].into_iter().map(|term| of_filter(term, schema, indexes)))),
            Operator::Or => Some(any([left, right].into_iter().map(|term| of_filter(term, schema, indexes)))),
            _ => compared(left, *op, right).or_else(|| compared(right, op.swap()?, left)),
        },
        Expr::Between(range) if !range.negated => {
            let limits = [(Operator::GtEq, &range.low), (Operator::LtEq, &range.high)];
            Some(all(limits.into_iter().filter_map(|(op, limit)| compared(&range.expr, op, limit))))
        }
        Expr::InList(list) if !list.negated => {
            Some(any(list.list.iter().map(|value| compared(&list.expr, Operator::Eq, value).unwrap_or(TRUE))))
        }
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("array_has", [array, value]) => constant(array)
                .and_then(|array| comparison(value, Operator::Eq, &array.as_list_opt::<i32>()?.value(0), schema)),
            ("daybook_like", [value, pattern]) => prefix(value, pattern, schema),
            // This call returns its argument. The planner uses it to hide a list with a parameter or NULL from the
            // optimizer.
            ("daybook_optional", [hidden]) => Some(of_filter(hidden, schema, indexes)),
            _ => None,
        },
        Expr::Like(like)
            if !like.negated && !like.case_insensitive && matches!(like.escape_char, None | Some('\\')) =>
        {
            prefix(&like.expr, &like.pattern, schema)
        }
        Expr::IsNull(value) => column_of(value, schema).map(Condition::IsNull),
        Expr::IsNotNull(value) => column_of(value, schema).map(Condition::IsNotNull),
        Expr::Column(_) => is_equal(filter, 1),
        Expr::Not(value) => is_equal(value, 0),
        _ => None,
    };
    match of_index(filter, indexes) {
        Some(terms) => all([terms].into_iter().chain(found)),
        None => found.unwrap_or(TRUE),
    }
}

fn of_index(filter: &Expr, indexes: &[Arc<SearchIndex>]) -> Option<Condition> {
    let test = SearchTest::of(filter).filter(|_| !indexes.is_empty())?;
    let index = indexes.iter().find(|index| index.serves(&test))?;
    Some(Condition::Terms(Arc::clone(index), test.requirement()?))
}

/// The conjunction of `members`. It merges `x >= 5` and `x <= 9` into one range, because the scan estimates from the
/// width of a range how many rows match.
fn all(members: impl Iterator<Item = Condition>) -> Condition {
    let mut kept: Vec<Condition> = Vec::new();
    for member in members.flat_map(|member| if let Condition::All(inner) = member { inner } else { vec![member] }) {
        if let Condition::Within(Ranges { column, ranges, .. }) = &member
            && let [range] = &ranges[..]
            && let Some(earlier) = ranges_of(&mut kept, *column).filter(|earlier| earlier.ranges.len() == 1)
        {
            earlier.restrict(range);
        } else {
            kept.push(member);
        }
    }
    Condition::All(kept)
}

/// The disjunction of `members`. It merges the ranges of one column, because the optimizer turns a short `IN` list into
/// `OR`.
fn any(members: impl Iterator<Item = Condition>) -> Condition {
    let mut kept: Vec<Condition> = Vec::new();
    for member in members {
        if let Condition::Within(Ranges { column, ranges, .. }) = &member
            && let Some(earlier) = ranges_of(&mut kept, *column)
        {
            earlier.ranges.extend_from_slice(ranges);
        } else {
            kept.push(member);
        }
    }

    let sorted = kept.into_iter().map(|member| match member {
        Condition::Within(Ranges { column, ranges, .. }) => Condition::Within(Ranges::new(column, ranges)),
        other => other,
    });
    <[Condition; 1]>::try_from(Vec::from_iter(sorted)).map_or_else(Condition::Any, |[only]| only)
}

fn ranges_of(members: &mut [Condition], column: usize) -> Option<&mut Ranges> {
    members.iter_mut().find_map(|member| match member {
        Condition::Within(ranges) if ranges.column == column => Some(ranges),
        _ => None,
    })
}

/// The condition for `value op constant`, where any one of `constants` may match. `None` if it is not recognized.
fn comparison(value: &Expr, op: Operator, constants: &ArrayRef, schema: &Schema) -> Option<Condition> {
    let operand = operand(value, schema).filter(|operand| has_same_keys(&operand.data_type, constants.data_type()))?;
    let mut keys = Vec::new();
    for_each_key(constants.as_ref(), |key| keys.extend(key.map(|key| key.to_static())));

    let range = |key: Key<'static>| {
        let next = |step: i128| {
            if let Key::Number(number) = key { Key::Number(number.saturating_add(step)) } else { key.clone() }
        };
        let range = match op {
            _ if key == Key::NaN => return None,
            Operator::Eq => (key.clone(), key.clone()),
            Operator::Gt => (next(1), Key::Highest),
            Operator::GtEq => (key.clone(), Key::Highest),
            Operator::Lt => (Key::Lowest, next(-1)),
            Operator::LtEq => (Key::Lowest, key.clone()),
            _ => return None,
        };
        Some(operand.steps.iter().rev().fold(range, |range, step| step.before(range)))
    };

    let is_comparison = matches!(op, Operator::Eq | Operator::Gt | Operator::GtEq | Operator::Lt | Operator::LtEq);
    let ranges = keys.into_iter().map(range).collect::<Option<Vec<_>>>().filter(|_| is_comparison)?;
    Some(Condition::Within(Ranges::new(operand.column, ranges)))
}

/// The texts that begin like a pattern of LIKE.
fn prefix(value: &Expr, pattern: &Expr, schema: &Schema) -> Option<Condition> {
    let operand = operand(value, schema).filter(|operand| operand.data_type.is_string())?;
    let pattern = constant(pattern)?;
    let prefix = pattern.as_string_opt::<i32>()?.iter().next()??.split(['%', '_', '\\']).next()?.as_bytes();
    let range = (Key::Bytes(prefix.to_vec().into()), after_prefix(prefix));
    Some(Condition::Within(Ranges::new(operand.column, vec![range])))
}

fn column_of(expr: &Expr, schema: &Schema) -> Option<usize> {
    schema.index_of(&expr.try_as_col()?.name).ok()
}

fn operand(expr: &Expr, schema: &Schema) -> Option<Operand> {
    let (inner, data_type, steps) = match expr {
        Expr::Column(_) => {
            let column = column_of(expr, schema)?;
            let data_type = schema.field(column).data_type().clone();
            let has_keys = for_each_key(new_empty_array(&data_type).as_ref(), |_| {});
            return has_keys.then(|| Operand { column, data_type, steps: Vec::new() });
        }
        // The planner wraps the argument of a call that can fail in `CASE WHEN other conditions THEN value END`. The
        // result is the value or NULL, so a range of the result is a range of the value.
        Expr::Case(Case { expr: None, when_then_expr, else_expr: None }) => {
            return if let [(_, value)] = &when_then_expr[..] { operand(value, schema) } else { None };
        }
        Expr::Cast(cast) => {
            let inner = operand(&cast.expr, schema)?;
            let to = cast.field.data_type();
            let steps = steps_of_cast(&inner.data_type, to)?;
            (inner, to.clone(), steps)
        }
        Expr::ScalarFunction(call) => {
            let [argument] = &call.args[..] else { return None };
            let inner = operand(argument, schema)?;
            let (data_type, steps) = steps_of_call(call.name(), &inner.data_type)?;
            (inner, data_type, steps)
        }
        _ => return None,
    };
    Some(Operand { column: inner.column, data_type, steps: [inner.steps, steps].concat() })
}

/// The conversions of a cast. `None` if the cast can round a value. A cast that fails for some values is accepted.
fn steps_of_cast(from: &DataType, to: &DataType) -> Option<Vec<Conversion>> {
    let scale = |data_type: &DataType| match data_type {
        DataType::Decimal128(_, scale) => Some(i16::from(*scale)),
        DataType::Int16 | DataType::Int32 | DataType::Int64 => Some(0),
        _ => None,
    };

    match (from, to) {
        (DataType::Float32, DataType::Float64) => Some(Vec::new()),
        _ if has_same_keys(from, to) => Some(Vec::new()),
        _ => Some(vec![Conversion::Multiplied(10_i128.checked_pow(u32::try_from(scale(to)? - scale(from)?).ok()?)?)]),
    }
}

/// The type of the result of one of our functions, and how it follows from the argument.
fn steps_of_call(name: &str, argument: &DataType) -> Option<(DataType, Vec<Conversion>)> {
    use Conversion::{Divided, Multiplied, Shifted};
    use DataType::{Date32, Timestamp};
    const MICROS: TimeUnit = TimeUnit::Microsecond;

    Some(match (name, argument) {
        // The planner wraps numbers in these functions to compare them as PostgreSQL does. They keep the order.
        ("sort_key" | "comparison_key", _) if *argument == NUMERIC => (DataType::Binary, Vec::new()),
        ("sort_key", _) if argument.is_floating() => (argument.clone(), Vec::new()),
        ("timestamp", Date32) => (Timestamp(MICROS, None), vec![Multiplied(DAY_MICROS)]),
        ("timestamp", Timestamp(MICROS, _)) => (Timestamp(MICROS, None), vec![Shifted]),
        ("timestamptz", Date32) => (Timestamp(MICROS, Some("UTC".into())), vec![Multiplied(DAY_MICROS), Shifted]),
        ("timestamptz", Timestamp(MICROS, _)) => (Timestamp(MICROS, Some("UTC".into())), vec![Shifted]),
        ("date", Timestamp(MICROS, None)) => (Date32, vec![Divided(DAY_MICROS)]),
        ("date", Timestamp(MICROS, Some(_))) => (Date32, vec![Shifted, Divided(DAY_MICROS)]),
        _ => return None,
    })
}

/// Whether the keys of these types can be compared, and have the order of the plan's operators.
fn has_same_keys(left: &DataType, right: &DataType) -> bool {
    match (left, right) {
        (DataType::Timestamp(left, Some(_)), DataType::Timestamp(right, Some(_))) => left == right,
        // An operator would also compare the scale.
        _ if *left == NUMERIC => false,
        _ => left == right || left.is_string() && right.is_string(),
    }
}

impl Conversion {
    /// Undoes the conversion: returns a range with all numbers that it converts to a number in `range`. The extremes of
    /// 64 bits are the infinite times, which conversions keep.
    fn before(self, range: KeyRange) -> KeyRange {
        const FIRST: i128 = i64::MIN as i128;
        const LAST: i128 = i64::MAX as i128;

        let from = match (range.0, self) {
            (Key::Number(..=FIRST), _) => Key::Lowest,
            (Key::Number(from), Self::Multiplied(factor)) => Key::Number(-(-from).div_euclid(factor)),
            (Key::Number(from), Self::Divided(divisor)) => Key::Number(from.saturating_mul(divisor).min(LAST)),
            (Key::Number(from), Self::Shifted) => Key::Number(from - DAY_MICROS),
            (other, _) => other,
        };
        let to = match (range.1, self) {
            (Key::Number(LAST..), _) => Key::Highest,
            (Key::Number(to), Self::Multiplied(factor)) => Key::Number(to.div_euclid(factor)),
            (Key::Number(to), Self::Divided(divisor)) => {
                Key::Number((to + 1).saturating_mul(divisor).saturating_sub(1).max(FIRST))
            }
            (Key::Number(to), Self::Shifted) => Key::Number(to + DAY_MICROS),
            (other, _) => other,
        };
        (from.clone(), to.max(from))
    }
}
