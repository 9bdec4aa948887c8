//! Verifies the batches of a segment while its bytes are read in pieces of any size.
//!
//! A piece can end inside a batch, and a damaged length could be huge. So this state machine never holds a whole batch.
//! It checks each length and checksum, and that the offsets ascend. After an error, it knows where the last intact
//! batch has ended.

use std::ops::Range;

use daybook_record::{BatchError, BatchHeader, CrcCheck, HEADER_BYTES, verify};
use daybook_types::Offset;

use crate::Damage;
use crate::read::LocatedBatch;

pub(crate) struct BatchCheck {
    /// The position and the offset after the last intact batch.
    pub at: u64,
    pub next_offset: Offset,
    /// The position after the bytes that were received.
    pub received_to: u64,
    /// No batch may extend past this position.
    end: u64,
    /// Whether the next batch must begin at `next_offset`, and not later.
    is_exact: bool,
    /// The beginning of a header.
    head: Vec<u8>,
    incomplete: Option<(BatchHeader, CrcCheck)>,
}

impl BatchCheck {
    /// Starts a check of the batches in the byte range `range`. The first must have the base offset `first`.
    pub fn new(range: Range<u64>, first: Offset) -> Self {
        let Range { start: at, end } = range;
        Self { at, next_offset: first, received_to: at, end, is_exact: true, head: Vec::new(), incomplete: None }
    }

    /// Like [`Self::new`], if only a lower bound of the first offset is known.
    pub fn from_at_least(range: Range<u64>, first_min: Offset) -> Self {
        Self { is_exact: false, ..Self::new(range, first_min) }
    }

    /// The bytes that complete the current header or batch.
    pub fn needed(&self) -> u64 {
        let bytes = self.incomplete.as_ref().map_or(HEADER_BYTES, |(header, _)| header.batch_bytes);
        self.at + bytes as u64 - self.received_to
    }

    /// Takes the next bytes, and passes on each batch that they complete. After an error, `at` is the damaged batch.
    pub fn update(&mut self, mut bytes: &[u8], mut each: impl FnMut(LocatedBatch)) -> Result<(), Damage> {
        while !bytes.is_empty() {
            let (count, completed) = self.take(bytes)?;
            bytes = &bytes[count..];
            self.received_to += count as u64;

            if let Some(header) = completed {
                each(LocatedBatch { at: self.at, header });
                self.at = self.received_to;
                self.next_offset = header.next_offset();
                self.is_exact = false;
            }
        }

        if self.received_to >= self.end && self.at < self.received_to {
            return Err(Damage::Batch(BatchError::Truncated { have: self.head.len(), need: HEADER_BYTES }));
        }
        Ok(())
    }

    /// Returns how many bytes it has used, and the header of a batch that ends with them.
    fn take(&mut self, bytes: &[u8]) -> Result<(usize, Option<BatchHeader>), Damage> {
        if self.at == self.received_to
            && bytes.len() >= HEADER_BYTES
            && let Some(whole) = bytes.get(..self.header(bytes)?.batch_bytes)
        {
            return Ok((whole.len(), Some(verify(whole).map_err(Damage::Batch)?)));
        }

        let part = &bytes[..bytes.len().min(self.needed() as usize)];
        match &mut self.incomplete {
            Some((_, crc)) => crc.update(part),
            None => self.head.extend_from_slice(part),
        }
        if self.head.len() == HEADER_BYTES {
            let header = self.header(&self.head)?;
            self.incomplete.insert((header, CrcCheck::new(&header))).1.update(&self.head);
            self.head.clear();
        }

        let is_complete = self.needed() == part.len() as u64;
        let Some((header, crc)) = self.incomplete.take_if(|_| is_complete) else { return Ok((part.len(), None)) };
        crc.finish().map_err(Damage::Batch)?;
        Ok((part.len(), Some(header)))
    }

    fn header(&self, bytes: &[u8]) -> Result<BatchHeader, Damage> {
        let header = BatchHeader::read(bytes).map_err(Damage::Batch)?;
        if header.batch_bytes as u64 > self.end - self.at {
            return Err(Damage::Overlong { batch_bytes: header.batch_bytes });
        }

        let found = header.base_offset;
        let expected = self.next_offset;
        if found < expected || (self.is_exact && found > expected) {
            return Err(Damage::Order { found, expected });
        }
        Ok(header)
    }
}
