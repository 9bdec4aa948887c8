//! Converts MySQL's binary JSON to the text that a query returns for it.
//!
//! The binlog has a JSON column in its stored, binary form, whereas a copy of the table gets text. Both must give the
//! same record, so this file reproduces the server's formatting exactly.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::number::{decimal, integer};
use super::time::Moment;
use super::type_code;
use crate::binlog_bytes::{Input, Malformed};

/// Above the server's limit of 100.
const DEPTH_MAX: usize = 128;
/// The most text for one stored byte. Only a document whose offsets overlap can exceed it.
const EXPANSION_MAX: usize = 16;

const SMALL_OBJECT: u8 = 0;
const LARGE_OBJECT: u8 = 1;
const SMALL_ARRAY: u8 = 2;
const LARGE_ARRAY: u8 = 3;
const LITERAL: u8 = 4;
const INT16: u8 = 5;
const UINT16: u8 = 6;
const INT32: u8 = 7;
const UINT32: u8 = 8;
const INT64: u8 = 9;
const UINT64: u8 = 10;
const DOUBLE: u8 = 11;
const STRING: u8 = 12;
const OPAQUE: u8 = 15;

const INVALID: Malformed = Malformed("a JSON value is invalid");

pub(super) fn write(document: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
    // A column that was added as NOT NULL is empty in the existing rows.
    let (kind, data) = document.split_first().unwrap_or((&LITERAL, &[0]));
    JsonTextWriter { length_max: out.len() + document.len() * EXPANSION_MAX, out }.value(*kind, Input(data), 0)
}

struct JsonTextWriter<'a> {
    out: &'a mut Vec<u8>,
    length_max: usize,
}

impl JsonTextWriter<'_> {
    fn value(&mut self, kind: u8, mut input: Input<'_>, depth: usize) -> Result<(), Malformed> {
        if depth > DEPTH_MAX || self.out.len() > self.length_max {
            return Err(INVALID);
        }

        let out = &mut *self.out;
        match kind {
            SMALL_OBJECT..=LARGE_ARRAY => self.container(kind, input.0, depth)?,
            LITERAL => out.extend(["null", "true", "false"].get(usize::from(input.byte()?)).ok_or(INVALID)?.bytes()),
            INT16 => integer(input.little_endian(2)? as i16, out),
            UINT16 => integer(input.little_endian(2)?, out),
            INT32 => integer(input.little_endian(4)? as i32, out),
            UINT32 => integer(input.little_endian(4)?, out),
            INT64 => integer(input.little_endian(8)? as i64, out),
            UINT64 => integer(input.little_endian(8)?, out),
            DOUBLE => out.extend(double(f64::from_bits(input.little_endian(8)?)).bytes()),
            STRING => string(sized(input)?, out),
            OPAQUE => opaque(input.byte()?, Input(sized(input)?), out)?,
            _ => return Err(INVALID),
        }
        Ok(())
    }

    /// A container has its count, its size, the entries of the keys and those of the values. Entries have offsets into it.
    fn container(&mut self, kind: u8, data: &[u8], depth: usize) -> Result<(), Malformed> {
        let is_object = matches!(kind, SMALL_OBJECT | LARGE_OBJECT);
        let width = if matches!(kind, SMALL_OBJECT | SMALL_ARRAY) { 2 } else { 4 };
        let at = |offset: u64| data.get(offset as usize..).map(Input).ok_or(INVALID);

        let mut entries = Input(data);
        let count = entries.little_endian(width)? as usize;
        entries.take(width)?;
        let mut keys = Input(entries.take(if is_object { count * (width + 2) } else { 0 })?);

        self.out.push(if is_object { b'{' } else { b'[' });
        for index in 0..count {
            if index > 0 {
                self.out.extend_from_slice(b", ");
            }
            if is_object {
                string(at(keys.little_endian(width)?)?.take(keys.little_endian(2)? as usize)?, self.out);
                self.out.extend_from_slice(b": ");
            }

            let kind = entries.byte()?;
            let is_inline = matches!((kind, width), (LITERAL | INT16 | UINT16, _) | (INT32 | UINT32, 4));
            let value = if is_inline { Input(entries.take(width)?) } else { at(entries.little_endian(width)?)? };
            self.value(kind, value, depth + 1)?;
        }
        self.out.push(if is_object { b'}' } else { b']' });
        Ok(())
    }
}

/// Bytes after a length with seven bits in each byte.
fn sized(mut input: Input<'_>) -> Result<&[u8], Malformed> {
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.byte()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return input.take(length);
        }
    }
    Err(INVALID)
}

fn string(text: &[u8], out: &mut Vec<u8>) {
    serde_json::to_writer(out, &*String::from_utf8_lossy(text)).expect("writing to a Vec cannot fail");
}

fn double(number: f64) -> String {
    // Of two shortest forms that are equally close, the server and this library choose the even one.
    let mut buffer = ryu::Buffer::new();
    let shortest = buffer.format(number);

    match (number.abs(), shortest.split_once("e-")) {
        (1e-15.., Some((digits, exponent))) => {
            let sign = if number < 0.0 { "-" } else { "" };
            let zeros = "0".repeat(exponent.parse().unwrap_or(1) - 1);
            format!("{sign}0.{zeros}{}", digits.replace(['-', '.'], ""))
        }
        (1e15..1e16, _) if number.fract() == 0.0 => format!("{number:e}"),
        _ => shortest.to_owned(),
    }
}

/// A value of a SQL type that JSON does not have.
fn opaque(sql_type: u8, mut input: Input<'_>, out: &mut Vec<u8>) -> Result<(), Malformed> {
    if sql_type == type_code::DECIMAL {
        let precision = input.byte()?;
        let scale = input.byte()?;
        return decimal(&mut input, precision, scale, out);
    }
    if sql_type == type_code::VAR_STRING {
        string(input.0, out);
        return Ok(());
    }

    out.push(b'"');
    match sql_type {
        type_code::DATE => Moment::of_packed_datetime(input.little_endian(8)? as i64).write_date(out),
        type_code::OLD_TIME => Moment::of_packed_time(input.little_endian(8)? as i64).write_full_time(out),
        type_code::OLD_DATETIME | type_code::OLD_TIMESTAMP => {
            let moment = Moment::of_packed_datetime(input.little_endian(8)? as i64);
            moment.write_date(out);
            out.push(b' ');
            moment.write_full_time(out);
        }
        _ => {
            let lines: Vec<_> = input.0.chunks(57).map(|line| STANDARD.encode(line)).collect();
            out.extend(format!("base64:type{sql_type}:{}", lines.join("\\n")).bytes());
        }
    }
    out.push(b'"');
    Ok(())
}
