//! Encodes a JSON value in Avro, when SQL or a sink writes to a topic with an Avro schema. A value that would have to
//! be rounded or shortened is refused, except that a time is truncated to the unit of its field.
//!
//! An `Input` is one part of the JSON text. `Raw` and `Integer` are the logical types of bytes and integers, such as a
//! decimal or a date.

use daybook_types::calendar::SECOND_MICROS;
use daybook_types::uuid_of_text;
use num_bigint::BigInt;

use super::read::DEPTH_MAX;
use super::schema::{Integer, Raw, Record, Schema, Type, TypeId};
use crate::input::{Input, in_field, missing_field};
use crate::json::Kind;
use crate::protobuf::wire::put_zigzag;
use crate::text::DECIMAL_BYTES_MAX;
use crate::value;

/// Unions try their branches, and defaults can contain defaults. So the bytes of JSON that are visited are limited.
const WORK_PER_BYTE: usize = 256;
const WORK_MIN: usize = 1024 * 1024;

type Written = Result<(), String>;

pub(super) struct AvroWriter<'a> {
    schema: &'a Schema,
    out: &'a mut Vec<u8>,
    depth: usize,
    work_left: usize,
    /// In a default, each character of a string is one byte of a binary value.
    is_default: bool,
}

impl<'a> AvroWriter<'a> {
    /// Creates a writer that appends to `out`. Its work is limited in proportion to `bytes`, the size of the input.
    pub fn new(schema: &'a Schema, bytes: usize, out: &'a mut Vec<u8>) -> Self {
        Self { schema, out, depth: 0, work_left: WORK_MIN + bytes * WORK_PER_BYTE, is_default: false }
    }

    pub fn value(&mut self, id: TypeId, input: Input<'_>) -> Written {
        self.work_left = self.work_left.saturating_sub(input.json().len());
        if self.work_left == 0 || self.depth > DEPTH_MAX {
            return Err("the value is too large or too deeply nested".to_owned());
        }

        self.depth += 1;
        let written = self.of_type(self.schema.get(id), input);
        self.depth -= 1;
        written
    }

    pub fn default_value(&mut self, id: TypeId, json: &str) -> Written {
        let input = Input::parse(json)?;

        let was_default = std::mem::replace(&mut self.is_default, true);
        let written = self.value(id, input);
        self.is_default = was_default;
        written
    }

    fn of_type(&mut self, wanted: &Type, input: Input<'_>) -> Written {
        match wanted {
            Type::Null if input.is_null() => {}
            Type::Null => return Err(input.is_not("null")),
            Type::Boolean => self.out.push(input.boolean()?.into()),
            Type::Integer(meaning) => put_zigzag(self.out, integer(*meaning, input)?),
            Type::Float => self.out.extend(input.parsed("a float", value::real)?.to_le_bytes()),
            Type::Double => self.out.extend(input.parsed("a double", value::float)?.to_le_bytes()),
            Type::String => self.sized(input.text()?.as_bytes()),
            Type::Uuid => self.sized(input.parsed("a UUID", uuid_of_text)?.to_string().as_bytes()),
            Type::Json => self.sized(input.json().as_bytes()),
            Type::Bytes(raw) => self.sized(&self.raw(*raw, 0, input)?),
            Type::Fixed { size, raw } => match self.raw(*raw, *size, input)? {
                bytes if bytes.len() == *size => self.out.extend(bytes),
                _ => return Err(input.is_not(&format!("{size} bytes long"))),
            },
            Type::Enum(symbols) => {
                let index =
                    input.parsed("a symbol of the enum", |text| symbols.iter().position(|symbol| symbol == text))?;
                put_zigzag(self.out, index as i64);
            }
            Type::Union(branches) => self.union(branches, input)?,
            Type::Record(record) => self.record(record, input)?,
            Type::Array(items) => self.block(*items, input.elements()?.into_iter().map(|item| (None, item)))?,
            Type::Map(values) => {
                self.block(*values, input.entries()?.into_iter().map(|(key, item)| (Some(key), item)))?
            }
        }
        Ok(())
    }

    fn record(&mut self, record: &Record, input: Input<'_>) -> Written {
        for (field, value) in record.fields.iter().zip(input.arranged(&record.fields, |field| &field.name)?) {
            match (value, &field.default) {
                (Some(value), _) => self.value(field.id, value).map_err(in_field(&field.name))?,
                (None, default) => self
                    .default_value(field.id, default.as_deref().unwrap_or("null"))
                    .map_err(|_| missing_field(&field.name))?,
            }
        }
        Ok(())
    }

    fn block<'t>(&mut self, id: TypeId, items: impl ExactSizeIterator<Item = (Option<String>, Input<'t>)>) -> Written {
        if items.len() > 0 {
            put_zigzag(self.out, items.len() as i64);
        }
        for (key, item) in items {
            if let Some(key) = key {
                self.sized(key.as_bytes());
            }
            self.value(id, item)?;
        }

        self.out.push(0);
        Ok(())
    }

    /// Takes the first branch that accepts the value, of those that are closest to its kind of JSON.
    fn union(&mut self, branches: &[TypeId], input: Input<'_>) -> Written {
        let start = self.out.len();
        let mut first_error = None;
        for wanted in 0..=DISTANCE_MAX {
            for (index, id) in branches.iter().enumerate() {
                if distance(self.schema.get(*id), input) != Some(wanted) {
                    continue;
                }

                put_zigzag(self.out, index as i64);
                let Err(error) = self.value(*id, input) else { return Ok(()) };
                self.out.truncate(start);
                first_error.get_or_insert(error);
            }
        }
        Err(first_error.unwrap_or_else(|| input.is_not("allowed by the union")))
    }

    /// `size` is that of a `fixed`, or 0.
    fn raw(&self, meaning: Raw, size: usize, input: Input<'_>) -> Result<Vec<u8>, String> {
        match meaning {
            _ if self.is_default => {
                input.parsed("bytes", |text| text.chars().map(|byte| u8::try_from(byte).ok()).collect())
            }
            Raw::Bytes => input.parsed("bytes in hexadecimal or base64", value::bytes),
            Raw::Decimal { precision, scale } => decimal(&input.text()?, precision, scale, size)
                .ok_or_else(|| input.is_not(&format!("a decimal({precision},{scale})"))),
            Raw::Uuid if size > 16 => Ok(input.parsed("a UUID", uuid_of_text)?.to_string().into_bytes()),
            Raw::Uuid => Ok(input.parsed("a UUID", uuid_of_text)?.as_bytes().to_vec()),
            Raw::Duration => input.parsed("a duration such as \"1 months 2 days 3.5 seconds\"", duration),
        }
    }

    fn sized(&mut self, bytes: &[u8]) {
        put_zigzag(self.out, bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }
}

const DISTANCE_MAX: u8 = 3;

/// How much a branch of a union could change the value. `None` if it cannot accept it.
fn distance(branch: &Type, input: Input<'_>) -> Option<u8> {
    Some(match (branch, input.kind()) {
        (Type::Null, Kind::Null) => 0,
        (Type::Null, _) | (_, Kind::Null) => return None,
        (Type::Integer(Integer::Int | Integer::Long), Kind::Number) => 0,
        (Type::Double, Kind::Number) => 1,
        (Type::Float, Kind::Number) => 2,
        (_, Kind::Number) | (Type::Integer(Integer::Int | Integer::Long) | Type::Float | Type::Double, _) => {
            DISTANCE_MAX
        }
        (Type::Bytes(_) | Type::Fixed { .. } | Type::Integer(_), _) => 1,
        _ => 0,
    })
}

/// A number is in the unit of the field.
fn integer(meaning: Integer, input: Input<'_>) -> Result<i64, String> {
    let in_unit = |micros: i64, per_second: i64| {
        i64::try_from((i128::from(micros) * i128::from(per_second)).div_euclid(SECOND_MICROS.into())).ok()
    };

    match meaning {
        Integer::Date if input.is_string() => input.parsed("a date", value::date).map(i64::from),
        Integer::Time { per_second } if input.is_string() => {
            input.parsed("a time", |text| in_unit(value::time(text)?, per_second))
        }
        Integer::Timestamp { per_second, is_utc } if input.is_string() => input.parsed("a timestamp", |text| {
            let (shown, zone) = value::timestamp(text)?;
            in_unit(shown.checked_sub(zone.filter(|_| is_utc).unwrap_or(0))?, per_second)
        }),
        Integer::Int | Integer::Date => {
            input.parsed("an int", |text| i32::try_from(value::integer(text)?).ok()).map(i64::from)
        }
        _ => input.parsed("a long", value::integer),
    }
}

/// Big-endian two's complement, of at least `size` bytes.
fn decimal(text: &str, precision: usize, scale: i64, size: usize) -> Option<Vec<u8>> {
    if size > DECIMAL_BYTES_MAX || value::needs_rounding(text, scale.try_into().ok()?) {
        return None;
    }

    let bytes = value::unscaled(text, precision.min(76), scale)?.parse::<BigInt>().ok()?.to_signed_bytes_be();
    let sign = if bytes.first() >= Some(&0x80) { 0xff } else { 0 };
    Some(std::iter::repeat_n(sign, size.saturating_sub(bytes.len())).chain(bytes).collect())
}

fn duration(text: &str) -> Option<Vec<u8>> {
    let (months, days, micros) = value::duration(text)?;
    let parts = [u32::try_from(months).ok()?, u32::try_from(days).ok()?, u32::try_from(micros / 1000).ok()?];
    Some(parts.into_iter().flat_map(u32::to_le_bytes).collect())
}
