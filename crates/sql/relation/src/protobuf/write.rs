//! One message, from its bytes to JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use daybook_value::write_json_string;

use super::schema::{Field, Kind, MessageId, Scalar, Schema};
use super::wire::{Raw, Wire, zigzag};
use crate::value;

/// The maximum nesting depth of the JSON output.
const DEPTH_MAX: usize = 100;
/// Field names can expand a few bytes into a large output, so the output is limited. This is the allowance per input
/// byte.
const JSON_BYTES_PER_BYTE: usize = 256;
/// The fixed output allowance per value.
const JSON_BYTES_MIN: usize = 1024 * 1024;

type Written = Result<(), String>;

pub(super) fn message(schema: &Schema, id: MessageId, bytes: &[u8]) -> Result<String, String> {
    let out_max = JSON_BYTES_MIN + bytes.len() * JSON_BYTES_PER_BYTE;
    let mut writer = Writer { schema, out: String::with_capacity(bytes.len() * 3), out_max };
    writer.message(id, bytes, 0)?;
    Ok(writer.out)
}

struct Writer<'s> {
    schema: &'s Schema,
    out: String,
    out_max: usize,
}

impl Writer<'_> {
    fn message(&mut self, id: MessageId, bytes: &[u8], depth: usize) -> Written {
        if depth > DEPTH_MAX || self.out.len() > self.out_max {
            return Err("the value is too large or too deeply nested".to_owned());
        }
        let found = fields(bytes)?;
        self.out.push('{');
        for (at, field) in self.schema.messages[id].fields.iter().enumerate() {
            self.out.push_str(if at == 0 { "" } else { "," });
            write_json_string(&mut self.out, &field.name);
            self.out.push(':');
            let raws = found.get(&field.number).map(Vec::as_slice).unwrap_or_default();
            self.field(field, raws, depth).map_err(|what| format!("field \"{}\": {what}", field.name))?;
        }
        self.out.push('}');
        Ok(())
    }

    fn field(&mut self, field: &Field, raws: &[Raw<'_>], depth: usize) -> Written {
        match &field.kind {
            Kind::Map { key, value } => self.map(*key, value, raws, depth),
            kind if field.is_repeated => self.repeated(kind, raws, depth),
            Kind::Message(id) if raws.len() > 1 => {
                // Concatenating the encoded parts of a message is equivalent to merging them.
                let whole: Vec<u8> = raws.iter().flat_map(|raw| bytes_of(raw).unwrap_or_default()).copied().collect();
                self.message(*id, &whole, depth + 1)
            }
            kind => match raws.last() {
                Some(raw) => self.value(kind, raw, depth),
                None if field.has_presence => {
                    self.out.push_str("null");
                    Ok(())
                }
                None => self.value(kind, &zero(kind), depth),
            },
        }
    }

    fn repeated(&mut self, kind: &Kind, raws: &[Raw<'_>], depth: usize) -> Written {
        self.out.push('[');
        let mut is_first = true;
        for raw in raws {
            let mut packed = match (raw, packed_as(kind)) {
                (Raw::Bytes(bytes), Some(_)) => Wire::new(bytes),
                _ => {
                    self.out.push_str(if std::mem::take(&mut is_first) { "" } else { "," });
                    self.value(kind, raw, depth)?;
                    continue;
                }
            };
            while !packed.rest().is_empty() {
                let item = match packed_as(kind) {
                    Some(Raw::Fixed64(_)) => Raw::Fixed64(packed.array()?),
                    Some(Raw::Fixed32(_)) => Raw::Fixed32(packed.array()?),
                    _ => Raw::Varint(packed.varint()?),
                };
                self.out.push_str(if std::mem::take(&mut is_first) { "" } else { "," });
                self.value(kind, &item, depth)?;
            }
        }
        self.out.push(']');
        Ok(())
    }

    fn map(&mut self, key: Scalar, value: &Kind, raws: &[Raw<'_>], depth: usize) -> Written {
        self.out.push('{');
        for (at, raw) in raws.iter().enumerate() {
            let entry = fields(bytes_of(raw).ok_or("a map entry is not a message")?)?;
            let part = |number: u32| entry.get(&number).and_then(|raws| raws.last()).copied();
            self.out.push_str(if at == 0 { "" } else { "," });
            let from = self.out.len();
            let zero_key = zero(&Kind::Scalar(key));
            self.scalar(key, &part(1).unwrap_or(zero_key))?;
            if !self.out[from..].starts_with('"') {
                let plain = self.out.split_off(from);
                write_json_string(&mut self.out, &plain);
            }
            self.out.push(':');
            self.value(value, &part(2).unwrap_or_else(|| zero(value)), depth)?;
        }
        self.out.push('}');
        Ok(())
    }

    fn value(&mut self, kind: &Kind, raw: &Raw<'_>, depth: usize) -> Written {
        let parts = || bytes_of(raw).ok_or_else(|| "the value is not a message".to_owned()).and_then(fields);
        let number =
            |found: &BTreeMap<u32, Vec<Raw<'_>>>, field: u32| match found.get(&field).and_then(|raws| raws.last()) {
                Some(Raw::Varint(value)) => *value as i64,
                _ => 0,
            };
        match kind {
            Kind::Scalar(scalar) => self.scalar(*scalar, raw),
            Kind::Message(id) => self.message(*id, bytes_of(raw).ok_or("the value is not a message")?, depth + 1),
            Kind::Enum(id) => {
                let Raw::Varint(value) = raw else { return Err("the value is not an enum".to_owned()) };
                match self.schema.enums[*id].get(&(*value as i32)) {
                    Some(symbol) => write_json_string(&mut self.out, symbol),
                    None => self.push(*value as i32),
                }
                Ok(())
            }
            Kind::Timestamp => {
                let found = parts()?;
                let micros = number(&found, 1).checked_mul(1_000_000);
                let micros = micros.and_then(|micros| micros.checked_add(number(&found, 2) / 1000));
                let text = value::timestamp_text(micros.ok_or("a timestamp is out of range")?);
                self.push(format_args!("\"{text}Z\""));
                Ok(())
            }
            Kind::Duration => {
                let found = parts()?;
                let nanos = i128::from(number(&found, 1)) * 1_000_000_000 + i128::from(number(&found, 2));
                self.push(format_args!("\"PT{}S\"", value::decimal_text(&nanos.to_string(), 9)));
                Ok(())
            }
            Kind::Wrapper(scalar) => {
                let found = parts()?;
                let zero = zero(&Kind::Scalar(*scalar));
                self.scalar(*scalar, found.get(&1).and_then(|raws| raws.last()).unwrap_or(&zero))
            }
            Kind::Map { .. } | Kind::Unresolved(_) => Err("the type is not supported".to_owned()),
        }
    }

    fn scalar(&mut self, scalar: Scalar, raw: &Raw<'_>) -> Written {
        match (scalar, raw) {
            (Scalar::Double, Raw::Fixed64(bytes)) => self.float(f64::from_le_bytes(*bytes), f64::from_le_bytes(*bytes)),
            (Scalar::Float, Raw::Fixed32(bytes)) => {
                self.float(f32::from_le_bytes(*bytes).into(), f32::from_le_bytes(*bytes));
            }
            (Scalar::Int32, Raw::Varint(value)) => self.push(*value as i32),
            (Scalar::Int64, Raw::Varint(value)) => self.push(*value as i64),
            (Scalar::UInt32, Raw::Varint(value)) => self.push(*value as u32),
            (Scalar::UInt64, Raw::Varint(value)) => self.push(value),
            (Scalar::SInt32 | Scalar::SInt64, Raw::Varint(value)) => self.push(zigzag(*value)),
            (Scalar::Fixed32, Raw::Fixed32(bytes)) => self.push(u32::from_le_bytes(*bytes)),
            (Scalar::SFixed32, Raw::Fixed32(bytes)) => self.push(i32::from_le_bytes(*bytes)),
            (Scalar::Fixed64, Raw::Fixed64(bytes)) => self.push(u64::from_le_bytes(*bytes)),
            (Scalar::SFixed64, Raw::Fixed64(bytes)) => self.push(i64::from_le_bytes(*bytes)),
            (Scalar::Bool, Raw::Varint(value)) => self.push(*value != 0),
            (Scalar::String, Raw::Bytes(bytes)) => {
                write_json_string(
                    &mut self.out,
                    std::str::from_utf8(bytes).map_err(|_| "the value is not valid UTF-8")?,
                );
            }
            (Scalar::Bytes, Raw::Bytes(bytes)) => {
                self.out.push_str("\"\\\\x");
                bytes.iter().for_each(|byte| self.push(format_args!("{byte:02x}")));
                self.out.push('"');
            }
            _ => return Err("the value has the wrong type".to_owned()),
        }
        Ok(())
    }

    fn float(&mut self, value: f64, shown: impl std::fmt::Display) {
        match value {
            value if value.is_finite() => self.push(shown),
            value if value.is_nan() => self.out.push_str("\"NaN\""),
            value => self.out.push_str(if value > 0.0 { "\"Infinity\"" } else { "\"-Infinity\"" }),
        }
    }

    fn push(&mut self, value: impl std::fmt::Display) {
        let _ = write!(self.out, "{value}");
    }
}

/// All fields of a message by their numbers, in their order.
fn fields(bytes: &[u8]) -> Result<BTreeMap<u32, Vec<Raw<'_>>>, String> {
    let mut found: BTreeMap<u32, Vec<Raw<'_>>> = BTreeMap::new();
    let mut wire = Wire::new(bytes);
    while let Some((number, raw)) = wire.field()? {
        found.entry(number).or_default().push(raw);
    }
    Ok(found)
}

fn bytes_of<'a>(raw: &Raw<'a>) -> Option<&'a [u8]> {
    match raw {
        Raw::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

/// The default value of an absent field.
fn zero(kind: &Kind) -> Raw<'static> {
    packed_as(kind).unwrap_or(Raw::Bytes(&[]))
}

/// The packed encoding for this kind, or `None` if it cannot be packed.
fn packed_as(kind: &Kind) -> Option<Raw<'static>> {
    match kind {
        Kind::Enum(_) => Some(Raw::Varint(0)),
        Kind::Scalar(scalar) => match scalar {
            Scalar::Double | Scalar::Fixed64 | Scalar::SFixed64 => Some(Raw::Fixed64([0; 8])),
            Scalar::Float | Scalar::Fixed32 | Scalar::SFixed32 => Some(Raw::Fixed32([0; 4])),
            Scalar::String | Scalar::Bytes => None,
            _ => Some(Raw::Varint(0)),
        },
        _ => None,
    }
}
