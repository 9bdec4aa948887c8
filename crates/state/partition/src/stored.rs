//! The checkpoint encoding of a partition.

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_types::{Offset, TimestampMs};

const FORMAT_VERSION: u8 = 1;

/// A partition as stored in a checkpoint, without its producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredPartition {
    pub start: Offset,
    pub end: Offset,
    pub contents: u64,
    pub max_timestamp: Option<(TimestampMs, Offset)>,
}

impl StoredPartition {
    pub fn encode(&self) -> Bytes {
        daybook_codec::encode(FORMAT_VERSION, |out| {
            out.i64(self.start.0);
            out.i64(self.end.0);
            out.u64(self.contents);
            if let Some((timestamp, base_offset)) = self.max_timestamp {
                out.i64(timestamp.0);
                out.i64(base_offset.0);
            }
        })
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_codec::decode(bytes, FORMAT_VERSION, |from| {
            let (start, end, contents) = (Offset(from.i64()?), Offset(from.i64()?), from.u64()?);
            let max_timestamp =
                if from.is_at_end() { None } else { Some((TimestampMs(from.i64()?), Offset(from.i64()?))) };
            Ok(Self { start, end, contents, max_timestamp })
        })
    }
}
