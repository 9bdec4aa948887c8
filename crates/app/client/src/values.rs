//! Parses the values of command-line flags that several commands share, such as `KEY=VALUE` pairs, times, sizes in
//! bytes and `TOPIC:PARTITION`. clap calls these functions, and shows their errors as usage errors.

use std::str::FromStr;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use chrono::DateTime;
use daybook_kafka_client::Acks;
use daybook_record::Compression;
use daybook_types::{Offset, PartitionIndex, TimestampMs};

use crate::positions::Start;

/// `KEY=VALUE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub key: String,
    pub value: String,
}

impl FromStr for Pair {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        match text.split_once('=') {
            Some((key, value)) if !key.is_empty() => Ok(Self { key: key.to_owned(), value: value.to_owned() }),
            _ => bail!("KEY=VALUE is expected"),
        }
    }
}

/// RFC 3339, a `timestamptz` as SQL prints it, or milliseconds since 1970.
pub fn timestamp(text: &str) -> anyhow::Result<TimestampMs> {
    if let Ok(ms) = text.parse::<i64>() {
        if ms < 0 {
            bail!("times before 1970 are not supported");
        }
        return Ok(TimestampMs(ms));
    }
    let time = DateTime::parse_from_rfc3339(text)
        .or_else(|_| DateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f%#z"))
        .map_err(|_| anyhow!("a time is expected as 2026-01-31T12:00:00Z, or as milliseconds since 1970"))?;
    if time.timestamp_millis() < 0 {
        bail!("times before 1970 are not supported");
    }
    Ok(TimestampMs(time.timestamp_millis()))
}

/// `start`, `end`, an offset, or a negative number that counts from the end.
pub fn position(text: &str) -> anyhow::Result<Start> {
    match (text, text.parse::<i64>()) {
        ("start", _) => Ok(Start::Beginning),
        ("end", _) => Ok(Start::End),
        (_, Ok(offset)) if offset < 0 => Ok(Start::BeforeEnd(offset.unsigned_abs())),
        (_, Ok(offset)) => Ok(Start::At(Offset(offset))),
        (_, Err(_)) => bail!("start, end or an offset is expected"),
    }
}

pub fn compression(text: &str) -> anyhow::Result<Compression> {
    let found = Compression::ALL.into_iter().find(|compression| compression.name() == text);
    found.ok_or_else(|| anyhow!("one of none, gzip, snappy, lz4, zstd is expected"))
}

pub fn acks(text: &str) -> anyhow::Result<Acks> {
    match text {
        "0" => Ok(Acks::None),
        "1" => Ok(Acks::Leader),
        "all" | "-1" => Ok(Acks::All),
        _ => bail!("0, 1 or all is expected"),
    }
}

/// `TOPIC`, or `TOPIC:PARTITION`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSelection {
    pub topic: String,
    pub partition: Option<PartitionIndex>,
}

impl FromStr for TopicSelection {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (topic, partition) = match text.split_once(':') {
            Some((topic, index)) => (topic, Some(index.parse().map(PartitionIndex)?)),
            None => (text, None),
        };
        if topic.is_empty() || partition.is_some_and(|index| index.0 < 0) {
            bail!("TOPIC or TOPIC:PARTITION is expected");
        }
        Ok(Self { topic: topic.to_owned(), partition })
    }
}

/// Parses a byte size, with the same syntax as in settings.
pub fn byte_size(text: &str) -> anyhow::Result<u64> {
    use daybook_settings::{ByteSize, SettingValue};
    ByteSize::read(text).map(|size| size.0).ok_or_else(|| anyhow!("{} is expected", ByteSize::accepted()))
}

/// Decodes the escapes `\n`, `\t`, `\r`, `\0`, `\\` and `\xHH`.
pub fn unescaped(text: &str) -> anyhow::Result<Bytes> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        if *first != b'\\' {
            bytes.push(*first);
            continue;
        }
        let Some((name, after)) = rest.split_first() else { bail!("the text ends with a single backslash") };
        rest = after;
        bytes.push(match name {
            b'n' => b'\n',
            b't' => b'\t',
            b'r' => b'\r',
            b'0' => 0,
            b'\\' => b'\\',
            b'x' => {
                let digits = rest.split_off(..2).and_then(|digits| std::str::from_utf8(digits).ok());
                let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
                byte.ok_or_else(|| anyhow!("two hexadecimal digits are expected after \\x"))?
            }
            _ => bail!("unknown escape \\{}; use \\n, \\t, \\r, \\0, \\\\ or \\xHH", *name as char),
        });
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests;
