//! Writes recorded events as JSON, directly into the buffer of the response.
//!
//! Events are most of every response. A serializer would scan each constant name for characters to escape, and would need
//! a temporary string for the time, the topic id and base64.
//!
//! An event's `version` is its number in its stream, and its `position` is its number among all events. In this file, a
//! *member* is a field of a JSON object.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chrono::{DateTime, Datelike, SecondsFormat, Timelike};
use daybook_event_store::Recorded;
use daybook_listen::run_sized;
use daybook_types::TimestampMs;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::request::is_json;

/// Enough for the members of a page apart from its events.
const FIXED_BYTES: usize = 320;
/// Writing is mostly copying, and about this much faster than parsing.
const WRITTEN_BYTES_PER_PARSED: usize = 4;

/// Appends an object with `events` and the members of `rest`, which must be a struct with at least one field.
pub fn page(out: &mut Vec<u8>, recorded: &[Recorded], rest: &impl Serialize) {
    out.reserve(FIXED_BYTES + recorded.iter().map(|event| event.bytes() * 4 / 3).sum::<usize>());
    out.extend_from_slice(br#"{"events":"#);
    events(out, recorded);
    let opening_brace = out.len();
    value(out, rest);
    out[opening_brace] = b',';
}

/// Appends a list of events.
pub fn events(out: &mut Vec<u8>, recorded: &[Recorded]) {
    // `run_sized` keeps the work for a large response from delaying other connections.
    run_sized(recorded.iter().map(Recorded::bytes).sum::<usize>() / WRITTEN_BYTES_PER_PARSED, || {
        list(out, recorded, write_event)
    });
}

/// Appends one event. JSON data is embedded byte for byte; other data is base64-encoded.
pub fn event(out: &mut Vec<u8>, event: &Recorded) {
    run_sized(event.bytes() / WRITTEN_BYTES_PER_PARSED, || write_event(out, event));
}

fn write_event(out: &mut Vec<u8>, event: &Recorded) {
    out.extend_from_slice(br#"{"stream":"#);
    match &event.stream {
        Some(stream) => text(out, stream.as_str()),
        None => out.extend_from_slice(b"null"),
    }
    value(member(out, "version"), &event.version.map(|version| version.0));
    value(member(out, "position"), &event.position.0);
    text(member(out, "id"), &event.id);
    text(member(out, "type"), &event.event_type);
    text(member(out, "content_type"), &event.content_type);
    match is_json(&event.content_type).then(|| as_json(&event.data)).flatten() {
        Some(json) => member(out, "data").extend_from_slice(json),
        None if event.data.is_empty() => {}
        None => base64(member(out, "data_base64"), &event.data),
    }
    if let Some(metadata) = &event.metadata {
        match as_json(metadata) {
            Some(json) => member(out, "metadata").extend_from_slice(json),
            None => base64(member(out, "metadata_base64"), metadata),
        }
    }
    list(member(out, "tags"), &event.tags, |out, tag| text(out, tag));
    if let Some(time) = &event.time {
        text(member(out, "time"), time);
    }
    timestamp(member(out, "recorded"), event.recorded);
    if !event.headers.is_empty() {
        list(member(out, "headers"), &event.headers, |out, (name, value)| header(out, name, value.as_deref()));
    }
    let topic = event.partition.topic.0.simple();
    quoted(member(out, "topic_id"), topic.encode_lower(&mut Uuid::encode_buffer()).as_bytes());
    value(member(out, "partition"), &event.partition.index.0);
    value(member(out, "offset"), &event.offset.0);
    out.push(b'}');
}

pub fn value(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(out, value).expect("responses contain only string keys and numbers that JSON can represent");
}

/// Formats the time in UTC with milliseconds, or as a number if it is out of range.
pub fn rfc3339(time: TimestampMs) -> String {
    match DateTime::from_timestamp_millis(time.0) {
        Some(date) => date.to_rfc3339_opts(SecondsFormat::Millis, true),
        None => time.0.to_string(),
    }
}

fn header(out: &mut Vec<u8>, name: &str, value: Option<&[u8]>) {
    out.extend_from_slice(br#"{"name":"#);
    text(out, name);
    if let Some(bytes) = value {
        match std::str::from_utf8(bytes) {
            Ok(value) => text(member(out, "value"), value),
            Err(_) => base64(member(out, "value_base64"), bytes),
        }
    }
    out.push(b'}');
}

/// Starts a member that is not the first of its object.
#[inline(always)]
fn member<'a>(out: &'a mut Vec<u8>, name: &'static str) -> &'a mut Vec<u8> {
    out.extend_from_slice(b",\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
    out
}

fn list<T>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
    out.push(b'[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(out, item);
    }
    out.push(b']');
}

fn text(out: &mut Vec<u8>, text: &str) {
    // Without an early exit, the compiler checks many bytes at once.
    let has_escapes = text.bytes().fold(false, |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'));
    if has_escapes { value(out, text) } else { quoted(out, text.as_bytes()) }
}

fn quoted(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(text);
    out.push(b'"');
}

fn base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len() + 1;
    let end = start + bytes.len().div_ceil(3) * 4;
    out.resize(end + 1, b'"');
    BASE64.encode_slice(bytes, &mut out[start..end]).expect("the slice has the encoded length");
}

/// The same text as [`rfc3339`].
fn timestamp(out: &mut Vec<u8>, time: TimestampMs) {
    let date = DateTime::from_timestamp_millis(time.0).map(|date| date.naive_utc());
    let Some(date) = date.filter(|date| (0..=9999).contains(&date.year())) else { return text(out, &rfc3339(time)) };
    let mut formatted = *b"YYYY-MM-DDThh:mm:ss.fffZ";
    digits(&mut formatted[..4], date.year().unsigned_abs());
    digits(&mut formatted[5..7], date.month());
    digits(&mut formatted[8..10], date.day());
    digits(&mut formatted[11..13], date.hour());
    digits(&mut formatted[14..16], date.minute());
    digits(&mut formatted[17..19], date.second());
    digits(&mut formatted[20..23], date.nanosecond() / 1_000_000);
    quoted(out, &formatted);
}

fn digits(field: &mut [u8], mut number: u32) {
    for digit in field.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Data labelled as JSON may be invalid, because any Kafka client can write records.
fn as_json(bytes: &[u8]) -> Option<&[u8]> {
    serde_json::from_slice::<&RawValue>(bytes).ok().map(|json| json.get().as_bytes())
}

#[cfg(test)]
mod tests;
