//! The one measure for the work and the memory of decoding: bytes after expansion.
//!
//! These are the decompressed bytes, plus the memory of each decoded record and header. An empty header has two bytes
//! in a batch and far less after compression, so no count of stored bytes limits them.

use bytes::Bytes;

use crate::{BatchError, Record};

/// Maximum size of one batch after expansion. Kafka has no such limit; this one is far above what real data reaches
/// with the default `max.message.bytes` of 1 MiB.
pub const EXPANDED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The sizes of the decoded types on a 64-bit machine. They are fixed, because all members must agree on which batches
/// are valid.
const RECORD_BYTES: usize = 104;
const RECORD_HEADER_BYTES: usize = 64;

/// Counts the expansion of one batch while its records are read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expansion {
    pub bytes_max: usize,
    /// What the records so far need in addition to their decompressed bytes.
    pub added_bytes: usize,
}

impl Expansion {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, added_bytes: 0 }
    }

    /// Counts a record that ends at byte `end` of the decompressed records, before its headers are read.
    #[inline(always)]
    pub fn add_record(&mut self, end: usize, headers: usize) -> Result<(), BatchError> {
        self.added_bytes += RECORD_BYTES + headers * RECORD_HEADER_BYTES;
        if end + self.added_bytes > self.bytes_max {
            return Err(BatchError::TooLarge { bytes_max: self.bytes_max });
        }
        Ok(())
    }
}

impl Record {
    /// The memory of this record, if it shares no buffer.
    pub fn expanded_bytes(&self) -> usize {
        let length = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|(name, value)| RECORD_HEADER_BYTES + name.len() + length(value));
        RECORD_BYTES + length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }

    /// Copies the parts, so that they no longer keep the whole batch in memory.
    pub fn detach(&mut self) {
        let headers = self.headers.iter_mut().flat_map(|(name, value)| std::iter::once(name).chain(value));
        for part in headers.chain(&mut self.key).chain(&mut self.value) {
            *part = Bytes::copy_from_slice(part);
        }
    }
}
