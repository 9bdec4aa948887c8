//! Reads the integers and strings of which the events in MySQL's binlog consist.
//!
//! All decoders of events and values take their bytes from an [`Input`]. The bytes come from another server, so every
//! read checks its bounds, and a short event is an error instead of a panic.

use std::io::Read;

use daybook_connector_api::source::CaptureError;

/// An event that does not have the layout of its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the binlog has an event that cannot be decoded: {0}")]
pub(crate) struct Malformed(pub &'static str);

impl From<Malformed> for CaptureError {
    fn from(error: Malformed) -> Self {
        Self::new(error.to_string()).remedy("If this repeats, report it with the server's version. If the whole source is retrying, drop it and create it again to continue after the event.")
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..length).ok_or(Malformed("it ends too early"))
    }

    pub fn byte(&mut self) -> Result<u8, Malformed> {
        Ok(self.take(1)?[0])
    }

    pub fn little_endian(&mut self, bytes: usize) -> Result<u64, Malformed> {
        Ok(self.take(bytes)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    pub fn big_endian(&mut self, bytes: usize) -> Result<u64, Malformed> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// The protocol's length-encoded integer.
    pub fn packed(&mut self) -> Result<usize, Malformed> {
        let number = match self.byte()? {
            252 => self.little_endian(2)?,
            253 => self.little_endian(3)?,
            254 => self.little_endian(8)?,
            small => small.into(),
        };
        Ok(number as usize)
    }

    pub fn packed_string(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.packed()?;
        self.take(length)
    }

    /// A string after a little-endian length of `prefix` bytes.
    pub fn string(&mut self, prefix: usize) -> Result<&'a [u8], Malformed> {
        let length = self.little_endian(prefix)?;
        self.take(length as usize)
    }

    /// Inflates the rest. MariaDB compresses events and columns in this form: flags, the original length, and the data.
    pub fn inflate(mut self) -> Result<Vec<u8>, Malformed> {
        const WITHOUT_WRAPPER: u8 = 8;

        let flags = self.byte()?;
        let length = self.big_endian(usize::from(flags & 7).min(4))?;

        let mut data = Vec::new();
        let read = match flags & WITHOUT_WRAPPER {
            0 => flate2::bufread::ZlibDecoder::new(self.0).take(length).read_to_end(&mut data),
            _ => flate2::bufread::DeflateDecoder::new(self.0).take(length).read_to_end(&mut data),
        };
        read.is_ok_and(|read| read as u64 == length).then_some(data).ok_or(Malformed("its compressed data is invalid"))
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}
