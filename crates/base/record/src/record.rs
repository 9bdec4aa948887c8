//! Iterates over the records of a batch in Kafka's format.
//!
//! A compressed batch is decompressed first. The keys, values and headers of the records are then slices of that
//! buffer, and are not copied. Producers choose the bytes, so the memory after decompression has a limit, and invalid
//! input is an error.
//!
//! That limit counts *bytes after expansion*: the decompressed bytes, plus the memory of each decoded record and
//! header.

use bytes::Bytes;
use daybook_types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::expansion::Expansion;
use crate::record_reader::{self, Memory, Source as _};
use crate::timestamp::record_timestamp;
use crate::{BatchError, BatchHeader, EXPANDED_BYTES_MAX, HEADER_BYTES, RecordFault, compression};

/// Name and value of a record header. Names should be UTF-8, but this is not checked.
pub type RecordHeader<P = Bytes> = (P, Option<P>);

/// A record with its offset. Its parts share or borrow the batch's buffer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record<P = Bytes> {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub key: Option<P>,
    pub value: Option<P>,
    /// In their order, with all duplicates.
    pub headers: Vec<RecordHeader<P>>,
}

/// Iterates over the records of `batch` as slices. A compressed batch is first decompressed completely. More than
/// [`EXPANDED_BYTES_MAX`] bytes after expansion are an error. Ends after the first error.
pub fn records(batch: &Bytes) -> Result<Records, BatchError> {
    records_within(batch, EXPANDED_BYTES_MAX)
}

/// Like [`records`], but accepts any offsets, and limits only the decompressed bytes. *Apply*, which executes the
/// entries of the log, uses it. A replay of old entries must give the same results, so it must not change. The code
/// that writes a batch to the log limits its expansion instead.
pub fn records_for_apply(batch: &Bytes) -> Result<Records, BatchError> {
    const DECOMPRESSED_BYTES_MAX: usize = 128 * 1024 * 1024;

    let mut records = records_within(batch, DECOMPRESSED_BYTES_MAX)?;
    records.cursor.expansion = Expansion::new(usize::MAX);
    records.cursor.previous_delta = None;
    Ok(records)
}

/// Like [`records`], with a limit of `bytes_max` after expansion.
pub fn records_within(batch: &Bytes, bytes_max: usize) -> Result<Records, BatchError> {
    let header = BatchHeader::read(batch)?;
    let have = batch.len();
    if have < header.batch_bytes {
        return Err(BatchError::Truncated { have, need: header.batch_bytes });
    }

    let body = batch.slice(HEADER_BYTES..header.batch_bytes);
    let body = compression::decompress(header.compression(), &body, bytes_max)?;
    let cursor =
        RecordCursor { at: 0, index: 0, ended: false, expansion: Expansion::new(bytes_max), previous_delta: Some(-1) };
    Ok(Records { header, body, cursor })
}

/// The records of a batch. A clone continues from the same position and shares the bytes.
#[derive(Clone, Debug)]
pub struct Records {
    header: BatchHeader,
    body: Bytes,
    cursor: RecordCursor,
}

/// How far records were read.
#[derive(Clone, Debug)]
struct RecordCursor {
    at: usize,
    index: i32,
    ended: bool,
    expansion: Expansion,
    /// The offset delta of the last record that was read. `None` if offsets are not checked.
    previous_delta: Option<i32>,
}

impl Records {
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The buffer that contains all records.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Checks the remaining records without copying their keys and values. Returns the size of the batch after
    /// expansion.
    pub fn check(&self) -> Result<usize, BatchError> {
        let mut rest = self.clone();
        while rest.cursor.next(&self.header, &self.body, |_| ()).transpose()?.is_some() {}
        Ok(rest.expanded_bytes())
    }

    /// The decompressed bytes, plus the memory of the records that were read.
    pub fn expanded_bytes(&self) -> usize {
        self.body.len() + self.cursor.expansion.added_bytes
    }

    /// Where in `body` the next record begins.
    pub(crate) fn consumed(&self) -> usize {
        self.cursor.at
    }

    /// The next record, borrowed. For callers that scan many records and keep few.
    pub fn next_borrowed(&mut self) -> Option<Result<Record<&[u8]>, BatchError>> {
        self.cursor.next(&self.header, &self.body, |part| part)
    }

    /// Sets the base offset, for a batch whose header does not contain it yet.
    pub fn based_at(mut self, base_offset: Offset) -> Self {
        self.header.base_offset = base_offset;
        self
    }

    /// Skips the records before `offset` by their lengths, without reading or checking their contents. The records
    /// read so far no longer count towards the limit.
    pub fn skip_to(&mut self, offset: Offset) -> Result<(), BatchError> {
        let delta = offset.0.saturating_sub(self.header.base_offset.0);
        let RecordCursor { at, index, ended, expansion, .. } = &mut self.cursor;
        expansion.added_bytes = 0;

        if !*ended {
            let is_before = |offset_delta| i64::from(offset_delta) < delta;
            let skipped = record_reader::skip(&self.body, at, index, self.header.record_count, is_before);
            *ended = skipped.is_err();
            skipped?;
        }
        Ok(())
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.cursor.next(&self.header, &self.body, |part| self.body.slice_ref(part))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // The count is untrusted, so callers must not allocate based on it.
        (0, None)
    }
}

impl RecordCursor {
    /// The next record, with each part converted by `make`.
    fn next<'a, P>(
        &mut self,
        header: &BatchHeader,
        body: &'a [u8],
        make: impl Fn(&'a [u8]) -> P,
    ) -> Option<Result<Record<P>, BatchError>> {
        if self.ended {
            return None;
        }
        let mut source = Memory::new(body, self.at, make);
        if self.index == header.record_count {
            self.ended = true;
            return record_reader::end(&mut source, self.index).err().map(Err);
        }

        let parts = record_reader::record(&mut source, self.index, &mut self.expansion)
            .and_then(|parts| self.check_offset(header, parts.offset_delta).map(|()| parts));
        self.at = source.consumed();
        self.index += 1;
        self.ended = parts.is_err();

        Some(parts.map(|parts| Record {
            offset: Offset(header.base_offset.0.saturating_add(parts.offset_delta.into())),
            timestamp: record_timestamp(header, parts.timestamp_delta),
            key: parts.key,
            value: parts.value,
            headers: parts.headers,
        }))
    }

    /// Offsets must ascend within the batch. Otherwise a record could take the place of one in another batch.
    fn check_offset(&mut self, header: &BatchHeader, delta: i32) -> Result<(), BatchError> {
        let Some(previous) = &mut self.previous_delta else { return Ok(()) };
        if delta <= *previous || delta > header.last_offset_delta {
            return Err(BatchError::Record { index: self.index, fault: RecordFault::OffsetDelta { delta } });
        }

        *previous = delta;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
