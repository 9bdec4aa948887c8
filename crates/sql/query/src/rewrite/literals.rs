//! Time, interval and array literals that PostgreSQL accepts but Arrow does not.

use datafusion::arrow::compute::kernels::cast_utils::{
    IntervalParseConfig, IntervalUnit, parse_interval_month_day_nano, parse_interval_month_day_nano_config,
};
use datafusion::arrow::datatypes::IntervalMonthDayNano;
use datafusion::sql::sqlparser::ast::{BinaryOperator, DataType, DateTimeField, Expr, Interval, Value, ValueWithSpan};

use crate::SqlError;
use crate::functions::interval_of_text;

/// Rewrites the text of a literal that is cast to `data_type`.
pub(super) fn literal(data_type: &DataType, value: &mut Value) {
    let Value::SingleQuotedString(text) = value else { return };
    match data_type {
        DataType::Timestamp(..) | DataType::TimestampNtz(_) => *text = with_seconds(text),
        DataType::Custom(name, _) if name.to_string().eq_ignore_ascii_case("timestamptz") => *text = with_seconds(text),
        // Arrow evaluates the arguments of table functions, so it must read the text correctly.
        DataType::Interval { .. } => {
            if let Ok(value) = interval_of_text(text, "second")
                && parse_interval_month_day_nano(text).ok() != Some(value)
            {
                *text = in_whole_units(value);
            }
        }
        _ => {}
    }
}

/// The text of a string constant.
pub(super) fn string(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text),
            ..
        }) => Some(text),
        _ => None,
    }
}

/// `x = ANY('{a,b}')` as `x IN ('a', 'b')`, where the elements take the type of `x`. Likewise for `<> ALL`.
pub(super) fn any_as_list(expr: &mut Expr) -> Result<(), SqlError> {
    let negated = matches!(expr, Expr::AllOp { .. });
    let (Expr::AnyOp { left, compare_op, right, .. } | Expr::AllOp { left, compare_op, right }) = &*expr else {
        return Ok(());
    };
    let Some(list) = string(right).map(array).transpose()? else { return Ok(()) };
    if *compare_op != if negated { BinaryOperator::NotEq } else { BinaryOperator::Eq } {
        return Err(SqlError::unsupported("only = ANY and <> ALL accept an array literal without a type")
            .with_hint("add a cast, as in '{1,2}'::int[]"));
    }
    *expr = if list.is_empty() {
        Expr::value(Value::Boolean(negated))
    } else {
        Expr::InList { expr: left.clone(), list, negated }
    };
    Ok(())
}

/// `{1,2}`, the text of an array, as `'1', '2'`.
pub(super) fn array(text: &str) -> Result<Vec<Expr>, SqlError> {
    Ok(array_elements(text)?
        .into_iter()
        .map(|item| Expr::value(item.map_or(Value::Null, Value::SingleQuotedString)))
        .collect())
}

/// The elements in the text of a one-dimensional array.
pub(crate) fn array_elements(text: &str) -> Result<Vec<Option<String>>, SqlError> {
    let malformed = || SqlError::new("22P02", format!("malformed array literal: \"{text}\""));
    let inner = text.trim().strip_prefix('{').and_then(|text| text.strip_suffix('}')).ok_or_else(malformed)?;
    let mut items = Vec::new();
    let mut characters = inner.chars();
    let mut continues = !inner.trim().is_empty();
    while continues {
        let (mut item, mut is_quoted, mut was_quoted) = (String::new(), false, false);
        continues = false;
        while let Some(character) = characters.next() {
            match character {
                '"' => (is_quoted, was_quoted) = (!is_quoted, true),
                '\\' => item.extend(characters.next()),
                ',' if !is_quoted => {
                    continues = true;
                    break;
                }
                '{' | '}' if !is_quoted => {
                    let message = "multidimensional array literals are not supported";
                    return Err(SqlError::new("0A000", message).with_hint("write ARRAY[ARRAY[1, 2], ARRAY[3, 4]]"));
                }
                space if space.is_whitespace() && !is_quoted && (was_quoted || item.is_empty()) => {}
                other => item.push(other),
            }
        }
        let item = if was_quoted { item } else { item.trim().to_owned() };
        if is_quoted || (item.is_empty() && !was_quoted) {
            return Err(malformed());
        }
        let is_null = !was_quoted && item.eq_ignore_ascii_case("null");
        items.push((!is_null).then_some(item));
    }
    Ok(items)
}

/// Rewrites `INTERVAL '…'` unless Arrow already reads it correctly.
pub(super) fn interval_literal(interval: &mut Interval) -> Result<(), SqlError> {
    let Some(text) = string(&interval.value) else { return Ok(()) };
    // DataFusion refuses MINUTE TO SECOND, in which 1:30 has another meaning.
    if interval.leading_field == Some(DateTimeField::Minute) && interval.last_field.is_some() {
        return Ok(());
    }
    let field = interval.last_field.as_ref().or(interval.leading_field.as_ref()).map(ToString::to_string);
    let value = interval_of_text(text, field.as_deref().unwrap_or("second"))?;
    let original = field.map_or_else(|| text.to_owned(), |field| format!("{text} {field}"));
    let by_arrow = parse_interval_month_day_nano_config(&original, IntervalParseConfig::new(IntervalUnit::Second));
    if interval.last_field.is_some() || by_arrow.ok() != Some(value) {
        *interval.value = Expr::value(Value::SingleQuotedString(in_whole_units(value)));
        (interval.leading_field, interval.last_field) = (None, None);
    }
    Ok(())
}

fn in_whole_units(value: IntervalMonthDayNano) -> String {
    format!("{} months {} days {} microseconds", value.months, value.days, value.nanoseconds / 1000)
}

/// Adds the missing seconds to a time such as `2024-05-06 07:08`.
pub fn with_seconds(text: &str) -> String {
    let trimmed = text.trim();
    let Some(time) = trimmed.find([' ', 'T']).map(|at| at + 1) else { return text.to_owned() };
    let clock = &trimmed[time..];
    let end = clock.find(|c: char| !c.is_ascii_digit() && c != ':').unwrap_or(clock.len());
    if clock[..end].matches(':').count() == 1 && !clock[..end].ends_with(':') {
        format!("{}{}:00{}", &trimmed[..time], &clock[..end], &clock[end..])
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests;
