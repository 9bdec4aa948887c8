//! What the index of versions stores for one record, and the bytes of that (`docs/formats/tables.md`).

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_record::Record;
use daybook_text::SqlError;
use daybook_types::codec::{self, Reader};
use daybook_types::{Lsn, Offset, PartitionIndex, TimestampMs};

use super::origins::Origin;
use super::unreadable;

const FORMAT_VERSION: u8 = 1;
/// The LSN, the partition and the offset, with which a key ends.
const POSITION_BYTES: usize = 20;
const LENGTH_BYTES: usize = 4;

/// The records that have removed all rows of their partition.
pub(super) type Truncations = BTreeMap<(PartitionIndex, Offset), Entry>;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub identity: Bytes,
    /// The LSN of the commit, and the clock of the log there.
    pub lsn: Lsn,
    pub clock: TimestampMs,
    /// An entry that was committed before this LSN cannot outrank this one.
    pub sent: Lsn,
    /// [`crate::Change::lsn`], which orders it among the records of other partitions.
    pub appended: Lsn,
    pub origin: Origin,
    pub partition: PartitionIndex,
    pub record: Record,
}

impl Entry {
    /// Whether the row of its key is that of this entry, if `other` is committed too.
    pub fn outranks(&self, other: &Self) -> bool {
        match self.partition == other.partition {
            true => self.record.offset > other.record.offset,
            false => (self.appended, self.record.timestamp) >= (other.appended, other.record.timestamp),
        }
    }

    /// The key and the value.
    pub fn encode(&self) -> (Vec<u8>, Bytes) {
        let Self { identity, lsn, clock, sent, appended, origin, partition, record } = self;
        let mut key = key_before(identity, *lsn);
        key.extend(partition.0.to_be_bytes());
        key.extend(record.offset.0.to_be_bytes());

        let value = codec::encode(FORMAT_VERSION, |out| {
            out.put(clock);
            out.put(sent);
            out.put(appended);
            out.put(origin);
            out.put(&record.timestamp);
            out.put(&record.key);
            out.put(&record.value);
            out.put(&record.headers);
        });
        (key, value)
    }

    pub fn decode((key, value): (Bytes, Bytes)) -> Result<Self, SqlError> {
        let end = key.len().checked_sub(POSITION_BYTES).filter(|end| *end >= LENGTH_BYTES);
        let end = end.ok_or_else(|| unreadable("a key is too short"))?;
        let mut position = Reader::new(key.slice(end..));

        let entry = codec::decode(value, FORMAT_VERSION, |from| {
            Ok(Self {
                identity: key.slice(LENGTH_BYTES..end),
                lsn: position.get()?,
                clock: from.get()?,
                sent: from.get()?,
                appended: from.get()?,
                origin: from.get()?,
                partition: position.get()?,
                record: Record {
                    offset: position.get()?,
                    timestamp: from.get()?,
                    key: from.get()?,
                    value: from.get()?,
                    headers: from.get()?,
                },
            })
        });
        entry.map_err(unreadable)
    }
}

/// Sorts after the entries of `identity` that were committed before `lsn`, and before the others.
pub(super) fn key_before(identity: &[u8], lsn: Lsn) -> Vec<u8> {
    [&(identity.len() as u32).to_be_bytes()[..], identity, &lsn.0.to_be_bytes()].concat()
}

/// The key of a step. The clock never goes back, so these keys are also in the order of their LSNs.
pub(super) fn time_key(clock: TimestampMs, lsn: Lsn) -> Vec<u8> {
    [(clock.0.cast_unsigned() ^ 1 << 63).to_be_bytes(), lsn.0.to_be_bytes()].concat()
}
