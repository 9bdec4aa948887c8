//! The checkpoint encoding of a partition.

use daybook_types::codec::{Codec, Trailing};
use daybook_types::{Offset, TimestampMs};

const FORMAT_VERSION: u8 = 1;

/// A partition as stored in a checkpoint, without its producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct StoredPartition {
    pub start: Offset,
    pub end: Offset,
    pub contents: u64,
    #[codec(with = Trailing)]
    pub max_timestamp: Option<(TimestampMs, Offset)>,
}
