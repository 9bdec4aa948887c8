//! The state of one key of a keyed table, for `LastRows`: its last change in each partition, and which of them
//! determines the row.
//!
//! A key is usually in one partition. It can be in several after partitions were added, or if producers use different
//! partitioners. A view reads the partitions one after another, so the order of arrival must not decide. The change
//! with the highest *rank* does, which is its LSN, and then its timestamp. The others are *superseded*. They are kept,
//! because a later change in their partition can depend on them, and a truncation of the winning partition can make
//! them the row again.
//!
//! The *LSN* of a change is the number of the log entry that has its record. A *truncation* deletes the rows of one
//! partition. `Cache` keeps the `LastRow` of each key in memory over a table on disk, and uses the trait `Entry` to
//! load and save it. A cache is `complete` if it has all entries of its table. `slot_with` loads one entry with the
//! given function, unless it is in memory. `key_layout` builds the keys and values on disk.

use bytes::Bytes;
use daybook_kv::{KvTable, TablesBatch};

use super::{Cache, Entry, StateError, key_layout};
use crate::{KeyReader, varint};

/// Usually enough for the numbers of one stored version.
const NUMBERS_BYTES: usize = 24;

#[derive(Default)]
pub(crate) struct LastRow {
    /// The version with the highest rank.
    current: Option<RowVersion>,
    /// The versions of other partitions.
    superseded: Box<[RowVersion]>,
}

/// The last change of a key in one partition. A deletion is kept, because an earlier change may become visible later.
#[derive(Clone, Debug)]
pub struct RowVersion {
    pub partition: i32,
    pub offset: i64,
    pub lsn: u64,
    pub time_ms: i64,
    pub row: Option<Box<[u8]>>,
}

impl LastRow {
    pub fn row(&self) -> Option<&[u8]> {
        self.current.as_ref()?.row.as_deref()
    }

    pub fn in_partition(&self, partition: i32) -> Option<&RowVersion> {
        self.versions().find(|version| version.partition == partition)
    }

    /// Whether the row comes from another partition and differs from the version of this one.
    pub fn is_outranked(&self, partition: i32) -> bool {
        self.superseded.iter().any(|version| version.partition == partition && version.row.as_deref() != self.row())
    }

    /// The number of partitions whose row loses by its timestamp, because the log has not ordered the records. The LSN
    /// of such records is 0.
    pub fn superseded_rows(&self) -> i64 {
        let is_mirrored = self.current.as_ref().is_some_and(|current| current.lsn == 0);
        self.superseded.iter().filter(|version| is_mirrored && version.row.is_some()).count() as i64
    }

    /// Replaces the version of a partition. Returns what [`Self::row`] was before.
    pub fn set(&mut self, version: RowVersion) -> Option<Box<[u8]>> {
        if self.versions().all(|known| known.partition == version.partition) {
            return self.current.replace(version)?.row;
        }
        let before = self.row().map(Box::from);
        let mut versions = std::mem::take(&mut self.superseded).into_vec();
        versions.extend(self.current.take());
        versions.retain(|known| known.partition != version.partition);
        versions.push(version);
        versions.sort_by_key(|version| (version.lsn, version.time_ms, version.row.is_some(), version.partition));
        *self = Self { current: versions.pop(), superseded: versions.into() };
        before
    }

    pub fn replace_row(&mut self, partition: i32, row: Box<[u8]>) {
        let mut versions = self.current.iter_mut().chain(&mut self.superseded);
        let known = versions.find(|version| version.partition == partition).and_then(|version| version.row.as_mut());
        *known.expect("the partition has a row") = row;
    }

    /// Removes the deletion at this offset, unless it has been replaced or hides a row of another partition.
    pub fn forget_deletion(&mut self, partition: i32, offset: i64) {
        let is_deletion =
            |version: &RowVersion| (version.partition, version.offset) == (partition, offset) && version.row.is_none();
        // Without the deletion, a row of lower rank could become the row of the key again.
        if self.versions().take_while(|version| !is_deletion(version)).any(|outranked| outranked.row.is_some()) {
            return;
        }

        let mut versions = std::mem::take(&mut self.superseded).into_vec();
        versions.extend(self.current.take());
        versions.retain(|version| !is_deletion(version));
        *self = Self { current: versions.pop(), superseded: versions.into() };
    }

    /// In ascending rank.
    pub fn versions(&self) -> impl Iterator<Item = &RowVersion> {
        self.superseded.iter().chain(&self.current)
    }

    fn decode(storage_key: &[u8], value: Option<Bytes>) -> Result<Self, StateError> {
        let mut last = Self::default();
        let Some(value) = value else { return Ok(last) };
        let (_, _, mut value) = key_layout::split(storage_key, &value).ok_or(StateError::Malformed)?;
        while !value.is_empty() {
            last.set(RowVersion::take(&mut value).ok_or(StateError::Malformed)?);
        }
        Ok(last)
    }
}

impl Cache<LastRow> {
    /// Loads those of `keys` that are not in memory.
    pub fn load_keys<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> Result<(), StateError> {
        if self.complete {
            return Ok(());
        }

        let mut reader = KeyReader::default();
        for key in keys {
            self.slot_with(key, |table| {
                let storage_key = key_layout::of_key(key);
                LastRow::decode(&storage_key, reader.get(table, &storage_key)?)
            })?;
        }
        Ok(())
    }
}

impl RowVersion {
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self {
            partition: varint::take_signed(bytes)?.try_into().ok()?,
            offset: varint::take_i64(bytes)?,
            lsn: varint::take_signed(bytes)?.try_into().ok()?,
            time_ms: varint::take_i64(bytes)?,
            row: if varint::take_unsigned(bytes)? == 1 { Some(varint::take_bytes(bytes)?.into()) } else { None },
        })
    }

    fn put(&self, out: &mut Vec<u8>) {
        varint::put_signed(out, self.partition.into());
        varint::put_signed(out, self.offset.into());
        varint::put_signed(out, self.lsn.into());
        varint::put_signed(out, self.time_ms.into());
        out.push(u8::from(self.row.is_some()));
        if let Some(row) = &self.row {
            varint::put_bytes(out, row);
        }
    }
}

impl Entry for LastRow {
    const IS_READ_DURING_COMMIT: bool = true;

    fn load(table: &KvTable, key: &[u8]) -> Result<Self, StateError> {
        let storage_key = key_layout::of_key(key);
        Self::decode(&storage_key, table.get(&storage_key)?)
    }

    fn save(&mut self, table: &KvTable, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError> {
        if self.is_empty() {
            return Ok(batch.remove(table, &key_layout::of_key(key))?);
        }

        let mut value = key_layout::begin_value(key);
        value.reserve(NUMBERS_BYTES + self.rewritten_bytes());
        self.versions().for_each(|version| version.put(&mut value));
        batch.put(table, &key_layout::of_key(key), value)?;
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.current.is_none()
    }

    fn rows(&self) -> usize {
        usize::from(self.row().is_some())
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.superseded) + self.rewritten_bytes()
    }

    fn rewritten_bytes(&self) -> usize {
        self.versions().filter_map(|version| version.row.as_deref()).map(<[u8]>::len).sum()
    }
}
