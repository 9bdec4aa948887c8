//! The requests with which a backup or another member reads a checkpoint.
//!
//! The sender has *pinned* the checkpoint, so that it stays readable while the shard continues. The receiver first asks
//! for the index store in *pages*, which are lists of its entries. It then asks for the hashes and the bytes of ranges
//! of the segment files.
//!
//! Requests are *sealed*: they have a format version and a checksum. Backups and the objects in a bucket use the same
//! envelope.
//!
//! The *index store* is the key-value store with all state other than records, and is divided into *spaces*. A segment
//! that has moved to the bucket leaves a *chunk list* on the disk, which names the objects with its bytes.

use std::ops::Range;

use bytes::Bytes;
use daybook_kv::pages::{Entry, HashKey};
use daybook_kv::{Op, Space};
use daybook_types::codec::{Codec, DecodeError, Reader, Writer};
use xxhash_rust::xxh3::xxh3_128;

/// Also the version of backups and of the objects in a bucket. Any other is refused.
const FORMAT_VERSION: u8 = 5;
/// Size of one read from a file.
pub(crate) const CHUNK_BYTES: u64 = 1024 * 1024;
/// The most that one request compares.
pub(crate) const HASH_BYTES_MAX: u64 = 16 * CHUNK_BYTES;

/// Identifies a pinned checkpoint. Random, so that it is not valid after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Codec)]
pub struct PinId(pub u64);

impl PinId {
    /// A request that only restarts the idle timeout.
    pub fn keep_alive_request(self) -> Bytes {
        Request::KeepAlive.encode(self)
    }

    pub fn release_request(self) -> Bytes {
        Request::Release.encode(self)
    }
}

/// `file` is a position in the checkpoint's list of files.
#[derive(Debug, Codec)]
pub(crate) enum Request {
    /// Advances to the next page of the index store or of the views. `number` counts these requests. The answer has the name
    /// of the page's last entry and its digest, or `None` at the end.
    #[codec(tag = 1)]
    NextPage { of_views: bool, number: u64 },
    #[codec(tag = 2)]
    Hash { file: u64, range: Range<u64> },
    #[codec(tag = 3)]
    Read { file: u64, range: Range<u64> },
    #[codec(tag = 4)]
    Release,
    /// The chunk list of a file that is only in the bucket; empty for any other file.
    #[codec(tag = 5)]
    ChunkList { file: u64 },
    /// The next part of a data shard's log. The last one is empty.
    #[codec(tag = 9)]
    Log,
    /// The copy of the segment with this file has failed verification.
    #[codec(tag = 10)]
    Damaged { file: u64 },
    #[codec(tag = 11)]
    KeepAlive,
    /// The present page, as a patch for the entries with these hashes.
    #[codec(tag = 12)]
    Patch { key: HashKey, hashes: Vec<u64> },
}

impl Request {
    pub fn encode(&self, pin: PinId) -> Bytes {
        seal(|out| {
            out.put(&pin);
            out.put(self);
        })
    }

    pub fn decode(bytes: Bytes) -> Result<(PinId, Self), DecodeError> {
        let mut from = unseal(bytes)?;
        let request = from.get()?;
        from.expect_end()?;
        Ok(request)
    }
}

/// An entry of the index store.
pub(crate) type IndexEntry = (Space, Bytes, Bytes);

/// The section of an entry is the tag of its space.
pub(crate) fn section_of(space: Space) -> Bytes {
    Bytes::from(vec![space.tag()])
}

pub(crate) fn index_entries(entries: Vec<Entry>) -> Result<Vec<IndexEntry>, DecodeError> {
    let convert = |Entry { section, key, value }| {
        let [tag] = section[..] else { return Err(DecodeError::Malformed) };
        let space = Space::ALL.into_iter().find(|space| space.tag() == tag).ok_or(DecodeError::UnknownTag { tag })?;
        Ok((space, key, value))
    };
    entries.into_iter().map(convert).collect()
}

pub(crate) fn to_ops(entries: Vec<IndexEntry>) -> Vec<Op> {
    entries.into_iter().map(|(space, key, value)| Op::Put { space, key, value }).collect()
}

/// The format version, the fields that `write` adds, and a checksum of both.
pub fn seal(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut bytes = Vec::from(daybook_types::codec::encode(FORMAT_VERSION, write));
    let checksum = xxh3_128(&bytes);
    bytes.extend_from_slice(&checksum.to_be_bytes());
    bytes.into()
}

/// Checks what [`seal`] has encoded, and returns a reader of its fields.
pub fn unseal(bytes: Bytes) -> Result<Reader, DecodeError> {
    let (body, checksum) = bytes.split_last_chunk().ok_or(DecodeError::Short)?;
    if xxh3_128(body) != u128::from_be_bytes(*checksum) {
        return Err(DecodeError::Malformed);
    }
    let mut from = Reader::new(bytes.slice(..body.len()));
    match from.format_version(FORMAT_VERSION)? {
        FORMAT_VERSION => Ok(from),
        found => Err(DecodeError::OlderFormat { found }),
    }
}
