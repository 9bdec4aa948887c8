//! PostgreSQL's `format` and `unistr`, the forms of `concat` that take an array with `VARIADIC`, and the functions of
//! `bytea`. Each is a row in a table with its signature and a closure that computes one result (see `overloads.rs`).
//!
//! A NULL argument gives NULL, unless its type in the signature ends in `?`. `...` repeats an argument, and `any`
//! passes a value of any type as its text. `row.texts(n)` returns the elements of the array `n`, or else all arguments
//! from `n` on.

use daybook_text::{SqlError, sqlstate};
use daybook_types::is_space;
use daybook_value::take;
use hmac::{EagerHash, Hmac, KeyInit, Mac};

use crate::bytea_of_text;
use crate::overloads::{Answer, FunctionTable, Row};
use crate::text::{quote_ident, quote_literal};
use crate::work_limit::check_growth;

/// The maximum length of one result of `format`.
const FORMATTED_BYTES_MAX: usize = 1 << 26;

pub(super) const TABLE: FunctionTable = &[
    ("format(text, any?...) text; variadic_format(text, any[]?) text", formatted),
    // For a comparison with `char(n)`.
    ("rtrim_items(text[]) text[]", |row| {
        row.texts(0).into_iter().map(|item| Ok(item.map(|text| text.trim_end_matches(' ').to_owned()))).collect()
    }),
    ("variadic_concat(any[]) text", |row| Ok(row.texts(0).into_iter().flatten().collect::<String>().into())),
    ("variadic_concat_ws(text, any[]) text", |row| {
        let parts = Vec::from_iter(row.texts(1).into_iter().flatten());
        check_growth("concat_ws", [parts.len().saturating_mul(row.text(0).len())])?;
        Ok(parts.join(row.text(0)).into())
    }),
    ("num_nulls(any?, any?...) int; variadic_num_nulls(any[]) int", |row| {
        Ok((row.texts(0).iter().filter(|text| text.is_none()).count() as i64).into())
    }),
    ("num_nonnulls(any?, any?...) int; variadic_num_nonnulls(any[]) int", |row| {
        Ok((row.texts(0).iter().flatten().count() as i64).into())
    }),
    ("quote_nullable(any?) text", |row| Ok(row.texts(0)[0].map_or_else(|| "NULL".to_owned(), quote_literal).into())),
    ("quote_nullable(bool?) text", |row| {
        Ok(if row.is_null(0) { "NULL".into() } else { format!("'{}'", row.flag(0)).into() })
    }),
    // For `t::text`. The first argument is NULL if an outer join has no row of `t`.
    ("row_text(any, any?...) text", |row| {
        Ok(format!("({})", Vec::from_iter(row.texts(1).into_iter().map(field_of_record)).join(",")).into())
    }),
    ("unistr(text) text", |row| {
        let invalid = || SqlError::syntax(format!("invalid Unicode escape in \"{:.80}\"", row.text(0)));
        Ok(unescaped(row.text(0)).ok_or_else(invalid)?.into())
    }),
    ("bytea(text) bytea", |row| bytes(Some(row.text(0)), row)),
    ("decode_escape(text) bytea", |row| bytes(Some(row.text(0)).filter(|text| !text.starts_with("\\x")), row)),
    ("encode_escape(bytea) text", |row| {
        let escaped = row.bytes(0).iter().map(|byte| match byte {
            b'\\' => "\\\\".to_owned(),
            1..128 => char::from(*byte).to_string(),
            _ => format!("\\{byte:03o}"),
        });
        Ok(escaped.collect::<String>().into())
    }),
    ("convert_to(text, text) bytea", |row| only_utf8(row).map(|()| row.text(0).as_bytes().to_vec().into())),
    ("convert_from(bytea, text) text", |row| {
        only_utf8(row)?;
        let text = str::from_utf8(row.bytes(0)).ok().filter(|text| !text.contains('\0'));
        Ok(text
            .ok_or_else(|| {
                SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"")
            })?
            .into())
    }),
    ("hmac(text, text, text) bytea", |row| hmac(row.text(0).as_bytes(), row.text(1).as_bytes(), row.text(2))),
    ("hmac(bytea, bytea, text) bytea", |row| hmac(row.bytes(0), row.bytes(1), row.text(2))),
    ("bit_count(bytea) bigint", |row| {
        Ok(row.bytes(0).iter().map(|byte| i64::from(byte.count_ones())).sum::<i64>().into())
    }),
    ("get_byte(bytea, int) int", |row| Ok(i64::from(row.bytes(0)[index(row, 1)?]).into())),
    ("get_bit(bytea, int) int", |row| index(row, 8).map(|at| i64::from((row.bytes(0)[at / 8] >> (at % 8)) & 1).into())),
    ("set_byte(bytea, int, int) bytea", |row| with_byte(row, index(row, 1)?, |_| row.int(2) as u8)),
    ("set_bit(bytea, int, int) bytea", |row| match (index(row, 8)?, row.int(2)) {
        (at, 0) => with_byte(row, at / 8, |byte| byte & !(1 << (at % 8))),
        (at, 1) => with_byte(row, at / 8, |byte| byte | (1 << (at % 8))),
        (_, bit) => Err(SqlError::invalid_parameter(format!("a bit must be 0 or 1, not {bit}"))),
    }),
    ("float4send(real) bytea", |row| Ok((row.float(0) as f32).to_be_bytes().to_vec().into())),
    ("float8send(float8) bytea", |row| Ok(row.float(0).to_be_bytes().to_vec().into())),
];

/// As in PostgreSQL's extension pgcrypto.
fn hmac(data: &[u8], key: &[u8], algorithm: &str) -> Answer {
    fn sign<D: EagerHash>(data: &[u8], key: &[u8]) -> Vec<u8> {
        let keyed = Hmac::<D>::new_from_slice(key).expect("a key can have any length");
        keyed.chain_update(data).finalize().into_bytes().to_vec()
    }

    let sign = match algorithm.to_ascii_lowercase().as_str() {
        "md5" => sign::<md5::Md5>,
        "sha1" => sign::<sha1::Sha1>,
        "sha224" => sign::<sha2::Sha224>,
        "sha256" => sign::<sha2::Sha256>,
        "sha384" => sign::<sha2::Sha384>,
        "sha512" => sign::<sha2::Sha512>,
        _ => {
            return Err(SqlError::invalid_parameter(format!("Cannot use \"{algorithm:.80}\": No such hash algorithm"))
                .with_hint("use md5, sha1, sha224, sha256, sha384 or sha512"));
        }
    };
    Ok(sign(data, key).into())
}

fn field_of_record(text: Option<&str>) -> String {
    let Some(text) = text else { return String::new() };
    if !text.is_empty() && !text.contains(|each| is_space(each) || "\"\\(),".contains(each)) {
        return text.to_owned();
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\""))
}

/// Each specifier is `%[position$][-][width]type`. The width can be `*` or `*position$`.
fn formatted(row: &Row<'_>) -> Answer {
    let values = row.texts(1);
    let mut rest = row.text(0);
    let mut text = String::new();
    let mut next = 0_usize;
    let invalid = |problem: &str| SqlError::invalid_parameter(format!("{problem} in format(\"{:.80}\")", row.text(0)));
    let mut value = |position: Option<usize>| {
        next = position.unwrap_or(next + 1);
        values.get(next.wrapping_sub(1)).copied().ok_or_else(|| invalid("too few arguments"))
    };
    while let Some((before, after)) = rest.split_once('%') {
        text += before;
        rest = after.strip_prefix('%').unwrap_or(after);
        if after.starts_with('%') {
            text.push('%');
            continue;
        }
        let position = numbered(&mut rest);
        let is_left = !take(&mut rest, |c| c == '-').is_empty();
        let width = match rest.strip_prefix('*') {
            Some(after) => {
                rest = after;
                value(numbered(&mut rest))?
            }
            None => Some(take(&mut rest, |c| c.is_ascii_digit())).filter(|digits| !digits.is_empty()),
        };
        let width: i32 = width.map_or(Ok(0), str::parse).map_err(|_| invalid("invalid width"))?;
        let part = match (rest.chars().next(), value(position)?) {
            (Some('s'), value) => value.unwrap_or_default().to_owned(),
            (Some('L'), value) => value.map_or_else(|| "NULL".to_owned(), quote_literal),
            (Some('I'), Some(value)) => quote_ident(value),
            (Some('I'), None) => {
                return Err(SqlError::new(
                    sqlstate::NULL_VALUE_NOT_ALLOWED,
                    "null values cannot be formatted as an SQL identifier",
                ));
            }
            _ => return Err(invalid("unrecognized type specifier")),
        };
        let spaces = (width.unsigned_abs() as usize).saturating_sub(part.chars().count());
        if text.len() + part.len() + spaces > FORMATTED_BYTES_MAX {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("format returns at most {FORMATTED_BYTES_MAX} bytes"),
            ));
        }
        text.extend(if is_left || width < 0 { [part, " ".repeat(spaces)] } else { [" ".repeat(spaces), part] });
        rest = &rest[1..];
    }
    Ok((text + rest).into())
}

/// Reads `2$`.
fn numbered(rest: &mut &str) -> Option<usize> {
    let mut after = *rest;
    let position = take(&mut after, |c| c.is_ascii_digit()).parse().ok()?;
    *rest = after.strip_prefix('$')?;
    Some(position)
}

fn unescaped(mut rest: &str) -> Option<String> {
    let mut units = Vec::new();
    while let Some((before, after)) = rest.split_once('\\') {
        units.extend(before.encode_utf16());
        let (digits, after) = match after.as_bytes().first()? {
            b'\\' => ("5c", &after[1..]),
            b'u' => after[1..].split_at_checked(4)?,
            b'+' => after[1..].split_at_checked(6)?,
            b'U' => after[1..].split_at_checked(8)?,
            _ => after.split_at_checked(4)?,
        };
        match u32::from_str_radix(digits, 16).ok().filter(|code| *code != 0 && !digits.starts_with('+'))? {
            code @ ..=0xffff => units.push(code as u16),
            code => units.extend_from_slice(char::from_u32(code)?.encode_utf16(&mut [0; 2])),
        }
        rest = after;
    }
    Some(String::from_utf16(&units).ok()? + rest)
}

fn bytes(text: Option<&str>, row: &Row<'_>) -> Answer {
    let invalid = || {
        SqlError::new(
            sqlstate::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type bytea: {:.80}", row.text(0)),
        )
    };
    Ok(text.and_then(bytea_of_text).ok_or_else(invalid)?.into())
}

fn only_utf8(row: &Row<'_>) -> Answer<()> {
    let is_utf8 = row.text(1).replace('-', "").eq_ignore_ascii_case("utf8");
    is_utf8
        .then_some(())
        .ok_or_else(|| SqlError::unsupported(format!("{} supports only UTF8, not {:.80}", row.name, row.text(1))))
}

fn index(row: &Row<'_>, per_byte: usize) -> Answer<usize> {
    let count = row.bytes(0).len() * per_byte;
    let index = usize::try_from(row.int(1)).ok().filter(|at| *at < count);
    index.ok_or_else(|| {
        SqlError::new(
            sqlstate::ARRAY_SUBSCRIPT_ERROR,
            format!("index {} must be at least 0 and less than {count}", row.int(1)),
        )
    })
}

fn with_byte(row: &Row<'_>, at: usize, change: impl Fn(u8) -> u8) -> Answer {
    let mut bytes = row.bytes(0).to_vec();
    bytes[at] = change(bytes[at]);
    Ok(bytes.into())
}
