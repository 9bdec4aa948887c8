//! An entry of the log, and its encoding for the WAL and for other members.
//!
//! The proposer combines the commands that arrived together into one entry, so that they share an fsync and an LSN. It
//! also writes the time into the entry. Apply uses only that time, so a replay gives the same result on every member.

use bytes::Bytes;
use daybook_types::TimestampMs;
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};

use crate::Command;

const FORMAT_VERSION: u8 = 1;

/// Commands in the order in which they are applied.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Entry {
    /// The proposer's clock: the only time available to apply.
    pub time: TimestampMs,
    pub commands: Vec<Command>,
}

impl Entry {
    /// Encodes the entry as parts to write in order. Record batches are separate parts and are not copied.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut out = Writer::default();
        out.u8(FORMAT_VERSION);
        out.put(self);
        out.finish()
    }

    /// Reads what `encode` wrote. Record batches are slices of `bytes`.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get)
    }
}

#[cfg(test)]
mod tests;
