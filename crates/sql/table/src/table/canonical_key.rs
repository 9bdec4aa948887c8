//! One spelling for all JSON texts of a key: `{ "b": 1.0, "a": "\u0078", "c": null }` becomes `{"a":"x","b":1}`.
//!
//! Null fields are omitted, because a new version of a schema often adds an optional field.

use std::collections::BTreeMap;
use std::convert::Infallible;

use daybook_format::json::{self, Kind, Slot};
use daybook_value::write_json_string;

/// `None` if `text` is not JSON.
pub(super) fn canonical(text: &str) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    write(&mut out, text, without_schema(text, json::whole(text)?));
    Some(out)
}

/// The payload of `key` if Kafka Connect has wrapped it with its schema, or else `key`.
pub(super) fn without_schema(text: &str, key: Slot) -> Slot {
    if key.kind != Kind::Object || !text.contains("\"payload\"") {
        return key;
    }

    let fields = BTreeMap::from_iter(json::fields(text, key));
    let has_schema = fields.len() == 2 && fields.get("schema").is_some_and(|schema| schema.kind == Kind::Object);
    fields.get("payload").copied().filter(|_| has_schema).unwrap_or(key)
}

/// Whether the canonical key `other` has all values of the canonical `key`. It can have more fields if `key` has fields.
pub(super) fn has_values_of(key: &[u8], other: &[u8]) -> bool {
    let (Ok(key), Ok(other)) = (std::str::from_utf8(key), std::str::from_utf8(other)) else { return key == other };
    let object = |text: &str| json::whole(text).filter(|slot| slot.kind == Kind::Object);
    let values = |text: &str| match object(text) {
        Some(object) => json::fields(text, object).map(|(name, slot)| (name, plain_value(text, slot))).collect(),
        None => {
            vec![(String::new(), json::whole(text).map_or_else(|| text.to_owned(), |slot| plain_value(text, slot)))]
        }
    };

    // A uuid can have either case. Texts that differ in case have different identities anyway.
    match (&values(key)[..], &values(other)[..]) {
        ([(_, value)], [(_, found)]) => value.eq_ignore_ascii_case(found),
        (fields, others) => fields.iter().all(|(name, value)| {
            others.iter().any(|(field, found)| name.eq_ignore_ascii_case(field) && value.eq_ignore_ascii_case(found))
        }),
    }
}

fn plain_value(text: &str, slot: Slot) -> String {
    match slot.kind {
        Kind::Escaped => json::unescaped(slot.of(text)),
        Kind::Number => trimmed(slot.of(text)).to_owned(),
        _ => slot.of(text).to_owned(),
    }
}

/// The scanner has limited the depth of `value`.
fn write(out: &mut String, text: &str, value: Slot) {
    match value.kind {
        Kind::Object => {
            let fields = BTreeMap::from_iter(json::fields(text, value));
            out.push('{');
            for (name, field) in fields.into_iter().filter(|(_, field)| field.kind != Kind::Null) {
                separate(out);
                write_json_string(out, &name);
                out.push(':');
                write(out, text, field);
            }
            out.push('}');
        }
        Kind::Array => {
            out.push('[');
            let Ok(()) = json::for_each_element(value.of(text), |element| {
                separate(out);
                write(out, value.of(text), element);
                Ok::<(), Infallible>(())
            });
            out.push(']');
        }
        Kind::Plain | Kind::Escaped => write_json_string(out, &json::unescaped(value.of(text))),
        Kind::Number => out.push_str(trimmed(value.of(text))),
        _ => out.push_str(value.of(text)),
    }
}

fn separate(out: &mut String) {
    if !out.ends_with(['{', '[']) {
        out.push(',');
    }
}

/// Removes the zeros at the end of a fraction.
fn trimmed(number: &str) -> &str {
    let ends_with_fraction = number.contains('.') && !number.contains(['e', 'E']);
    if ends_with_fraction { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}
