//! Values of the index store, and the reads of replicas, which have the same encoding.

use std::fmt::Debug;

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_handle::{ReplicaAnswer, ReplicaRead};
use daybook_segment::FileEnds;
use daybook_state::consumer_group::{decode_offset, encode_offset};
use daybook_state::partition::{ProducerWindow, StoredPartition};
use daybook_types::TopicId;

use crate::DecodeOutcome;

/// Which value: the first byte of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum StoredKind {
    Topic = 0,
    Partition = 1,
    ProducerWindow = 2,
    CommittedOffset = 3,
    FileEnds = 4,
    ReplicaRead = 20,
    ReplicaAnswer = 21,
}

/// A decoded entry must round-trip through the encoder.
pub fn stored(bytes: &[u8]) -> DecodeOutcome {
    let Some((&kind, value)) = bytes.split_first() else { return DecodeOutcome::Refused };
    let value = Bytes::copy_from_slice(value);
    match kind {
        0 => round_trip(value, |value| Topic::decode(TopicId::default(), value), Topic::encode),
        1 => round_trip(value, StoredPartition::decode, StoredPartition::encode),
        2 => round_trip(value, ProducerWindow::decode, ProducerWindow::encode),
        3 => round_trip(value, decode_offset, |(offset, protocol_type)| encode_offset(offset, protocol_type)),
        4 => round_trip(value, |value| FileEnds::decode(&value), |ends| ends.encode().into()),
        20 => round_trip(value, ReplicaRead::decode, ReplicaRead::encode),
        21 => round_trip(value, ReplicaAnswer::decode, ReplicaAnswer::encode),
        _ => DecodeOutcome::Refused,
    }
}

fn round_trip<T, E>(value: Bytes, decode: impl Fn(Bytes) -> Result<T, E>, encode: impl Fn(&T) -> Bytes) -> DecodeOutcome
where
    T: Debug + PartialEq,
    E: Debug,
{
    let decoded = decode(value);
    if let Ok(decoded) = &decoded {
        let again = decode(encode(decoded)).expect("what was encoded here can be decoded");
        assert_eq!(&again, decoded, "a value survives encoding");
    }
    DecodeOutcome::of(&decoded)
}
