//! Decodes one Avro value by its schema.
//!
//! It builds no tree. It passes each part to an `Extractor`, which keeps the parts that the columns of a table need.
//! The bytes come from producers, so lengths and the depth are checked, and invalid input is an error. The same code
//! measures the length of a value, so that an `UPDATE` can find the bytes of one field and replace only those.
//!
//! A `Target` says what happens to one part: it is skipped, kept for a column, or written as JSON. The extractor
//! returns the target of each field and element.

use daybook_types::calendar::DAY_MICROS;

use super::schema::{Field, Integer, Raw, Record, Schema, Type, TypeId};
use crate::extract::{Extractor, Target};
use crate::json::Kind;
use crate::text;
use crate::typed::Typed;

/// The maximum nesting depth of a value.
pub(super) const DEPTH_MAX: usize = 120;

type Visited = Result<(), String>;

/// Reads exactly one value, which must use all of `bytes`.
pub(super) fn value(schema: &Schema, id: TypeId, bytes: &[u8], to: Target<'_>, out: &mut Extractor<'_>) -> Visited {
    let mut reader = Reader { schema, rest: bytes, out, depth: 0 };
    reader.value(id, to)?;
    if reader.rest.is_empty() { Ok(()) } else { Err(format!("{} bytes are left over", reader.rest.len())) }
}

/// The number of bytes of the value with which `bytes` begins.
pub(super) fn length(schema: &Schema, id: TypeId, bytes: &[u8]) -> Result<usize, String> {
    let mut reader = Reader { schema, rest: bytes, out: &mut Extractor::new(&mut [], bytes.len()), depth: 0 };
    reader.value(id, Target::Skip)?;
    Ok(bytes.len() - reader.rest.len())
}

/// The type of the union's value with which `bytes` begins, and the bytes after its index.
pub(super) fn branch<'b>(schema: &Schema, branches: &[TypeId], bytes: &'b [u8]) -> Result<(TypeId, &'b [u8]), String> {
    let mut reader = Reader { schema, rest: bytes, out: &mut Extractor::new(&mut [], 0), depth: 0 };
    let branch = reader.branch(branches)?;
    Ok((branch, &bytes[bytes.len() - reader.rest.len()..]))
}

struct Reader<'a, 's> {
    schema: &'a Schema,
    rest: &'a [u8],
    out: &'a mut Extractor<'s>,
    depth: usize,
}

impl<'a> Reader<'a, '_> {
    fn value(&mut self, id: TypeId, to: Target<'_>) -> Visited {
        if self.out.is_too_large() || self.depth > DEPTH_MAX {
            return Err("the value is too large or too deeply nested".to_owned());
        }
        self.depth += 1;
        match self.schema.get(id) {
            Type::Null => self.out.null(to),
            Type::Boolean => match self.take(1)? {
                [value @ (0 | 1)] => self.out.boolean(to, *value == 1),
                _ => return Err("a boolean is neither 0 nor 1".to_owned()),
            },
            Type::Integer(meaning) => {
                let value = self.integer(*meaning)?;
                self.out.typed(to, value);
            }
            Type::Float => {
                let bytes = self.take(4)?.try_into().expect("the length was checked");
                self.out.typed(to, Typed::Float(f32::from_le_bytes(bytes)));
            }
            Type::Double => {
                let bytes = self.take(8)?.try_into().expect("the length was checked");
                self.out.typed(to, Typed::Double(f64::from_le_bytes(bytes)));
            }
            Type::Bytes(meaning) => self.sized().and_then(|bytes| self.raw(bytes, *meaning, to))?,
            Type::Fixed { size, raw } => self.take(*size).and_then(|bytes| self.raw(bytes, *raw, to))?,
            Type::String | Type::Uuid => {
                let text = self.string()?;
                self.out.string(to, text);
            }
            Type::Json => self.string().and_then(|text| self.out.json(to, text))?,
            Type::Enum(symbols) => {
                let index = usize::try_from(self.long()?).ok();
                let symbol = index.and_then(|index| symbols.get(index)).ok_or("an enum index is out of range")?;
                self.out.string(to, symbol);
            }
            Type::Union(branches) => {
                let branch = self.branch(branches)?;
                self.value(branch, to)?;
            }
            Type::Record(record) => self.record(record, to)?,
            Type::Array(items) => self.blocks(Kind::Array, *items, to)?,
            Type::Map(values) => self.blocks(Kind::Object, *values, to)?,
        }
        self.depth -= 1;
        Ok(())
    }

    fn branch(&mut self, branches: &[TypeId]) -> Result<TypeId, String> {
        let index = usize::try_from(self.long()?).ok();
        Ok(*index.and_then(|index| branches.get(index)).ok_or("a union index is out of range")?)
    }

    fn record(&mut self, record: &Record, to: Target<'_>) -> Visited {
        let mut object = self.out.open(to, Kind::Object);
        for Field { name, id, .. } in &record.fields {
            let to = self.out.field(&mut object, name);
            // An error that contains ": " already names a nested field, so only the innermost field is named.
            self.value(*id, to)
                .map_err(|what| if what.contains(": ") { what } else { format!("field \"{name}\": {what}") })?;
        }
        // The fields that only the reader's version of the schema has. The bytes lack them, so they get their defaults.
        for (name, json) in &record.defaults {
            let to = self.out.field(&mut object, name);
            self.out.json(to, json)?;
        }
        self.out.close(object)
    }

    /// Items in blocks, each with a count before it; a negative one is followed by the block's length.
    fn blocks(&mut self, kind: Kind, items: TypeId, to: Target<'_>) -> Visited {
        let mut container = self.out.open(to, kind);
        loop {
            let mut count = self.long()?;
            if count == 0 {
                return self.out.close(container);
            }
            if count < 0 {
                self.long()?;
                count = count.checked_neg().ok_or("a block count is invalid")?;
            }
            for _ in 0..count {
                let to = match kind {
                    Kind::Object => self.string().map(|name| self.out.field(&mut container, name))?,
                    _ => self.out.element(&mut container),
                };
                self.value(items, to)?;
            }
        }
    }

    fn string(&mut self) -> Result<&'a str, String> {
        Ok(std::str::from_utf8(self.sized()?).map_err(|_| "a string is not valid UTF-8")?)
    }

    fn integer(&mut self, meaning: Integer) -> Result<Typed, String> {
        let number = self.long()?;
        Ok(match meaning {
            Integer::Int | Integer::Long => Typed::Integer(number),
            Integer::Date => Typed::Date(number),
            Integer::Time { per_second } => {
                let micros = number.checked_mul(1_000_000 / per_second).ok_or("a time of day is out of range")?;
                Typed::Time(if micros == DAY_MICROS { micros } else { micros.rem_euclid(DAY_MICROS) })
            }
            Integer::Timestamp { per_second, is_utc } => {
                let micros = i64::try_from(i128::from(number) * 1_000_000 / i128::from(per_second));
                Typed::Timestamp { micros: micros.map_err(|_| "a timestamp is out of range")?, is_utc }
            }
        })
    }

    fn raw(&mut self, bytes: &[u8], meaning: Raw, to: Target<'_>) -> Visited {
        match meaning {
            Raw::Bytes => self.out.hexadecimal(to, "\\x", bytes),
            Raw::Decimal { scale: scale @ 0..=38, .. } if bytes.len() <= size_of::<i64>() => {
                let sign = -i64::from(bytes.first().is_some_and(|first| *first >= 0x80));
                let digits = bytes.iter().fold(sign, |digits, byte| digits << 8 | i64::from(*byte));
                self.out.typed(to, Typed::Decimal { digits, scale: scale as i8 });
            }
            Raw::Decimal { scale, .. } => {
                let digits = if bytes.is_empty() { Some("0".to_owned()) } else { text::digits(bytes) };
                self.out.string(to, &text::decimal_text(&digits.ok_or("a decimal has too many digits")?, scale));
            }
            Raw::Uuid if bytes.len() == 16 => self.out.hexadecimal(to, "", bytes),
            Raw::Uuid => self.out.string(to, std::str::from_utf8(bytes).map_err(|_| "a UUID is not valid UTF-8")?),
            Raw::Duration => {
                let part =
                    |at: usize| bytes.get(at..at + 4).and_then(|part| part.try_into().ok()).map(u32::from_le_bytes);
                let (Some(months), Some(days), Some(millis)) = (part(0), part(4), part(8)) else {
                    return Err("a duration is not 12 bytes long".to_owned());
                };
                let seconds = millis / 1000;
                let rest = millis % 1000;
                self.out.string(to, &format!("{months} months {days} days {seconds}.{rest:03} seconds"));
            }
        }
        Ok(())
    }

    /// Reads a zigzag-encoded varint.
    fn long(&mut self) -> Result<i64, String> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.take(1)? else { break };
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        Err("a number is too long".to_owned())
    }

    fn sized(&mut self) -> Result<&'a [u8], String> {
        let length = usize::try_from(self.long()?).map_err(|_| "a length is negative")?;
        self.take(length)
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], String> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or("unexpected end of data")?;
        self.rest = rest;
        Ok(taken)
    }
}
