//! Decodes one Protobuf message by its schema.
//!
//! It builds no tree. It passes each field to an `Extractor`, which keeps the parts that the columns of a table need.
//! Fields can occur in any order and several times, so they are collected first, and then visited in the order of their
//! declaration. An absent field is null or has its zero value, as the schema says.
//!
//! A `Target` says what happens to one part: it is skipped, kept for a column, or written as JSON. A `Raw` is the value
//! of a field as its wire type gives it, before the schema interprets it.

use std::borrow::Cow;

use super::schema::{Field, Kind, MessageId, Scalar, Schema};
use super::wire::{Raw, Wire, zigzag};
use crate::extract::{Extractor, Target};
use crate::json::Kind::{Array, Object};
use crate::text;
use crate::typed::Typed;

/// The maximum nesting depth of messages.
pub(super) const DEPTH_MAX: usize = 100;

type Visited = Result<(), String>;
/// The occurrences of one field in their order, each with the field's number.
type Occurrences<'a> = [(u32, Raw<'a>)];

pub(super) fn message(
    schema: &Schema,
    id: MessageId,
    bytes: &[u8],
    to: Target<'_>,
    out: &mut Extractor<'_>,
) -> Visited {
    Reader { schema, out, depth: 0 }.message(id, bytes, to)
}

struct Reader<'a, 's> {
    schema: &'a Schema,
    out: &'a mut Extractor<'s>,
    depth: usize,
}

impl Reader<'_, '_> {
    fn message(&mut self, id: MessageId, bytes: &[u8], to: Target<'_>) -> Visited {
        if self.depth > DEPTH_MAX || self.out.is_too_large() {
            return Err("the value is too large or too deeply nested".to_owned());
        }
        self.depth += 1;
        let fields = &self.schema.messages[id].fields;
        let mut wire = Wire::new(bytes);
        let mut found = Vec::with_capacity(fields.len());
        while let Some(field) = wire.field()? {
            found.push(field);
        }
        // Of the members of a `oneof`, only the last one in the bytes counts.
        self.schema.messages[id].remove_replaced(&mut found);
        found.sort_by_key(|(number, _)| *number);
        let mut object = self.out.open(to, Object);
        for field in fields {
            let rest = &found[found.partition_point(|(number, _)| *number < field.number)..];
            let count = rest.iter().take_while(|(number, _)| *number == field.number).count();
            let to = self.out.field(&mut object, &field.name);
            self.field(field, &rest[..count], to).map_err(|what| format!("field \"{}\": {what}", field.name))?;
        }
        self.depth -= 1;
        self.out.close(object)
    }

    fn field(&mut self, field: &Field, raws: &Occurrences<'_>, to: Target<'_>) -> Visited {
        match &field.kind {
            Kind::Map { key, value } => self.map(*key, value, raws, to),
            kind if field.is_repeated => self.repeated(kind, raws, to),
            Kind::Message(id) if raws.len() > 1 => {
                // Concatenating the encoded parts of a message is equivalent to merging them.
                let whole: Vec<u8> =
                    raws.iter().flat_map(|(_, raw)| bytes_of(raw).unwrap_or_default()).copied().collect();
                self.message(*id, &whole, to)
            }
            kind => match raws.last() {
                Some((_, raw)) => self.value(kind, raw, to),
                None if field.has_presence => {
                    self.out.null(to);
                    Ok(())
                }
                None => self.value(kind, &zero(kind), to),
            },
        }
    }

    fn repeated(&mut self, kind: &Kind, raws: &Occurrences<'_>, to: Target<'_>) -> Visited {
        let mut array = self.out.open(to, Array);
        let mut element = |raw: &Raw<'_>| {
            let to = self.out.element(&mut array);
            self.value(kind, raw, to)
        };
        for (_, raw) in raws {
            let (Raw::Bytes(bytes), Some(encoding)) = (raw, packed_as(kind)) else {
                element(raw)?;
                continue;
            };
            let mut packed = Wire::new(bytes);
            while !packed.rest().is_empty() {
                element(&match encoding {
                    Raw::Fixed64(_) => Raw::Fixed64(packed.array()?),
                    Raw::Fixed32(_) => Raw::Fixed32(packed.array()?),
                    _ => Raw::Varint(packed.varint()?),
                })?;
            }
        }
        self.out.close(array)
    }

    fn map(&mut self, key: Scalar, kind: &Kind, raws: &Occurrences<'_>, to: Target<'_>) -> Visited {
        let mut object = self.out.open(to, Object);
        for (_, raw) in raws {
            let [name, value] = first_fields::<2>(bytes_of(raw).ok_or("a map entry is not a message")?)?;
            let name = name_of(key, &name.unwrap_or_else(|| zero(&Kind::Scalar(key))))?;
            let to = self.out.field(&mut object, &name);
            self.value(kind, &value.unwrap_or_else(|| zero(kind)), to)?;
        }
        self.out.close(object)
    }

    fn value(&mut self, kind: &Kind, raw: &Raw<'_>, to: Target<'_>) -> Visited {
        let message = || bytes_of(raw).ok_or("the value is not a message");
        let number = |raw: Option<Raw<'_>>| if let Some(Raw::Varint(value)) = raw { value as i64 } else { 0 };
        match kind {
            Kind::Scalar(scalar) => self.scalar(*scalar, raw, to)?,
            Kind::Message(id) => self.message(*id, message()?, to)?,
            Kind::Enum(id) => {
                let Raw::Varint(value) = raw else { return Err("the value is not an enum".to_owned()) };
                match self.schema.enums[*id].get(&(*value as i32)) {
                    Some(symbol) => self.out.string(to, symbol),
                    None => self.scalar(Scalar::Int32, raw, to)?,
                }
            }
            Kind::Timestamp => {
                let [seconds, nanos] = first_fields::<2>(message()?)?.map(number);
                let micros = i64::try_from(i128::from(seconds) * 1_000_000 + i128::from(nanos / 1000)).ok();
                let micros = micros.ok_or("a timestamp is out of range")?;
                self.out.typed(to, Typed::Timestamp { micros, is_utc: true });
            }
            Kind::Duration => {
                let [seconds, nanos] = first_fields::<2>(message()?)?.map(number);
                let nanos = i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
                self.out.string(to, &format!("PT{}S", text::decimal_text(&nanos.to_string(), 9)));
            }
            Kind::Wrapper(scalar) => {
                let [value] = first_fields::<1>(message()?)?;
                self.scalar(*scalar, &value.unwrap_or_else(|| zero(&Kind::Scalar(*scalar))), to)?;
            }
            Kind::Json => {
                let [text] = first_fields::<1>(message()?)?;
                self.out.json(to, string(text.as_ref().and_then(bytes_of).unwrap_or(b"null"))?)?;
            }
            Kind::Map { .. } => return Err("the type is not supported".to_owned()),
        }
        Ok(())
    }

    fn scalar(&mut self, scalar: Scalar, raw: &Raw<'_>, to: Target<'_>) -> Visited {
        match (scalar, raw) {
            (Scalar::Bool, Raw::Varint(value)) => self.out.boolean(to, *value != 0),
            (Scalar::String, Raw::Bytes(bytes)) => self.out.string(to, string(bytes)?),
            (Scalar::Bytes, Raw::Bytes(bytes)) => self.out.hexadecimal(to, "\\x", bytes),
            _ => self.out.typed(to, number(scalar, raw)?),
        }
        Ok(())
    }
}

/// The key of a map as the name of a field.
fn name_of<'a>(key: Scalar, raw: &Raw<'a>) -> Result<Cow<'a, str>, &'static str> {
    Ok(match (key, raw) {
        (Scalar::Bool, Raw::Varint(value)) => (*value != 0).to_string().into(),
        (Scalar::String, Raw::Bytes(bytes)) => string(bytes)?.into(),
        _ => number(key, raw)?.to_string().into(),
    })
}

fn string(bytes: &[u8]) -> Result<&str, &'static str> {
    std::str::from_utf8(bytes).map_err(|_| "the value is not valid UTF-8")
}

fn number(scalar: Scalar, raw: &Raw<'_>) -> Result<Typed, &'static str> {
    let unsigned = |value: u64| i64::try_from(value).map_or(Typed::Unsigned(value), Typed::Integer);
    Ok(match (scalar, *raw) {
        (Scalar::Double, Raw::Fixed64(bytes)) => Typed::Double(f64::from_le_bytes(bytes)),
        (Scalar::Float, Raw::Fixed32(bytes)) => Typed::Float(f32::from_le_bytes(bytes)),
        (Scalar::Int32, Raw::Varint(value)) => Typed::Integer((value as i32).into()),
        (Scalar::Int64, Raw::Varint(value)) => Typed::Integer(value as i64),
        (Scalar::UInt32, Raw::Varint(value)) => Typed::Integer((value as u32).into()),
        (Scalar::UInt64, Raw::Varint(value)) => unsigned(value),
        (Scalar::SInt32 | Scalar::SInt64, Raw::Varint(value)) => Typed::Integer(zigzag(value)),
        (Scalar::Fixed32, Raw::Fixed32(bytes)) => Typed::Integer(u32::from_le_bytes(bytes).into()),
        (Scalar::SFixed32, Raw::Fixed32(bytes)) => Typed::Integer(i32::from_le_bytes(bytes).into()),
        (Scalar::Fixed64, Raw::Fixed64(bytes)) => unsigned(u64::from_le_bytes(bytes)),
        (Scalar::SFixed64, Raw::Fixed64(bytes)) => Typed::Integer(i64::from_le_bytes(bytes)),
        _ => return Err("the value has the wrong type"),
    })
}

/// The last occurrences of the fields with the numbers 1 to `N`.
fn first_fields<const N: usize>(message: &[u8]) -> Result<[Option<Raw<'_>>; N], String> {
    let mut wire = Wire::new(message);
    let mut found = [None; N];
    while let Some((number, raw)) = wire.field()? {
        if let Some(last) = found.get_mut(number as usize - 1) {
            *last = Some(raw);
        }
    }
    Ok(found)
}

pub(super) fn bytes_of<'a>(raw: &Raw<'a>) -> Option<&'a [u8]> {
    match raw {
        Raw::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

/// The default value of an absent field.
pub(super) fn zero(kind: &Kind) -> Raw<'static> {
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
