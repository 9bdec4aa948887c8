//! Encodes the response to a Kafka Fetch request by hand.
//!
//! The message library would copy all records into one buffer. Here only the fields between the records are encoded.
//! The result is a list of these pieces and of references to the records, which stay in the log's buffers or in segment
//! files.

use bytes::{BufMut, Bytes, BytesMut};

use crate::advertised_addresses::Arrival;
use crate::answer::{Answer, AnswerPiece};
use crate::broker::Broker;
use crate::brokers_and_leaders::LeaderHints;
use crate::error_code::{self, ErrorCode};
use crate::fetch_session::NO_SESSION;
use crate::handlers::fetch::read_partitions::PartitionReadResult;
use crate::topic_ref::{PartitionRef, TopicRef};
use crate::wire::messages::BrokerId;
use crate::wire::{LENGTH_BYTES, ResponseEncoder};

const FLEXIBLE_FROM: i16 = 12;
const LEADER_FROM: i16 = 16;
const TAG_CURRENT_LEADER: u32 = 1;
const TAG_NODE_ENDPOINTS: u32 = 0;

/// A partition that is included in the response.
pub(super) struct ReportedPartition<'a> {
    pub at: &'a PartitionRef,
    pub gathered: PartitionReadResult,
}

/// An error response without partitions.
pub(super) fn encode_error(version: i16, correlation_id: i32, error: ErrorCode) -> Answer {
    let mut out = head(version, correlation_id, 0, Some(error), NO_SESSION, 0);
    out.no_tags();
    with_length(vec![AnswerPiece::Memory(out.split())])
}

/// A response with only a throttle time.
pub(super) fn encode_throttled(version: i16, correlation_id: i32, throttle_ms: u32, session_id: i32) -> Answer {
    let mut out = head(version, correlation_id, throttle_ms, None, session_id, 0);
    out.no_tags();
    with_length(vec![AnswerPiece::Memory(out.split())]).throttled(throttle_ms)
}

pub(super) fn encode(
    broker: &Broker,
    arrival: &Arrival,
    version: i16,
    correlation_id: i32,
    session_id: i32,
    reported: Vec<ReportedPartition<'_>>,
) -> Answer {
    // After an error about leadership, `hints` names the partition's current leader and collects its address (KIP-951).
    let mut hints = LeaderHints::new(broker, arrival);
    let mut out = head(version, correlation_id, 0, None, session_id, topics(&reported));
    let mut pieces = Vec::new();
    let mut reported = reported.into_iter().peekable();
    while let Some(first) = reported.next() {
        let topic = &first.at.topic;
        match topic {
            TopicRef::Name(name) => out.text(name),
            TopicRef::Id(id) => out.uuid(*id),
        }
        let mut of_topic = vec![first.gathered_with_index()];
        while let Some(next) = reported.next_if(|next| next.at.topic == *topic) {
            of_topic.push(next.gathered_with_index());
        }
        out.length(of_topic.len());
        for (index, gathered) in of_topic {
            let leader = hints.name(topic, index, gathered.error.filter(|_| version >= LEADER_FROM));
            partition(version, &mut out, &mut pieces, index, gathered, leader);
        }
        out.no_tags();
    }
    if !hints.endpoints.is_empty() {
        out.varint(1);
        out.tagged(TAG_NODE_ENDPOINTS, |out| hints.write_endpoints(out));
    } else {
        out.no_tags();
    }
    pieces.push(AnswerPiece::Memory(out.split()));
    with_length(pieces)
}

impl ReportedPartition<'_> {
    fn gathered_with_index(self) -> (i32, PartitionReadResult) {
        (self.at.partition, self.gathered)
    }
}

/// The number of runs of partitions of one topic. A topic may have several after a session has reordered its
/// partitions.
fn topics(reported: &[ReportedPartition<'_>]) -> usize {
    reported.chunk_by(|one, next| one.at.topic == next.at.topic).count()
}

fn head(
    version: i16,
    correlation_id: i32,
    throttle_ms: u32,
    error: Option<ErrorCode>,
    session_id: i32,
    topics: usize,
) -> ResponseEncoder {
    let mut out = ResponseEncoder::new(version >= FLEXIBLE_FROM);
    out.i32(correlation_id);
    out.no_tags();
    out.i32(throttle_ms as i32);
    if version >= 7 {
        out.i16(error_code::code(error));
        out.i32(session_id);
    }
    out.length(topics);
    out
}

fn partition(
    version: i16,
    out: &mut ResponseEncoder,
    pieces: &mut Vec<AnswerPiece>,
    index: i32,
    gathered: PartitionReadResult,
    leader: Option<(BrokerId, i32)>,
) {
    out.i32(index);
    out.i16(error_code::code(gathered.error));
    out.i64(gathered.high_watermark);
    out.i64(gathered.last_stable_offset);
    if version >= 5 {
        out.i64(gathered.log_start_offset);
    }
    match &gathered.aborted {
        Some(aborted) => {
            out.length(aborted.len());
            for (producer, first_offset) in aborted {
                out.i64(producer.0);
                out.i64(first_offset.0);
                out.no_tags();
            }
        }
        None => out.null_list(),
    }
    if version >= 11 {
        out.i32(gathered.preferred_replica.map_or(-1, |replica| replica.0));
    }
    out.length(gathered.bytes);
    if gathered.bytes > 0 {
        pieces.push(AnswerPiece::Memory(out.split()));
        pieces.extend(gathered.pieces);
    }
    if let Some((leader, epoch)) = leader {
        out.varint(1);
        out.tagged(TAG_CURRENT_LEADER, |out| {
            out.i32(leader.0);
            out.i32(epoch);
            out.no_tags();
        });
    } else {
        out.no_tags();
    }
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
