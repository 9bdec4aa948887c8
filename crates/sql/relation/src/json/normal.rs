//! JSON as PostgreSQL's `jsonb` writes it, so that equal values are equal texts: one blank after `:` and `,`, an object's fields by
//! length and then by bytes, each once (the last one counts), numbers without exponent.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{Kind, Scanner, Slot, Wanted, for_each_element, unescaped};

/// Exponents beyond this stay as they are: written out, a few bytes would become many.
const EXPONENT_MAX: i64 = 400;

/// The normal form of a scanned value of `text`.
pub(crate) fn normalised(text: &str, slot: Slot) -> String {
    let mut out = String::with_capacity(slot.end - slot.start + 16);
    write(text, slot, &mut out);
    out
}

fn write(text: &str, slot: Slot, out: &mut String) {
    let raw = slot.of(text);
    match slot.kind {
        Kind::Missing | Kind::Null => out.push_str("null"),
        Kind::True => out.push_str("true"),
        Kind::False => out.push_str("false"),
        Kind::Number => out.push_str(&number(raw)),
        Kind::Plain | Kind::Escaped => write_string(&characters(raw, slot.kind), out),
        Kind::Array => {
            out.push('[');
            let mut is_first = true;
            let _ = for_each_element::<()>(raw, |element| {
                out.push_str(if std::mem::take(&mut is_first) { "" } else { ", " });
                write(raw, element, out);
                Ok(())
            });
            out.push(']');
        }
        Kind::Object => {
            out.push('{');
            for (at, ((_, name), value)) in fields(raw).into_iter().enumerate() {
                out.push_str(if at == 0 { "" } else { ", " });
                write_string(&name, out);
                out.push_str(": ");
                write(raw, value, out);
            }
            out.push('}');
        }
    }
}

/// An object's fields in their order.
fn fields(raw: &str) -> BTreeMap<(usize, Cow<'_, str>), Slot> {
    let wanted = Wanted { slots: vec![0], ..Wanted::default() };
    let mut scanner = Scanner { bytes: raw.as_bytes(), at: 1, depth: 1 };
    let mut found = BTreeMap::new();
    let mut slot = [Slot::default()];
    loop {
        scanner.blank();
        let start = scanner.at + 1;
        if scanner.peek() != Some(b'"') {
            return found;
        }
        let Ok(is_plain) = scanner.string() else { return found };
        let name = characters(&raw[start..scanner.at - 1], if is_plain { Kind::Plain } else { Kind::Escaped });
        scanner.blank();
        scanner.take(b':');
        scanner.blank();
        if scanner.value(Some(&wanted), &mut slot).is_err() {
            return found;
        }
        found.insert((name.len(), name), slot[0]);
        scanner.blank();
        scanner.take(b',');
    }
}

fn characters(raw: &str, kind: Kind) -> Cow<'_, str> {
    if kind == Kind::Escaped { Cow::Owned(unescaped(raw)) } else { Cow::Borrowed(raw) }
}

/// A text as a JSON string.
pub(crate) fn write_string(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            control if control < ' ' => {
                let _ = write!(out, "\\u{:04x}", u32::from(control));
            }
            other => out.push(other),
        }
    }
    out.push('"');
}

/// The number without exponent and without a minus before zero; its digits after the point stay.
fn number(raw: &str) -> Cow<'_, str> {
    let (mantissa, exponent) = raw.split_once(['e', 'E']).unwrap_or((raw, "0"));
    let (sign, digits) = mantissa.strip_prefix('-').map_or(("", mantissa), |digits| ("-", digits));
    let sign = if digits.bytes().all(|byte| matches!(byte, b'0' | b'.')) { "" } else { sign };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let Some(exponent) = exponent.parse::<i64>().ok().filter(|exponent| exponent.abs() <= EXPONENT_MAX) else {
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
