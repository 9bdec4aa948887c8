//! Time and interval literals that PostgreSQL accepts but Arrow does not.

use datafusion::sql::sqlparser::ast::{Array, DataType, Expr, Value};
use daybook_types::interval_in_words;

use crate::SqlError;

/// Rewrites the text of a literal that is cast to `data_type`.
pub(super) fn literal(data_type: &DataType, value: &mut Value) {
    let Value::SingleQuotedString(text) = value else { return };
    match data_type {
        DataType::Timestamp(..) | DataType::TimestampNtz(_) => *text = with_seconds(text),
        DataType::Custom(name, _) if name.to_string().eq_ignore_ascii_case("timestamptz") => *text = with_seconds(text),
        DataType::Interval { .. } => *text = interval_in_words(text),
        _ => {}
    }
}

/// `{1,2}`, the text of an array, as `ARRAY['1', '2']`.
pub(super) fn array(text: &str) -> Result<Expr, SqlError> {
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
                other => item.push(other),
            }
        }
        let item = if was_quoted { item } else { item.trim().to_owned() };
        if is_quoted || (item.is_empty() && !was_quoted) {
            return Err(malformed());
        }
        let is_null = !was_quoted && item.eq_ignore_ascii_case("null");
        items.push(Expr::value(if is_null { Value::Null } else { Value::SingleQuotedString(item) }));
    }
    Ok(Expr::Array(Array { elem: items, named: true }))
}

/// Whether the number can only be represented as a double, such as `1e300`.
pub(super) fn needs_double(number: &str) -> bool {
    let size = number.parse::<f64>().map_or(0.0, f64::abs);
    number.contains(['e', 'E']) && size != 0.0 && !(1e-20..1e38).contains(&size)
}

/// `INTERVAL '…'`.
pub(super) fn interval_literal(value: &mut Expr) {
    if let Expr::Value(value) = value
        && let Value::SingleQuotedString(text) = &mut value.value
    {
        *text = interval_in_words(text);
    }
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
