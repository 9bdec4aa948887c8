//! Reads one record after the other, from memory or from a decompressing stream.
//!
//! One parser serves both, and a [`Source`] defines the type of a record's parts. In memory a part is a slice of the
//! batch. From a stream it is empty, since checks and lookups do not need the contents.

use std::io::BufRead;

use crate::compression::fault_of;
use crate::expansion::Expansion;
use crate::varint::{VARINT_BYTES_MAX, VARLONG_BYTES_MAX, unzigzag};
use crate::{BatchError, Compression, RecordFault};

/// Where records are read from.
pub(crate) trait Source {
    type Piece;
    /// The next byte; `None` at the end.
    fn byte(&mut self) -> Result<Option<u8>, BatchError>;
    /// The next `bytes`; `None` if the source ends before.
    fn piece(&mut self, bytes: usize) -> Result<Option<Self::Piece>, BatchError>;
    /// Bytes read so far.
    fn consumed(&self) -> usize;
}

/// A record whose offset and timestamp are still deltas from the batch's base.
pub(crate) struct RecordParts<P> {
    /// Size of the record without its length field.
    pub bytes: usize,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<P>,
    pub value: Option<P>,
    pub headers: Vec<(P, Option<P>)>,
}

/// Records in memory, with each part converted by `make`.
pub(crate) struct Memory<'a, F> {
    body: &'a [u8],
    at: usize,
    make: F,
}

impl<'a, P, F: Fn(&'a [u8]) -> P> Memory<'a, F> {
    /// `at` is the position in `body` at which to continue.
    pub(crate) fn new(body: &'a [u8], at: usize, make: F) -> Self {
        Self { body, at, make }
    }
}

impl<'a, P, F: Fn(&'a [u8]) -> P> Source for Memory<'a, F> {
    type Piece = P;

    fn byte(&mut self) -> Result<Option<u8>, BatchError> {
        let byte = self.body.get(self.at).copied();
        self.at += usize::from(byte.is_some());
        Ok(byte)
    }

    fn piece(&mut self, bytes: usize) -> Result<Option<P>, BatchError> {
        let Some(piece) = self.body.get(self.at..).and_then(|left| left.get(..bytes)) else { return Ok(None) };
        self.at += bytes;
        Ok(Some((self.make)(piece)))
    }

    fn consumed(&self) -> usize {
        self.at
    }
}

/// Skips records from `index` up to `count` while `passes` accepts their offset deltas. Starts at `at` and advances it
/// past the skipped records.
pub(crate) fn skip(
    body: &[u8],
    at: &mut usize,
    index: &mut i32,
    count: i32,
    passes: impl Fn(i32) -> bool,
) -> Result<(), BatchError> {
    let mut source = Memory::new(body, *at, |_| ());
    while *index < count {
        let length = usize::try_from(varint(&mut source, *index)?);
        let fail = |fault| BatchError::Record { index: *index, fault };
        let length = length.map_err(|_| fail(RecordFault::Length))?;
        let end = source.consumed() + length;
        byte(&mut source, *index)?;
        varlong(&mut source, *index)?;
        if !passes(varint(&mut source, *index)?) {
            break;
        }
        let rest = end.checked_sub(source.consumed()).ok_or(fail(RecordFault::Length))?;
        source.piece(rest)?.ok_or(fail(RecordFault::Truncated))?;
        *at = source.consumed();
        *index += 1;
    }
    Ok(())
}

/// Records from a stream, of which only the structure is wanted.
pub(crate) struct Skim<R> {
    stream: R,
    compression: Compression,
    consumed: usize,
    bytes_max: usize,
}

impl<R: BufRead> Skim<R> {
    pub(crate) fn new(stream: R, compression: Compression, bytes_max: usize) -> Self {
        Self { stream, compression, consumed: 0, bytes_max }
    }

    fn buffer(&mut self) -> Result<&[u8], BatchError> {
        self.stream.fill_buf().map_err(|error| fault_of(self.compression, error))
    }

    fn consume(&mut self, bytes: usize) -> Result<(), BatchError> {
        self.stream.consume(bytes);
        self.consumed += bytes;
        if self.consumed > self.bytes_max { Err(BatchError::TooLarge { bytes_max: self.bytes_max }) } else { Ok(()) }
    }
}

impl<R: BufRead> Source for Skim<R> {
    type Piece = ();

    fn byte(&mut self) -> Result<Option<u8>, BatchError> {
        let Some(byte) = self.buffer()?.first().copied() else { return Ok(None) };
        self.consume(1)?;
        Ok(Some(byte))
    }

    fn piece(&mut self, bytes: usize) -> Result<Option<()>, BatchError> {
        let mut left = bytes;
        while left > 0 {
            let count = self.buffer()?.len().min(left);
            if count == 0 {
                return Ok(None);
            }
            self.consume(count)?;
            left -= count;
        }
        Ok(Some(()))
    }

    fn consumed(&self) -> usize {
        self.consumed
    }
}

/// The first bytes of a key or value, if it has that many: enough for the prefix of a schema registry.
pub type Head = Option<[u8; HEAD_BYTES]>;
const HEAD_BYTES: usize = 5;

/// Keeps the head of each part of another source.
pub(crate) struct Heads<S>(pub S);

impl<S: Source> Source for Heads<S> {
    type Piece = Head;

    fn byte(&mut self) -> Result<Option<u8>, BatchError> {
        self.0.byte()
    }

    fn piece(&mut self, bytes: usize) -> Result<Option<Head>, BatchError> {
        let Some(rest) = bytes.checked_sub(HEAD_BYTES) else { return Ok(self.0.piece(bytes)?.map(|_| None)) };

        let mut head = [0; HEAD_BYTES];
        for slot in &mut head {
            let Some(byte) = self.0.byte()? else { return Ok(None) };
            *slot = byte;
        }
        Ok(self.0.piece(rest)?.map(|_| Some(head)))
    }

    fn consumed(&self) -> usize {
        self.0.consumed()
    }
}

/// Number of headers to preallocate for.
const HEADERS_EXPECTED: i32 = 16;

/// Reads the record with number `index` in its batch. `expansion` adds up the memory that the decoded records of the
/// batch need, and fails at its limit.
#[inline]
pub(crate) fn record<S: Source>(
    source: &mut S,
    index: i32,
    expansion: &mut Expansion,
) -> Result<RecordParts<S::Piece>, BatchError> {
    let fail = |fault| BatchError::Record { index, fault };
    let length = varint(source, index)?;
    let length = usize::try_from(length).map_err(|_| fail(RecordFault::Length))?;
    let end = source.consumed() + length;

    byte(source, index)?; // attributes, of which none is used
    let timestamp_delta = varlong(source, index)?;
    let offset_delta = varint(source, index)?;
    let key = nullable(source, index, end)?;
    let value = nullable(source, index, end)?;

    let count = varint(source, index)?;
    // A header takes at least two bytes, so refuse an impossible count before allocating.
    let possible = end.saturating_sub(source.consumed()) / 2;
    if !usize::try_from(count).is_ok_and(|count| count <= possible) {
        return Err(fail(RecordFault::HeaderCount { count }));
    }
    expansion.add_record(end, count as usize)?;

    let mut headers = Vec::with_capacity(count.clamp(0, HEADERS_EXPECTED) as usize);
    for _ in 0..count {
        let name = nullable(source, index, end)?.ok_or(fail(RecordFault::Length))?;
        headers.push((name, nullable(source, index, end)?));
    }
    if source.consumed() != end {
        return Err(fail(RecordFault::Length));
    }
    Ok(RecordParts { bytes: length, timestamp_delta, offset_delta, key, value, headers })
}

/// Fails if anything follows the last record, of which there were `count`.
pub(crate) fn end<S: Source>(source: &mut S, count: i32) -> Result<(), BatchError> {
    match source.byte()? {
        None => Ok(()),
        Some(_) => Err(BatchError::Record { index: count, fault: RecordFault::Trailing }),
    }
}

/// A length and that many bytes; any negative length is null, as in Kafka.
#[inline(always)]
fn nullable<S: Source>(source: &mut S, index: i32, end: usize) -> Result<Option<S::Piece>, BatchError> {
    let fail = |fault| BatchError::Record { index, fault };
    let Ok(bytes) = usize::try_from(varint(source, index)?) else { return Ok(None) };
    if bytes > end.saturating_sub(source.consumed()) {
        return Err(fail(RecordFault::Length));
    }
    source.piece(bytes)?.map(Some).ok_or(fail(RecordFault::Truncated))
}

#[inline(always)]
fn byte<S: Source>(source: &mut S, index: i32) -> Result<u8, BatchError> {
    source.byte()?.ok_or(BatchError::Record { index, fault: RecordFault::Truncated })
}

#[inline(always)]
fn varint<S: Source>(source: &mut S, index: i32) -> Result<i32, BatchError> {
    // Bits beyond the 32nd are dropped, as Kafka does.
    Ok(unzigzag(u64::from(raw(source, index, VARINT_BYTES_MAX)? as u32)) as i32)
}

#[inline(always)]
fn varlong<S: Source>(source: &mut S, index: i32) -> Result<i64, BatchError> {
    Ok(unzigzag(raw(source, index, VARLONG_BYTES_MAX)?))
}

#[inline(always)]
fn raw<S: Source>(source: &mut S, index: i32, bytes_max: u32) -> Result<u64, BatchError> {
    let mut value = 0;
    for byte_index in 0..bytes_max {
        let byte = byte(source, index)?;
        value |= u64::from(byte & 0x7f) << (7 * byte_index);
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(BatchError::Record { index, fault: RecordFault::Varint })
}
