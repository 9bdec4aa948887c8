//! Writes the fields of an OpenTelemetry span or log record as plain JSON.
//!
//! OTLP has attributes as lists of typed pairs. Here they become an ordinary object, such as `{"http.method":"GET"}`,
//! so that SQL can address them by name. As in Protobuf, most fields are omitted if they have their default value.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_types::calendar::civil;
use daybook_types::codec::write_json_string;

use crate::otlp::messages::{AnyValue, KeyValue, TypedValue};

/// Appends fields to an open object.
pub(crate) struct JsonObject<'a>(pub &'a mut String);

impl JsonObject<'_> {
    pub fn write(out: &mut String, fields: impl FnOnce(&mut JsonObject<'_>)) {
        out.push('{');
        fields(&mut JsonObject(out));
        out.push('}');
    }

    /// Begins a field. The caller appends its value.
    pub fn field(&mut self, name: &str) -> &mut String {
        self.0.push_str(if self.0.ends_with('{') { "\"" } else { ",\"" });
        self.0.push_str(name);
        self.0.push_str("\":");
        self.0
    }

    pub fn text(&mut self, name: &str, text: &[u8]) {
        if !text.is_empty() {
            write_text(self.field(name), text);
        }
    }

    pub fn number(&mut self, name: &str, number: impl Into<i64>) {
        let number = number.into();
        if number != 0 {
            write_integer(self.field(name), number);
        }
    }

    /// Writes an enum field as the name that `variants` has for `number`. A variant of a later version of OTLP is
    /// written as its number.
    pub fn variant(&mut self, name: &str, number: i32, variants: &[&str]) {
        match variants.get(number as usize) {
            Some(variant) => self.text(name, variant.as_bytes()),
            None => self.number(name, number),
        }
    }

    pub fn id(&mut self, name: &str, id: &[u8]) {
        if id.iter().any(|byte| *byte != 0) {
            self.field(name).push('"');
            write_hex(self.0, id);
            self.0.push('"');
        }
    }

    /// RFC 3339 with nanoseconds.
    pub fn time(&mut self, name: &str, time_ns: u64) {
        if time_ns == 0 {
            return;
        }

        let seconds = (time_ns / 1_000_000_000) as i64;
        let fraction_ns = (time_ns % 1_000_000_000) as i64;
        let (year, month, day) = civil(seconds / 86_400);
        let hour = seconds / 3600 % 24;
        let minute = seconds / 60 % 60;
        let second = seconds % 60;

        let mut text = *b"0000-00-00T00:00:00.000000000Z";
        let parts = [year, month, day, hour, minute, second, fraction_ns];
        for (digits, mut part) in text.split_mut(|byte| *byte != b'0').zip(parts) {
            for digit in digits.iter_mut().rev() {
                *digit += (part % 10) as u8;
                part /= 10;
            }
        }
        self.text(name, &text);
    }

    pub fn attributes(&mut self, attributes: &[KeyValue], dropped: u32) {
        write_map(self.field("attributes"), attributes);
        self.number("dropped_attributes_count", dropped);
    }

    pub fn objects<T>(&mut self, name: &str, items: &[T], fields: impl Fn(&T, &mut JsonObject<'_>)) {
        write_list(self.field(name), ['[', ']'], items, |out, item| Self::write(out, |object| fields(item, object)));
    }
}

/// The decoders limit the depth of the recursion.
pub(crate) fn write_value(out: &mut String, value: &AnyValue) {
    match &value.typed {
        None => out.push_str("null"),
        Some(TypedValue::Text(text)) => write_text(out, text),
        Some(TypedValue::Bool(value)) => out.push_str(if *value { "true" } else { "false" }),
        Some(TypedValue::Int(number)) => write_integer(out, *number),
        Some(TypedValue::Double(number)) => match ryu::Buffer::new().format(*number) {
            "NaN" => out.push_str("\"NaN\""),
            "inf" => out.push_str("\"Infinity\""),
            "-inf" => out.push_str("\"-Infinity\""),
            finite => out.push_str(finite),
        },
        Some(TypedValue::Array(array)) => write_list(out, ['[', ']'], &array.values, write_value),
        Some(TypedValue::Map(map)) => write_map(out, &map.values),
        Some(TypedValue::Binary(bytes)) => write_json_string(out, &BASE64_STANDARD.encode(bytes)),
    }
}

pub(crate) fn write_map(out: &mut String, pairs: &[KeyValue]) {
    write_list(out, ['{', '}'], pairs, |out, pair| {
        write_text(out, &pair.key);
        out.push(':');
        write_value(out, &pair.value);
    });
}

pub(crate) fn write_integer(out: &mut String, number: i64) {
    out.push_str(itoa::Buffer::new().format(number));
}

pub(crate) fn write_hex(out: &mut String, bytes: &[u8]) {
    for byte in bytes {
        out.extend([byte >> 4, byte & 15].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    }
}

fn write_list<T>(out: &mut String, [open, close]: [char; 2], items: &[T], write: impl Fn(&mut String, &T)) {
    out.push(open);
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        write(out, item);
    }
    out.push(close);
}

/// Replaces invalid UTF-8 and the character NUL, which the text of SQL cannot contain.
fn write_text(out: &mut String, text: &[u8]) {
    match std::str::from_utf8(text) {
        Ok(valid) if !text.contains(&0) => write_json_string(out, valid),
        _ => write_json_string(out, &String::from_utf8_lossy(text).replace('\0', "\u{fffd}")),
    }
}
