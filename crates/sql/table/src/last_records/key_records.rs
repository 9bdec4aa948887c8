//! What a table stores for one key in one partition, and the bytes of that (`docs/formats/views.md`).
//!
//! [`KeyRecords`] usually has one record: the last one of the key. If that is an update which omits an unchanged large
//! value, the earlier record with this value follows it.
//!
//! The value of a record is usually *packed*: the fields that the row has too are replaced by references to its columns
//! (`templates.rs`). Restoring the record then needs that row. [`RowPlace`] says where it is: among the rows that
//! queries read, which are called the *result*, or in a copy here.

use bytes::Bytes;
use daybook_dataflow::{DataflowError, varint};
use daybook_record::Record;
use daybook_types::{ColumnId, Offset, PartitionIndex, TimestampMs};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::row_format::printed_uuid;

/// The flags in the first byte.
const INLINE: u8 = 1;
const SHARED: u8 = 2;
const STRAY: u8 = 4;
const UNREAD_VALUES: u8 = 8;
/// Usually enough for the numbers and the lengths of one record.
const NUMBERS_BYTES: usize = 32;
/// The digits of a uuid before its first hyphen.
const UUID_FIRST_DIGITS: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct KeyRecords {
    pub partition: PartitionIndex,
    /// The last record, and then the earlier ones that have values which it omits.
    pub records: Vec<StoredRecord>,
    /// The row against which the records were packed. If they determine the row of their key, it is that row.
    pub row: RowPlace,
    /// Whether the primary key of that row differs from the key of the records.
    pub is_stray: bool,
    /// Whether the records can have a value that the row lacks, which a new or wider column could then read.
    pub has_unread_values: bool,
}

#[derive(Clone, Debug)]
pub(super) struct StoredRecord {
    pub record: Record,
    /// The LSN at which the record was appended. It orders the record among those of other partitions.
    pub lsn: u64,
    /// Whether the value of `record` is a packed value. Its key and its headers are always the real ones.
    pub is_packed: bool,
    /// The columns that keep their earlier values.
    pub omitted: Vec<ColumnId>,
}

/// Where the bytes of a row are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum RowPlace {
    /// The records make no row, or were not decoded yet.
    #[default]
    Absent,
    Inline(Bytes),
    /// In the result, under the key of the records.
    Shared,
}

impl KeyRecords {
    /// A new record, without any earlier ones.
    pub fn new(partition: PartitionIndex, record: Record, lsn: u64, omitted: Vec<ColumnId>) -> Self {
        Self {
            partition,
            records: vec![StoredRecord { record, lsn, is_packed: false, omitted }],
            row: RowPlace::Absent,
            is_stray: false,
            has_unread_values: true,
        }
    }

    pub fn last(&self) -> &Record {
        &self.records[0].record
    }

    /// Where the last record is in the topic.
    pub fn position(&self) -> (PartitionIndex, Offset) {
        (self.partition, self.last().offset)
    }

    /// Leaves only the last record, without its value and its row.
    pub fn remove_values(&mut self) {
        self.records.truncate(1);
        self.records[0].record.value = None;
        self.records[0].is_packed = false;
        self.row = RowPlace::Absent;
        self.has_unread_values = false;
    }

    /// Whether `encoded` has the flag [`Self::has_unread_values`].
    pub fn is_marked_unread(encoded: &[u8]) -> bool {
        encoded.first().is_some_and(|flags| flags & UNREAD_VALUES != 0)
    }

    /// Whether `encoded` has records of the same partition.
    pub fn has_partition_of(&self, encoded: &[u8]) -> bool {
        take_head(&mut { encoded }).is_some_and(|(_, _, partition)| partition == self.partition)
    }

    /// The approximate size of [`Self::encode`].
    pub fn bytes(&self) -> usize {
        let length = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let mut bytes = if let RowPlace::Inline(row) = &self.row { row.len() } else { 0 };
        for StoredRecord { record, .. } in &self.records {
            bytes += NUMBERS_BYTES + length(&record.key) + length(&record.value);
            bytes += record.headers.iter().map(|(name, value)| name.len() + length(value)).sum::<usize>();
        }
        bytes
    }

    pub fn encode(&self) -> Box<[u8]> {
        let flags = (u8::from(self.is_stray) * STRAY) | (u8::from(self.has_unread_values) * UNREAD_VALUES);
        let mut out = Vec::with_capacity(self.bytes());
        match &self.row {
            RowPlace::Absent => out.push(flags),
            RowPlace::Shared => out.push(flags | SHARED),
            RowPlace::Inline(row) => {
                out.push(flags | INLINE);
                varint::put_bytes(&mut out, row);
            }
        }

        varint::put_signed(&mut out, self.partition.0.into());
        self.records.iter().for_each(|stored| stored.put(&mut out));
        out.into()
    }

    pub fn decode(encoded: Box<[u8]>) -> Result<Self, DataflowError> {
        Self::take(&Bytes::from(encoded)).ok_or(DataflowError::Malformed)
    }

    fn take(whole: &Bytes) -> Option<Self> {
        let mut rest = &whole[..];
        let (flags, row, partition) = take_head(&mut rest)?;
        let row = match flags & (INLINE | SHARED) {
            INLINE => RowPlace::Inline(whole.slice_ref(row)),
            SHARED => RowPlace::Shared,
            _ => RowPlace::Absent,
        };

        let mut records = Vec::with_capacity(1);
        while records.is_empty() || !rest.is_empty() {
            records.push(StoredRecord::take(whole, &mut rest)?);
        }
        Some(Self {
            partition,
            records,
            row,
            is_stray: flags & STRAY != 0,
            has_unread_values: flags & UNREAD_VALUES != 0,
        })
    }
}

impl StoredRecord {
    /// The parts that most records have in common are next to each other, where the store compresses them best.
    fn put(&self, out: &mut Vec<u8>) {
        let Self { record, lsn, is_packed, omitted } = self;
        varint::put_signed(out, record.offset.0.into());
        varint::put_signed(out, record.timestamp.0.into());
        varint::put_unsigned(out, (*lsn).into());
        varint::put_unsigned(out, 2 * omitted.len() as u128 + u128::from(*is_packed));
        omitted.iter().for_each(|column| varint::put_unsigned(out, column.0.into()));

        varint::put_unsigned(out, record.headers.len() as u128);
        for (name, value) in &record.headers {
            put_part(out, Some(name));
            put_part(out, value.as_ref());
        }
        put_part(out, record.value.as_ref());
        put_key(out, record.key.as_ref());
    }

    /// `rest` is the end of `whole`.
    fn take(whole: &Bytes, rest: &mut &[u8]) -> Option<Self> {
        let offset = Offset(varint::take_i64(rest)?);
        let timestamp = TimestampMs(varint::take_i64(rest)?);
        let lsn = varint::take_unsigned(rest)?.try_into().ok()?;
        let count_and_flag = varint::take_unsigned(rest)?;
        let mut omitted = Vec::new();
        for _ in 0..count_and_flag / 2 {
            omitted.push(ColumnId(varint::take_unsigned(rest)?.try_into().ok()?));
        }

        let mut headers = Vec::new();
        for _ in 0..varint::take_unsigned(rest)? {
            headers.push((take_part(whole, rest)??, take_part(whole, rest)?));
        }
        let value = take_part(whole, rest)?;
        let key = take_key(whole, rest)?;
        let record = Record { offset, timestamp, key, value, headers };
        Some(Self { record, lsn, is_packed: count_and_flag & 1 == 1, omitted })
    }
}

/// Reads the flags, the row if it is inline, and the partition.
fn take_head<'e>(rest: &mut &'e [u8]) -> Option<(u8, &'e [u8], PartitionIndex)> {
    let flags = *rest.split_off_first()?;
    let row = if flags & (INLINE | SHARED) == INLINE { varint::take_bytes(rest)? } else { &[] };
    Some((flags, row, PartitionIndex(varint::take_signed(rest)?.try_into().ok()?)))
}

/// Writes the key of a record. A uuid in it is written as its 16 bytes. The store can compress those, because the
/// decoded key beside them has them too, but it cannot compress the text.
fn put_key(out: &mut Vec<u8>, key: Option<&Bytes>) {
    let Some((before, uuid, after)) = key.and_then(|key| split_at_uuid(key)) else {
        out.push(0);
        return put_part(out, key);
    };
    out.push(1);
    varint::put_bytes(out, before);
    varint::put_bytes(out, after);
    out.extend_from_slice(uuid.as_bytes());
}

fn take_key(whole: &Bytes, rest: &mut &[u8]) -> Option<Option<Bytes>> {
    if *rest.split_off_first()? == 0 {
        return take_part(whole, rest);
    }
    let before = varint::take_bytes(rest)?;
    let after = varint::take_bytes(rest)?;
    let uuid = Uuid::from_slice(rest.split_off(..size_of::<Uuid>())?).ok()?;

    let mut buffer = Uuid::encode_buffer();
    let text = uuid.hyphenated().encode_lower(&mut buffer);
    Some(Some([before, text.as_bytes(), after].concat().into()))
}

/// `None` unless the first hyphen of `key` belongs to a uuid in lower case.
fn split_at_uuid(key: &[u8]) -> Option<(&[u8], Uuid, &[u8])> {
    let start = key.iter().position(|byte| *byte == b'-')?.checked_sub(UUID_FIRST_DIGITS)?;
    let (text, after) = key[start..].split_at_checked(Hyphenated::LENGTH)?;
    Some((&key[..start], printed_uuid(str::from_utf8(text).ok()?)?, after))
}

/// Writes the length plus one, or 0 for null, and then the bytes.
fn put_part(out: &mut Vec<u8>, part: Option<&Bytes>) {
    let Some(part) = part else { return out.push(0) };
    varint::put_unsigned(out, part.len() as u128 + 1);
    out.extend_from_slice(part);
}

fn take_part(whole: &Bytes, rest: &mut &[u8]) -> Option<Option<Bytes>> {
    let Some(length) = usize::try_from(varint::take_unsigned(rest)?).ok()?.checked_sub(1) else { return Some(None) };
    Some(Some(whole.slice_ref(rest.split_off(..length)?)))
}
