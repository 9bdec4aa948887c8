//! Encodes the response to a ShareFetch request by hand, so that the records need not be copied.
//!
//! Only the fields between the records are encoded, including the ranges of offsets that the member has locked.
//! Versions 1 and 2 have the same format.

use bytes::{BufMut, Bytes, BytesMut};
use daybook_queues::share_group::core::Acquired;
use daybook_types::PartitionId;
use indexmap::IndexMap;

use crate::advertised_addresses::Arrival;
use crate::answer::{Answer, AnswerPiece};
use crate::broker::Broker;
use crate::brokers_and_leaders::LeaderHints;
use crate::error_code::{self, ErrorCode};
use crate::topic_ref::TopicRef;
use crate::wire::messages::BrokerId;
use crate::wire::{LENGTH_BYTES, ResponseEncoder, uuid};

/// The response for one partition.
#[derive(Default)]
pub(super) struct SharePartitionResponse {
    pub error: Option<ErrorCode>,
    pub acknowledge_error: Option<ErrorCode>,
    pub bytes: usize,
    pub pieces: Vec<AnswerPiece>,
    pub acquired: Vec<Acquired>,
}

/// An error response without partitions.
pub(super) fn encode_error(correlation_id: i32, throttle_ms: u32, error: ErrorCode, message: Option<&str>) -> Answer {
    let mut out = head(correlation_id, throttle_ms);
    outcome(&mut out, Some(error), message, 0, 0);
    out.length(0); // node endpoints
    out.no_tags();
    with_length(vec![AnswerPiece::Memory(out.split())]).throttled(throttle_ms)
}

pub(super) fn encode(
    broker: &Broker,
    arrival: &Arrival,
    correlation_id: i32,
    throttle_ms: u32,
    lock_ms: u64,
    mut reported: IndexMap<PartitionId, SharePartitionResponse>,
) -> Answer {
    // After an error about leadership, `hints` names the partition's current leader and collects its address (KIP-951).
    let mut hints = LeaderHints::new(broker, arrival);
    // Group the partitions by topic; the stable sort preserves their order.
    reported.sort_by(|one, _, other, _| one.topic.cmp(&other.topic));
    let topics = reported.as_slice().keys().collect::<Vec<_>>().chunk_by(|one, next| one.topic == next.topic).count();
    let mut out = head(correlation_id, throttle_ms);
    outcome(&mut out, None, None, lock_ms, topics);
    let mut pieces = Vec::new();
    let mut reported = reported.into_iter().peekable();
    while let Some(first) = reported.next() {
        let topic = first.0.topic;
        out.uuid(uuid(topic));
        let mut of_topic = vec![first];
        while let Some(next) = reported.next_if(|(next, _)| next.topic == topic) {
            of_topic.push(next);
        }
        out.length(of_topic.len());
        for (at, reported) in of_topic {
            let leader =
                hints.name(&TopicRef::Id(uuid(topic)), at.index.0, reported.error.or(reported.acknowledge_error));
            partition(&mut out, &mut pieces, at.index.0, reported, leader);
        }
        out.no_tags();
    }
    hints.write_endpoints(&mut out);
    out.no_tags();
    pieces.push(AnswerPiece::Memory(out.split()));
    with_length(pieces).throttled(throttle_ms)
}

fn head(correlation_id: i32, throttle_ms: u32) -> ResponseEncoder {
    let mut out = ResponseEncoder::new(true);
    out.i32(correlation_id);
    out.no_tags();
    out.i32(i32::try_from(throttle_ms).unwrap_or(i32::MAX));
    out
}

fn outcome(out: &mut ResponseEncoder, error: Option<ErrorCode>, message: Option<&str>, lock_ms: u64, topics: usize) {
    out.i16(error_code::code(error));
    match message {
        Some(message) => out.text(message),
        None => out.null_list(),
    }
    out.i32(i32::try_from(lock_ms).unwrap_or(i32::MAX));
    out.length(topics);
}

fn partition(
    out: &mut ResponseEncoder,
    pieces: &mut Vec<AnswerPiece>,
    index: i32,
    reported: SharePartitionResponse,
    leader: Option<(BrokerId, i32)>,
) {
    out.i32(index);
    out.i16(error_code::code(reported.error));
    out.null_list(); // error message
    out.i16(error_code::code(reported.acknowledge_error));
    out.null_list(); // acknowledge error message
    let (leader, epoch) = leader.unwrap_or((BrokerId(-1), -1));
    out.i32(leader.0);
    out.i32(epoch);
    out.no_tags();
    out.length(reported.bytes);
    if reported.bytes > 0 {
        pieces.push(AnswerPiece::Memory(out.split()));
        pieces.extend(reported.pieces);
    }
    out.length(reported.acquired.len());
    for run in &reported.acquired {
        out.i64(i64::try_from(run.first).unwrap_or(i64::MAX));
        out.i64(i64::try_from(run.last).unwrap_or(i64::MAX));
        out.i16(i16::try_from(run.deliveries).unwrap_or(i16::MAX));
        out.no_tags();
    }
    out.no_tags();
}

fn with_length(pieces: Vec<AnswerPiece>) -> Answer {
    let bytes: usize = pieces.iter().map(AnswerPiece::bytes).sum();
    let length = i32::try_from(bytes).expect("records are limited to fetch_bytes_max or one batch, which fit 31 bits");
    let mut prefix = BytesMut::with_capacity(LENGTH_BYTES);
    prefix.put_i32(length);
    let mut all = Vec::with_capacity(1 + pieces.len());
    all.push(AnswerPiece::Memory(Bytes::from(prefix)));
    all.extend(pieces);
    Answer { pieces: all, ..Answer::default() }
}
