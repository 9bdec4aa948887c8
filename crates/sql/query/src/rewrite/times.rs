//! Rewrites the syntax for dates, times and intervals that DataFusion lacks or reads differently from PostgreSQL: casts
//! such as `'today'::date`, interval constants, `EXTRACT` and `OVERLAPS`. Most of these become calls of our own
//! functions.

use datafusion::sql::sqlparser::ast::{BinaryOperator, DataType, Expr, Interval, Value};
use daybook_function::time_input_error;
use daybook_types::is_space;
use daybook_value::{Unit, interval_of_text};

use super::literals::{string, text};
use super::rows;
use super::synonyms::cast;
use crate::SqlError;
use crate::build::call;

/// Rewrites casts to these types, interval constants, `EXTRACT` and `OVERLAPS`.
pub(super) fn rewrite(expr: &mut Expr) -> Result<(), SqlError> {
    let replacement = match &*expr {
        Expr::Cast { expr: value, data_type, .. } => converted(value, data_type)?,
        Expr::TypedString(typed) => converted(&Expr::Value(typed.value.clone()), &typed.data_type)?,
        Expr::Interval(own) if string(&own.value).is_some() => {
            let fields: Vec<_> = own.leading_field.iter().chain(&own.last_field).map(ToString::to_string).collect();
            let value = interval(&own.value, (!fields.is_empty()).then(|| fields.join(" to ")))?;
            Some(rounded(value, own.fractional_seconds_precision.or(own.leading_precision)))
        }
        Expr::Extract { field, expr: time, .. } => {
            let field = field.to_string().trim_matches(['\'', '"']).to_lowercase();
            // The digit in the name is the number of decimal places of the result.
            let function = match (Unit::named(&field), &*field) {
                (Some(Unit::Micros(1_000_000)), _) | (_, "epoch") => "extract6",
                (Some(Unit::Micros(1000)), _) => "extract3",
                _ => "extract",
            };
            Some(call(function, vec![text(&field), (**time).clone()]))
        }
        Expr::BinaryOp { left, op: BinaryOperator::Overlaps, right } => {
            Some(call("overlaps", [period(left)?, period(right)?].concat()))
        }
        _ => None,
    };
    if let Some(replacement) = replacement {
        *expr = replacement;
    }
    Ok(())
}

fn converted(value: &Expr, to: &DataType) -> Result<Option<Expr>, SqlError> {
    let decimal_places = match to {
        DataType::Interval { fields, precision } => {
            return Ok(Some(rounded(interval(value, fields.as_ref().map(ToString::to_string))?, *precision)));
        }
        DataType::Timestamp(decimal_places, _) | DataType::Time(decimal_places, _) => *decimal_places,
        DataType::Date => None,
        _ => return Ok(None),
    };
    let day = |op, days| rows::binary(cast(call("now", vec![]), DataType::Date), op, number(days));
    let value = match string(value).map(|word| word.trim_matches(is_space).to_lowercase()).as_deref() {
        Some("now") => call("now", vec![]),
        Some("today") => day(BinaryOperator::Plus, 0),
        Some("tomorrow") => day(BinaryOperator::Plus, 1),
        Some("yesterday") => day(BinaryOperator::Minus, 1),
        _ if decimal_places.is_none() => return Ok(None),
        _ => value.clone(),
    };
    Ok(Some(rounded(cast(value, to.clone()), decimal_places)))
}

/// A constant remains a literal, which a window frame requires. It is written in units that Arrow reads correctly.
fn interval(value: &Expr, fields: Option<String>) -> Result<Expr, SqlError> {
    let fields = fields.map_or_else(|| "second".to_owned(), |fields| fields.to_lowercase());
    let Some(written) = string(value) else {
        let whole = cast(value.clone(), DataType::Interval { fields: None, precision: None });
        let last = fields.rsplit(' ').next().filter(|last| *last != "second");
        return Ok(last.into_iter().fold(whole, |whole, last| call("date_trunc", vec![text(last), whole])));
    };
    let read = interval_of_text(written, &fields).map_err(|error| time_input_error(error, "interval", written))?;
    Ok(Expr::Interval(Interval {
        value: text(&format!("{} months {} days {} microseconds", read.months, read.days, read.nanoseconds / 1000))
            .into(),
        leading_field: None,
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    }))
}

fn rounded(value: Expr, decimal_places: Option<u64>) -> Expr {
    if let Some(decimal_places @ 0..6) = decimal_places {
        call("round_seconds", vec![value, number(decimal_places)])
    } else {
        value
    }
}

fn number(value: u64) -> Expr {
    Expr::value(Value::Number(value.to_string(), false))
}

/// The start and the end of one side of `OVERLAPS`. The start is copied, so it must not be random or too large.
fn period(row: &Expr) -> Result<[Expr; 2], SqlError> {
    let Some(columns) = rows::columns(row).filter(|columns| columns.len() == 2) else {
        return Err(SqlError::syntax("each side of OVERLAPS needs a start, and an end or a length"));
    };
    rows::check_repeatable(columns.clone())?;
    Ok([columns[0].clone(), call("period_end", columns)])
}
