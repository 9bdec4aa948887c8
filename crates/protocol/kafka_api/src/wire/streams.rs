//! The parts that the responses to StreamsGroupHeartbeat and StreamsGroupDescribe share (KIP-1071).

use std::collections::BTreeMap;

use bytes::Bytes;

use daybook_groups::streams::{Endpoint, Role, Tasks};

use super::{ResponseEncoder, count};
use crate::refusal::{Refusal, code_and_text};

/// A whole response: length, header, throttle time, and then `fields`.
pub(crate) fn response(correlation_id: i32, throttle_ms: u32, fields: &[u8]) -> Bytes {
    const NO_TAGS: &[u8] = &[0];
    let length = count(fields.len() + 10).to_be_bytes();
    [&length[..], &correlation_id.to_be_bytes(), NO_TAGS, &throttle_ms.to_be_bytes(), fields, NO_TAGS].concat().into()
}

/// The error code and the error message.
pub(crate) fn write_error<T>(out: &mut ResponseEncoder, outcome: &Result<T, Refusal>) {
    let (code, message) = code_and_text(outcome);
    out.i16(code);
    out.optional_text(message.as_deref());
}

/// The lists of active, standby and warm-up tasks. The last is always empty.
pub(crate) fn write_tasks(out: &mut ResponseEncoder, tasks: &Tasks) {
    for wanted in [Role::Active, Role::Standby] {
        let mut by_subtopology: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (task, _) in tasks.iter().filter(|(_, role)| **role == wanted) {
            by_subtopology.entry(&task.subtopology).or_default().push(task.partition);
        }
        out.structs(by_subtopology, |out, (id, partitions)| {
            out.text(id);
            out.list(partitions, ResponseEncoder::i32);
        });
    }
    out.length(0);
}

pub(crate) fn write_endpoint(out: &mut ResponseEncoder, endpoint: &Endpoint) {
    out.text(&endpoint.host);
    out.i16(endpoint.port.cast_signed());
    out.no_tags();
}
