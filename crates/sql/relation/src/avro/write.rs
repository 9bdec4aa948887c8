//! One value of a schema, from Avro's bytes to JSON.

use std::fmt::Write as _;

use daybook_value::write_json_string;

use super::schema::{Integer, Raw, Schema, Type, TypeId};
use crate::value;

/// The maximum nesting depth of the JSON output.
const DEPTH_MAX: usize = 120;
/// A few input bytes can expand to many items, so the output is limited. This is the allowance per input byte, which
/// covers field names.
const JSON_BYTES_PER_BYTE: usize = 256;
/// The fixed output allowance per value.
const JSON_BYTES_MIN: usize = 1024 * 1024;

pub(super) struct Writer<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    out: String,
    out_max: usize,
    depth: usize,
}

type Written = Result<(), String>;

impl<'a> Writer<'a> {
    /// Converts exactly one value, which must use all of `bytes`.
    pub fn write(schema: &'a Schema, bytes: &'a [u8]) -> Result<String, String> {
        let out_max = JSON_BYTES_MIN + bytes.len() * JSON_BYTES_PER_BYTE;
        let mut writer = Self { schema, rest: bytes, out: String::with_capacity(bytes.len() * 3), out_max, depth: 0 };
        writer.value(schema.root)?;
        if writer.rest.is_empty() { Ok(writer.out) } else { Err(format!("{} bytes are left over", writer.rest.len())) }
    }

    fn value(&mut self, id: TypeId) -> Written {
        if self.out.len() > self.out_max || self.depth > DEPTH_MAX {
            return Err("the value is too large or too deeply nested".to_owned());
        }
        self.depth += 1;
        match self.schema.get(id) {
            Type::Null => self.out.push_str("null"),
            Type::Boolean => {
                let value = match self.take(1)? {
                    [0] => "false",
                    [1] => "true",
                    _ => return Err("a boolean is neither 0 nor 1".to_owned()),
                };
                self.out.push_str(value);
            }
            Type::Integer(meaning) => {
                let number = self.long()?;
                self.integer(number, *meaning)?;
            }
            Type::Float => {
                let bytes = self.take(4)?.try_into().expect("the length was checked");
                self.float(f64::from(f32::from_le_bytes(bytes)), || f32::from_le_bytes(bytes).to_string());
            }
            Type::Double => {
                let bytes = self.take(8)?.try_into().expect("the length was checked");
                self.float(f64::from_le_bytes(bytes), || f64::from_le_bytes(bytes).to_string());
            }
            Type::Bytes(meaning) => {
                let bytes = self.sized()?;
                self.raw(bytes, *meaning)?;
            }
            Type::Fixed { size, raw } => {
                let bytes = self.take(*size)?;
                self.raw(bytes, *raw)?;
            }
            Type::String => self.string()?,
            Type::Enum(symbols) => {
                let index = usize::try_from(self.long()?).ok();
                let symbol = index.and_then(|index| symbols.get(index)).ok_or("an enum index is out of range")?;
                write_json_string(&mut self.out, symbol);
            }
            Type::Union(branches) => {
                let index = usize::try_from(self.long()?).ok();
                let branch = *index.and_then(|index| branches.get(index)).ok_or("a union index is out of range")?;
                self.value(branch)?;
            }
            Type::Record(fields) => self.record(fields)?,
            Type::Array(items) => {
                self.out.push('[');
                self.blocks(|writer| writer.value(*items))?;
                self.out.push(']');
            }
            Type::Map(values) => {
                self.out.push('{');
                self.blocks(|writer| {
                    writer.string()?;
                    writer.out.push(':');
                    writer.value(*values)
                })?;
                self.out.push('}');
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn record(&mut self, fields: &[(String, TypeId)]) -> Written {
        self.out.push('{');
        for (at, (name, id)) in fields.iter().enumerate() {
            self.out.push_str(if at == 0 { "" } else { "," });
            write_json_string(&mut self.out, name);
            self.out.push(':');
            self.value(*id)
                .map_err(|what| if what.contains(": ") { what } else { format!("field \"{name}\": {what}") })?;
        }
        self.out.push('}');
        Ok(())
    }

    /// Items in blocks, each with a count before it; a negative one is followed by the block's length.
    fn blocks(&mut self, mut item: impl FnMut(&mut Self) -> Written) -> Written {
        let mut is_first = true;
        loop {
            let mut count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                self.long()?;
                count = count.checked_neg().ok_or("a block count is invalid")?;
            }
            for _ in 0..count {
                self.out.push_str(if std::mem::take(&mut is_first) { "" } else { "," });
                item(self)?;
            }
        }
    }

    fn string(&mut self) -> Written {
        let text = std::str::from_utf8(self.sized()?).map_err(|_| "a string is not valid UTF-8")?;
        write_json_string(&mut self.out, text);
        Ok(())
    }

    fn float(&mut self, value: f64, shortest: impl Fn() -> String) {
        match value {
            value if value.is_finite() => self.out.push_str(&shortest()),
            value if value.is_nan() => self.out.push_str("\"NaN\""),
            value => self.out.push_str(if value > 0.0 { "\"Infinity\"" } else { "\"-Infinity\"" }),
        }
    }

    fn integer(&mut self, number: i64, meaning: Integer) -> Written {
        let out = &mut self.out;
        let _ = match meaning {
            Integer::Number => write!(out, "{number}"),
            Integer::Date => write!(out, "\"{}\"", value::date_text(number)),
            Integer::Time { per_second } => {
                let micros = number.checked_mul(1_000_000 / per_second).ok_or("a time of day is out of range")?;
                write!(out, "\"{}\"", value::time_text(micros.rem_euclid(86_400_000_000)))
            }
            Integer::Timestamp { per_second, is_utc } => {
                let micros = i64::try_from(i128::from(number) * 1_000_000 / i128::from(per_second));
                let text = value::timestamp_text(micros.map_err(|_| "a timestamp is out of range")?);
                write!(out, "\"{text}{}\"", if is_utc { "Z" } else { "" })
            }
        };
        Ok(())
    }

    fn raw(&mut self, bytes: &[u8], meaning: Raw) -> Written {
        let out = &mut self.out;
        match meaning {
            Raw::Bytes => {
                out.push_str("\"\\\\x");
                bytes.iter().for_each(|byte| {
                    let _ = write!(out, "{byte:02x}");
                });
                out.push('"');
            }
            Raw::Decimal { scale } => {
                let digits = if bytes.is_empty() { Some("0".to_owned()) } else { value::digits(bytes) };
                let digits = digits.ok_or("a decimal has too many digits")?;
                // Write a string, so that a text column shows all digits.
                let _ = write!(out, "\"{}\"", value::decimal_text(&digits, scale));
            }
            Raw::Uuid if bytes.len() == 16 => {
                let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
                let _ = write!(out, "\"{digits}\"");
            }
            Raw::Uuid => write_json_string(out, std::str::from_utf8(bytes).map_err(|_| "a UUID is not valid UTF-8")?),
            Raw::Duration => {
                let part =
                    |at: usize| bytes.get(at..at + 4).and_then(|part| part.try_into().ok()).map(u32::from_le_bytes);
                let (Some(months), Some(days), Some(millis)) = (part(0), part(4), part(8)) else {
                    return Err("a duration is not 12 bytes long".to_owned());
                };
                let (seconds, rest) = (millis / 1000, millis % 1000);
                let _ = write!(out, "\"{months} months {days} days {seconds}.{rest:03} seconds\"");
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

    fn take(&mut self, length: usize) -> Result<&'a [u8], String> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or("unexpected end of data")?;
        self.rest = rest;
        Ok(taken)
    }
}
