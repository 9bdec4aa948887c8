//! Prints a parsed JSON value as the text that a `jsonb` column stores. The text is normalized as in PostgreSQL, so
//! `{"b":1e2,"a":1}` becomes `{"a": 1, "b": 100}`: one space after `:` and `,`, keys sorted by length and then by
//! bytes, only the last of duplicate keys, and no exponents.

use std::borrow::Cow;
use std::fmt;

use super::{Json, write_json_string};

/// Larger exponents are not expanded, because a few bytes of input would produce a large output.
const EXPONENT_MAX: u64 = 400;

impl Json<'_> {
    /// Appends the value as jsonb text.
    pub fn write(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(raw) => out.push_str(&number(raw)),
            Self::String(text) => write_json_string(out, text),
            Self::Array(items) => {
                out.push('[');
                for (at, item) in items.iter().enumerate() {
                    out.push_str(if at == 0 { "" } else { ", " });
                    item.write(out);
                }
                out.push(']');
            }
            Self::Object(fields) => {
                out.push('{');
                for (at, (key, value)) in fields.iter().enumerate() {
                    out.push_str(if at == 0 { "" } else { ", " });
                    write_json_string(out, key);
                    out.push_str(": ");
                    value.write(out);
                }
                out.push('}');
            }
        }
    }
}

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        f.write_str(&text)
    }
}

/// Removes the exponent and the sign of zero. Keeps the fractional digits.
fn number(raw: &str) -> Cow<'_, str> {
    if !raw.starts_with("-0") && !raw.bytes().any(|byte| matches!(byte, b'e' | b'E')) {
        return Cow::Borrowed(raw);
    }
    let (mantissa, exponent) = raw.split_once(['e', 'E']).unwrap_or((raw, "0"));
    let (sign, digits) = mantissa.strip_prefix('-').map_or(("", mantissa), |digits| ("-", digits));
    let sign = if digits.bytes().all(|byte| matches!(byte, b'0' | b'.')) { "" } else { sign };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let Some(exponent) = exponent.parse::<i64>().ok().filter(|exponent| exponent.unsigned_abs() <= EXPONENT_MAX) else {
        return Cow::Borrowed(raw);
    };
    if exponent == 0 {
        return if raw.len() == mantissa.len() && (sign == "-") == raw.starts_with('-') {
            Cow::Borrowed(raw)
        } else {
            Cow::Owned(format!("{sign}{digits}"))
        };
    }
    let mut all = format!("{whole}{fraction}");
    let mut point = whole.len() as i64 + exponent;
    if point <= 0 {
        all.insert_str(0, &"0".repeat((1 - point) as usize));
        point = 1;
    }
    let point = point as usize;
    if all.len() < point {
        all.push_str(&"0".repeat(point - all.len()));
    }
    let (whole, fraction) = all.split_at(point);
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
    let dot = if fraction.is_empty() { "" } else { "." };
    Cow::Owned(format!("{sign}{whole}{dot}{fraction}"))
}
