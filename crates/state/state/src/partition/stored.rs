//! The value that a checkpoint stores for each partition: its start and end offsets, a hash of its batches, and its
//! largest timestamp.
//!
//! Members compare the hash to check that they have the same records. The records themselves are in segment files, and
//! the producers and aborted transactions have keys of their own. The order of the fields is disk format.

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
