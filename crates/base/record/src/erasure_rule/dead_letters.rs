//! Finds the records from which a dead letter was copied. A *dead letter* is the copy of a record that a share group
//! could not deliver. If the original is erased, the copy must be erased too.
//!
//! The headers of KIP-1191 name only the last of them. A letter of a letter therefore gets one more header for each earlier
//! one, so that an erasure finds it even after the topics between them have lost their records.

use bytes::Bytes;
use daybook_types::Offset;

use crate::erasure_rule::selector::header_values;
use crate::{Record, RecordHeader};

/// Its value is `TOPIC:PARTITION:OFFSET`.
const EARLIER_HEADER: &[u8] = b"daybook-earlier-origin";

/// If `record` is a dead letter, returns the header that keeps its origin in a letter that is made from it.
pub fn earlier_origin_header(record: &Record) -> Option<RecordHeader> {
    let (topic, position) = last_origin(record)?;
    Some((Bytes::from_static(EARLIER_HEADER), Some([topic, &position[..]].join(&b':').into())))
}

/// Whether `record` is a dead letter of a record of `topic`, directly or through other dead letters.
pub fn is_letter_of(record: &Record, topic: &str) -> bool {
    positions_in(record, topic).next().is_some()
}

/// The `PARTITION:OFFSET` of each record of `topic` from which `record` was copied.
pub(crate) fn positions_in<'a>(record: &'a Record, topic: &'a str) -> impl Iterator<Item = Vec<u8>> {
    let last = last_origin(record).filter(|(name, _)| *name == topic.as_bytes()).map(|(_, position)| position);
    let position = move |origin: &[u8]| Some(origin.strip_prefix(topic.as_bytes())?.strip_prefix(b":")?.to_vec());
    last.into_iter().chain(header_values(record, EARLIER_HEADER).filter_map(position))
}

/// Whether `record` was copied from a record of `topic` that is below the end of its partition in `ends`.
pub(crate) fn is_from_below(record: &Record, topic: &str, ends: &[Offset]) -> bool {
    let is_below = |position: &[u8]| {
        let (partition, offset) = std::str::from_utf8(position).ok()?.split_once(':')?;
        let end = ends.get(partition.parse::<usize>().ok()?)?;
        Some(Offset(offset.parse().ok()?) < *end)
    };
    positions_in(record, topic).any(|position| is_below(&position) == Some(true))
}

fn last_origin(record: &Record) -> Option<(&[u8], Vec<u8>)> {
    let topic = header_values(record, b"__dlq.errors.topic").next()?;
    let partition = header_values(record, b"__dlq.errors.partition").next().unwrap_or_default();
    let offset = header_values(record, b"__dlq.errors.offset").next().unwrap_or_default();
    Some((topic, [partition, offset].join(&b':')))
}
