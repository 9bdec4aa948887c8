//! Encodes and decodes segment headers and record headers. Specified in `docs/formats/wal.md`.
//!
//! All integers are little-endian. Every record begins at a multiple of [`ALIGN`], so that records can be found after a
//! damaged one. A record's checksum is seeded with its segment's header checksum. Bytes from another segment, whether
//! left in a recycled file or copied into a payload, are therefore never valid records here.
//!
//! A *segment* is one file of the write-ahead log. A *record* is a Raft entry or a control record (see [`RecordType`]).
//! A *torn tail* is an incomplete write at the end after a crash, which may be removed. The field `synced`
//! distinguishes it from damage: a record that a later one calls durable must be intact.

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use daybook_types::{Lsn, Term};

pub(crate) const FORMAT_VERSION: u32 = 1;
pub(crate) const SEGMENT_HEADER_BYTES: u64 = 64;
pub(crate) const RECORD_HEADER_BYTES: u64 = 48;
pub(crate) const ALIGN: u64 = 8;
/// Largest payload of a record, so that positions in a segment fit 32 bits.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 30;

const MAGIC: [u8; 8] = *b"daybkWAL";
/// Means "no record precedes".
const NO_LSN: u64 = u64::MAX;

/// A record's position in Raft's log.
pub(crate) type LogId = (Term, Lsn);

/// Sequence number of a WAL record, including control records. Consecutive across segments and never reused. Starts at
/// 1, so a `synced` of 0 means that nothing is synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Seq(pub u64);

impl Seq {
    pub(crate) const FIRST: Self = Self(1);

    /// Saturates instead of overflowing; only a forged file reaches the limit.
    pub(crate) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The one before, 0 before the first.
    pub(crate) fn before(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// The initial checksum state for a segment's records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seed(Digest);

impl Seed {
    pub(crate) fn new(header_crc: u32) -> Self {
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        digest.update(&header_crc.to_le_bytes());
        Self(digest)
    }

    pub(crate) fn digest(&self) -> Digest {
        self.0
    }
}

/// First bytes of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// Length of the file.
    pub capacity: u32,
    /// Sequence number of the first record.
    pub first_seq: Seq,
    /// The highest sequence number known to be durable when this was written.
    pub synced: Seq,
    /// The last entry before this segment.
    pub before: Option<LogId>,
    /// LSN that the first entry was expected to have; names the file, nothing depends on it.
    pub first_lsn: Lsn,
    /// Checksum of the record before this segment, 0 at the beginning of a log.
    pub prev: u32,
}

/// Why 64 bytes are not a valid segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderFault {
    Damaged,
    Version(u32),
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> ([u8; SEGMENT_HEADER_BYTES as usize], Seed) {
        let (term, lsn) = encode_log_id(self.before);
        let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
        bytes[0..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.capacity.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.first_seq.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.synced.0.to_le_bytes());
        bytes[32..40].copy_from_slice(&term.to_le_bytes());
        bytes[40..48].copy_from_slice(&lsn.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.first_lsn.0.to_le_bytes());
        bytes[56..60].copy_from_slice(&self.prev.to_le_bytes());
        let crc = crc_fast::crc32_iscsi(&bytes[..60]);
        bytes[60..64].copy_from_slice(&crc.to_le_bytes());
        (bytes, Seed::new(crc))
    }

    pub(crate) fn decode(bytes: &[u8; SEGMENT_HEADER_BYTES as usize]) -> Result<(Self, Seed), HeaderFault> {
        let crc = u32_at(bytes, 60);
        if bytes[0..8] != MAGIC || crc != crc_fast::crc32_iscsi(&bytes[..60]) {
            return Err(HeaderFault::Damaged);
        }
        // Check the version after the checksum, so that a flipped bit is not mistaken for a newer version. Magic,
        // version and checksum have the same positions in every version.
        match u32_at(bytes, 8) {
            FORMAT_VERSION => {}
            version => return Err(HeaderFault::Version(version)),
        }
        let header = Self {
            capacity: u32_at(bytes, 12),
            first_seq: Seq(u64_at(bytes, 16)),
            synced: Seq(u64_at(bytes, 24)),
            before: decode_log_id(u64_at(bytes, 32), u64_at(bytes, 40)),
            first_lsn: Lsn(u64_at(bytes, 48)),
            prev: u32_at(bytes, 56),
        };
        // A segment has room for at least one record, and none of its records was durable when it was created.
        let has_room = u64::from(header.capacity) >= SEGMENT_HEADER_BYTES + RECORD_HEADER_BYTES;
        if !has_room || header.first_seq == Seq(0) || header.synced >= header.first_seq {
            return Err(HeaderFault::Damaged);
        }
        Ok((header, Seed::new(crc)))
    }
}

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum RecordType {
    /// An entry of the log: its own term and LSN.
    Entry = 1,
    /// Truncates the log after the entry with this term and LSN.
    Truncate = 2,
    /// Purges the entries up to and including this term and LSN. If that is beyond the last entry, the log continues
    /// after it.
    Purge = 3,
    /// Carries only `synced`. Written on close, so that damage to the last entries can be distinguished from a torn
    /// tail. Also written to an otherwise empty segment, since each needs at least one record.
    Mark = 4,
}

/// First bytes of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub crc: u32,
    pub payload_bytes: u32,
    /// Checksum of the record before.
    pub prev: u32,
    pub what: RecordType,
    /// For an entry, the kind that the caller supplied.
    pub kind: u8,
    pub seq: Seq,
    /// The highest sequence number known to be durable when this was written.
    pub synced: Seq,
    pub log_id: Option<LogId>,
}

impl RecordHeader {
    /// Fills in the checksum over what follows it: header, payload, padding.
    pub(crate) fn encode(&mut self, seed: &Seed, parts: &[Bytes]) -> [u8; RECORD_HEADER_BYTES as usize] {
        let (term, lsn) = encode_log_id(self.log_id);
        let mut bytes = [0; RECORD_HEADER_BYTES as usize];
        bytes[4..8].copy_from_slice(&self.payload_bytes.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.prev.to_le_bytes());
        bytes[12] = self.what as u8;
        bytes[13] = self.kind;
        bytes[16..24].copy_from_slice(&self.seq.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.synced.0.to_le_bytes());
        bytes[32..40].copy_from_slice(&term.to_le_bytes());
        bytes[40..48].copy_from_slice(&lsn.to_le_bytes());
        let mut digest = seed.digest();
        digest.update(&bytes[4..]);
        for part in parts {
            digest.update(part);
        }
        digest.update(padding(self.payload_bytes));
        self.crc = finish(&digest);
        bytes[0..4].copy_from_slice(&self.crc.to_le_bytes());
        bytes
    }

    /// Decodes the fields if they are valid. Does not verify the checksum.
    pub(crate) fn decode(bytes: &[u8; RECORD_HEADER_BYTES as usize]) -> Option<Self> {
        let what = match bytes[12] {
            1 => RecordType::Entry,
            2 => RecordType::Truncate,
            3 => RecordType::Purge,
            4 => RecordType::Mark,
            _ => return None,
        };
        let payload_bytes = u32_at(bytes, 4);
        let reserved = u16::from_le_bytes([bytes[14], bytes[15]]);
        if reserved != 0 || payload_bytes as usize > PAYLOAD_BYTES_MAX {
            return None;
        }
        Some(Self {
            crc: u32_at(bytes, 0),
            payload_bytes,
            prev: u32_at(bytes, 8),
            what,
            kind: bytes[13],
            seq: Seq(u64_at(bytes, 16)),
            synced: Seq(u64_at(bytes, 24)),
            log_id: decode_log_id(u64_at(bytes, 32), u64_at(bytes, 40)),
        })
    }

    /// With header and padding.
    pub(crate) fn record_bytes(&self) -> u64 {
        record_bytes(u64::from(self.payload_bytes))
    }
}

/// Bytes of a record with a payload of this length.
pub(crate) fn record_bytes(payload_bytes: u64) -> u64 {
    (RECORD_HEADER_BYTES + payload_bytes).next_multiple_of(ALIGN)
}

/// The zeros after a payload of this length.
pub(crate) fn padding(payload_bytes: u32) -> &'static [u8] {
    let count = u64::from(payload_bytes).next_multiple_of(ALIGN) - u64::from(payload_bytes);
    &[0; ALIGN as usize][..count as usize]
}

pub(crate) fn finish(digest: &Digest) -> u32 {
    // The 32-bit algorithm leaves the upper half empty.
    digest.finalize() as u32
}

pub(crate) fn encode_log_id(log_id: Option<LogId>) -> (u64, u64) {
    log_id.map_or((0, NO_LSN), |(term, lsn)| (term.0, lsn.0))
}

pub(crate) fn decode_log_id(term: u64, lsn: u64) -> Option<LogId> {
    (lsn != NO_LSN).then_some((Term(term), Lsn(lsn)))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
