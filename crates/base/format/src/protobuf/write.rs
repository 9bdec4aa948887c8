//! Encodes a JSON value as a Protobuf message, when SQL or a sink writes to a topic with a Protobuf schema. A null is
//! an absent field.
//!
//! As in Protobuf's own libraries, fields are ordered by number and zero values are omitted, so equal keys have equal
//! bytes.

use daybook_types::calendar::{DAY_MICROS, SECOND_MICROS};

use super::read::{DEPTH_MAX, zero};
use super::schema::{Field, Kind, MessageId, Scalar, Schema};
use super::wire::{Raw, Wire, put_field, to_zigzag};
use crate::input::{Input, in_field, missing_field};
use crate::value;

type Written = Result<(), String>;

pub(super) fn message(schema: &Schema, id: MessageId, input: Input<'_>, depth: usize, out: &mut Vec<u8>) -> Written {
    if depth > DEPTH_MAX {
        return Err("the value is too deeply nested".to_owned());
    }

    let fields = &schema.messages[id].fields;
    let mut values: Vec<_> = fields.iter().zip(input.arranged(fields, |field| &field.name)?).collect();
    values.sort_by_key(|(field, _)| field.number);

    let writer = ProtobufWriter { schema, depth };
    let mut oneofs = Vec::new();
    for (field, value) in values {
        match value.filter(|value| !value.is_null()) {
            None if field.is_required => return Err(missing_field(&field.name)),
            None => continue,
            Some(_) if field.oneof.is_some_and(|oneof| oneofs.contains(&oneof)) => {
                return Err(oneof_conflict(field));
            }
            Some(value) => writer.field(field, value, out).map_err(in_field(&field.name))?,
        }
        oneofs.extend(field.oneof);
    }
    Ok(())
}

/// All occurrences of one field.
pub(super) fn field(schema: &Schema, field: &Field, input: Input<'_>) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    if !input.is_null() {
        ProtobufWriter { schema, depth: 0 }.field(field, input, &mut out)?;
    } else if field.is_required {
        return Err(missing_field(&field.name));
    }
    Ok(out)
}

pub(super) fn oneof_conflict(field: &Field) -> String {
    format!("field \"{}\" and another field of its oneof both have a value", field.name)
}

struct ProtobufWriter<'a> {
    schema: &'a Schema,
    depth: usize,
}

impl ProtobufWriter<'_> {
    fn field(&self, field: &Field, input: Input<'_>, out: &mut Vec<u8>) -> Written {
        let Field { number, kind, .. } = field;
        match kind {
            Kind::Map { .. } => self.value(*number, kind, input, out),
            _ if field.is_repeated => {
                input.elements()?.into_iter().try_for_each(|item| self.value(*number, kind, item, out))
            }
            _ => {
                let start = out.len();
                self.value(*number, kind, input, out)?;

                if !field.has_presence && Wire::new(&out[start..]).field()? == Some((*number, zero(kind))) {
                    out.truncate(start);
                }
                Ok(())
            }
        }
    }

    fn value(&self, number: u32, kind: &Kind, input: Input<'_>, out: &mut Vec<u8>) -> Written {
        let mut inner = Vec::new();
        match kind {
            Kind::Scalar(wanted) => return scalar(number, *wanted, input, out),
            Kind::Enum(_) if !input.is_string() => return scalar(number, Scalar::Int32, input, out),
            Kind::Enum(id) => {
                let find = |text: &str| self.schema.enums[*id].iter().find(|(_, symbol)| *symbol == text);
                let (value, _) = input.parsed("a value of the enum", find)?;
                put_field(out, number, Raw::Varint(i64::from(*value) as u64));
                return Ok(());
            }
            Kind::Map { key, value } => return self.map(number, *key, value, input, out),
            Kind::Message(id) => message(self.schema, *id, input, self.depth + 1, &mut inner)?,
            Kind::Wrapper(wanted) => scalar(1, *wanted, input, &mut inner)?,
            Kind::Json => put_field(&mut inner, 1, Raw::Bytes(input.json().as_bytes())),
            Kind::Timestamp => {
                let in_utc = |(shown, zone): (i64, Option<i64>)| shown.checked_sub(zone.unwrap_or(0));
                let micros = input.parsed("a timestamp", |text| in_utc(value::timestamp(text)?))?;
                put_time(&mut inner, micros.div_euclid(SECOND_MICROS), micros.rem_euclid(SECOND_MICROS));
            }
            Kind::Duration => {
                let micros = input.parsed("a duration without months", |text| match value::duration(text)? {
                    (0, days, micros) => days.checked_mul(DAY_MICROS)?.checked_add(micros),
                    _ => None,
                })?;
                put_time(&mut inner, micros / SECOND_MICROS, micros % SECOND_MICROS);
            }
        }

        put_field(out, number, Raw::Bytes(&inner));
        Ok(())
    }

    fn map(&self, number: u32, key: Scalar, kind: &Kind, input: Input<'_>, out: &mut Vec<u8>) -> Written {
        for (name, item) in input.entries()? {
            let mut entry = Vec::new();
            match key {
                Scalar::String => put_field(&mut entry, 1, Raw::Bytes(name.as_bytes())),
                _ => scalar(
                    1,
                    key,
                    Input::parse(&name).map_err(|_| format!("\"{name}\" is not a valid key"))?,
                    &mut entry,
                )?,
            }

            self.value(2, kind, item, &mut entry)?;
            put_field(out, number, Raw::Bytes(&entry));
        }
        Ok(())
    }
}

fn scalar(number: u32, wanted: Scalar, input: Input<'_>, out: &mut Vec<u8>) -> Written {
    let (text, bytes);
    let raw = match wanted {
        Scalar::Double => Raw::Fixed64(input.parsed("a double", value::float)?.to_le_bytes()),
        Scalar::Float => Raw::Fixed32(input.parsed("a float", value::real)?.to_le_bytes()),
        Scalar::Int32 => Raw::Varint(i64::from(integer::<i32>(input)?) as u64),
        Scalar::Int64 => Raw::Varint(integer::<i64>(input)? as u64),
        Scalar::UInt32 => Raw::Varint(integer::<u32>(input)?.into()),
        Scalar::UInt64 => Raw::Varint(integer(input)?),
        Scalar::SInt32 => Raw::Varint(to_zigzag(integer::<i32>(input)?.into())),
        Scalar::SInt64 => Raw::Varint(to_zigzag(integer(input)?)),
        Scalar::Fixed32 => Raw::Fixed32(integer::<u32>(input)?.to_le_bytes()),
        Scalar::Fixed64 => Raw::Fixed64(integer::<u64>(input)?.to_le_bytes()),
        Scalar::SFixed32 => Raw::Fixed32(integer::<i32>(input)?.to_le_bytes()),
        Scalar::SFixed64 => Raw::Fixed64(integer::<i64>(input)?.to_le_bytes()),
        Scalar::Bool => Raw::Varint(input.boolean()?.into()),
        Scalar::String => {
            text = input.text()?;
            Raw::Bytes(text.as_bytes())
        }
        Scalar::Bytes => {
            bytes = input.parsed("bytes in hexadecimal or base64", value::bytes)?;
            Raw::Bytes(&bytes)
        }
    };

    put_field(out, number, raw);
    Ok(())
}

fn integer<T: TryFrom<i128>>(input: Input<'_>) -> Result<T, String> {
    let parse = |text: &str| text.parse::<i128>().ok().or_else(|| value::integer(text).map(i128::from));
    input.parsed("an integer in the range of the field", |text| parse(text)?.try_into().ok())
}

fn put_time(out: &mut Vec<u8>, seconds: i64, micros: i64) {
    for (number, value) in [(1, seconds), (2, micros * 1000)].into_iter().filter(|(_, value)| *value != 0) {
        put_field(out, number, Raw::Varint(value as u64));
    }
}
