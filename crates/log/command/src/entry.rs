//! What stands at one LSN: the commands that arrived together, and the time they were proposed.

use bytes::Bytes;
use daybook_types::TimestampMs;

use crate::Command;
use crate::encoding::{DecodeError, Reader, Writer};

const FORMAT_VERSION: u8 = 1;

/// Commands in the order in which they are applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The proposer's clock: the only time that apply knows.
    pub time: TimestampMs,
    pub commands: Vec<Command>,
}

impl Entry {
    /// The entry's bytes in parts to be written one after the other; record batches are parts of their own, not copied.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut out = Writer::default();
        out.u8(FORMAT_VERSION);
        out.i64(self.time.0);
        out.count(self.commands.len());
        for command in &self.commands {
            command.write(&mut out);
        }
        out.finish()
    }

    /// Reads what `encode` wrote. Record batches are slices of `bytes`.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let from = &mut Reader::new(bytes);
        let version = from.u8()?;
        if version > FORMAT_VERSION {
            return Err(DecodeError::NewerFormat { found: version, known: FORMAT_VERSION });
        }
        let time = TimestampMs(from.i64()?);
        let commands = from.list(|from| Command::read(from.u8()?, from.slice()?))?;
        if from.is_at_end() { Ok(Self { time, commands }) } else { Err(DecodeError::Malformed) }
    }
}

#[cfg(test)]
mod tests;
