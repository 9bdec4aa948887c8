//! What the index knows about one event stream and one event, and how that is encoded. The *version* of an event is its
//! number in its stream, and its *position* is its number in the order of all events.
//!
//! A `Stream` has its next version, its retention settings and whether it is deleted, which is all that apply needs to
//! check an expected version. An `EventLocation` says at which partition and offset the record of an event is. There
//! can be billions of these, so each is stored as its difference from the previous one. The encodings are disk format
//! (`docs/formats/events.md`).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use daybook_command::ActualVersion;
use daybook_record::event::StreamSettings;
use daybook_types::codec::DecodeError;
use daybook_types::{Offset, PartitionIndex, Position, StreamVersion};
use serde::{Deserialize, Serialize};

const STREAM_FORMAT_VERSION: u8 = 1;

/// Number of a stream in its shard; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StreamId(pub u64);

/// The location of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventLocation {
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub position: Position,
    /// `daybook_record::event::event_hash` of its id; 0 without one.
    pub id: u64,
}

/// The state of a stream, without its events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    pub id: StreamId,
    /// Version of the next event.
    pub next: StreamVersion,
    /// Version of the first event since the stream was created or last recreated, or of its tombstone.
    pub created_version: StreamVersion,
    pub settings: StreamSettings,
    pub is_tombstoned: bool,
    pub last: Option<EventLocation>,
}

impl Stream {
    pub(crate) fn new(id: StreamId) -> Self {
        Self {
            id,
            next: StreamVersion(0),
            created_version: StreamVersion(0),
            settings: StreamSettings::default(),
            is_tombstoned: false,
            last: None,
        }
    }

    pub fn actual(&self) -> ActualVersion {
        let last = StreamVersion(self.next.0.saturating_sub(1));
        match (self.is_tombstoned, self.next.0) {
            (true, _) => ActualVersion::Tombstoned,
            (false, 0) => ActualVersion::None,
            _ if self.settings.is_deleted() => ActualVersion::SoftDeleted(last),
            _ => ActualVersion::At(last),
        }
    }

    /// The first readable version, or the next version if there is none. Ignores the maximum age.
    pub fn first(&self) -> StreamVersion {
        self.created_version.max(self.settings.first_kept(self.next)).min(self.next)
    }

    /// Whether new metadata has recreated the stream after a soft deletion, and no event has followed.
    pub fn is_recreated_empty(&self) -> bool {
        self.last.is_some() && self.created_version == self.next
    }

    /// As in KurrentDB, new metadata recreates a soft-deleted stream without its events.
    pub(crate) fn replace_settings(&mut self, settings: StreamSettings) {
        if !self.is_tombstoned && self.settings.is_deleted() && !settings.is_deleted() {
            self.created_version = self.next;
        }
        self.settings = settings;
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(48);
        out.put_u8(STREAM_FORMAT_VERSION);
        let settings = &self.settings;
        let flags = u8::from(self.is_tombstoned)
            | u8::from(settings.truncate_before.is_some()) << 1
            | u8::from(settings.max_count.is_some()) << 2
            | u8::from(settings.max_age_seconds.is_some()) << 3
            | u8::from(self.last.is_some()) << 4;
        out.put_u8(flags);
        put_varint(&mut out, self.id.0);
        put_varint(&mut out, self.next.0);
        put_varint(&mut out, self.created_version.0);
        let truncated = settings.truncate_before.map(|version| version.0);
        for value in [truncated, settings.max_count, settings.max_age_seconds].into_iter().flatten() {
            put_varint(&mut out, value);
        }
        if let Some(last) = &self.last {
            put_location(&mut out, last, &EventLocation::ORIGIN);
        }
        out.freeze()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let from = &mut bytes;
        read_format(from, STREAM_FORMAT_VERSION)?;
        let flags = from.try_get_u8().map_err(|_| DecodeError::Malformed)?;
        let id = varint(from)?;
        let next = varint(from)?;
        let created_version = varint(from)?;
        let mut optional = |bit: u8| (flags & bit != 0).then(|| varint(from)).transpose();
        let settings = StreamSettings {
            truncate_before: optional(2)?.map(StreamVersion),
            max_count: optional(4)?,
            max_age_seconds: optional(8)?,
        };
        let last = (flags & 16 != 0).then(|| location(from, &EventLocation::ORIGIN)).transpose()?;
        if !from.is_empty() {
            return Err(DecodeError::Malformed);
        }
        let next = StreamVersion(next);
        let created_version = StreamVersion(created_version);
        Ok(Self { id: StreamId(id), next, created_version, settings, is_tombstoned: flags & 1 != 0, last })
    }
}

impl EventLocation {
    /// The base from which the first location of a run is delta-encoded.
    pub(crate) const ORIGIN: Self =
        Self { partition: PartitionIndex(0), offset: Offset(0), position: Position(0), id: 0 };
}

pub(crate) fn read_format(from: &mut &[u8], known: u8) -> Result<(), DecodeError> {
    match from.try_get_u8() {
        Ok(found) if found > known => Err(DecodeError::NewerFormat { found, known }),
        Ok(_) => Ok(()),
        Err(_) => Err(DecodeError::Malformed),
    }
}

/// Encodes a location as a delta from the previous one; offsets and positions increase.
pub(crate) fn put_location(out: &mut BytesMut, location: &EventLocation, before: &EventLocation) {
    put_varint(out, u64::from(location.partition.0.unsigned_abs()));
    put_signed(out, location.offset.0 - before.offset.0);
    put_varint(out, location.position.0 - before.position.0);
    out.put_u64_le(location.id);
}

pub(crate) fn location(from: &mut &[u8], before: &EventLocation) -> Result<EventLocation, DecodeError> {
    let partition = i32::try_from(varint(from)?).map_err(|_| DecodeError::Malformed)?;
    let offset = before.offset.0.checked_add(signed(from)?).ok_or(DecodeError::Malformed)?;
    let position = before.position.0.checked_add(varint(from)?).ok_or(DecodeError::Malformed)?;
    let id = from.try_get_u64_le().map_err(|_| DecodeError::Malformed)?;
    Ok(EventLocation { partition: PartitionIndex(partition), offset: Offset(offset), position: Position(position), id })
}

pub fn put_varint(out: &mut BytesMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

pub fn varint(from: &mut &[u8]) -> Result<u64, DecodeError> {
    let mut value = 0;
    for byte_index in 0..10 {
        let byte = from.try_get_u8().map_err(|_| DecodeError::Malformed)?;
        value |= u64::from(byte & 0x7f) << (7 * byte_index);
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(DecodeError::Malformed)
}

/// Zigzag encoding, for deltas that may be negative.
pub(crate) fn put_signed(out: &mut BytesMut, value: i64) {
    put_varint(out, ((value << 1) ^ (value >> 63)) as u64);
}

pub(crate) fn signed(from: &mut &[u8]) -> Result<i64, DecodeError> {
    let value = varint(from)?;
    Ok((value >> 1) as i64 ^ -((value & 1) as i64))
}
