//! The functions with which each kind of state reads and writes its part of a checkpoint.
//!
//! The index store has only bytes, in separate *spaces*. Here a key can be a typed value, such as a pair of a partition
//! and a producer id. Single values share the space `meta`. The encodings are disk format (`docs/formats/index.md`).
//!
//! A *checkpoint* saves the replicated state in the *index store*, an embedded key-value store, so that a restart need
//! not apply the whole log. A *kind* is one part of that state, such as the topics or the offsets of groups. An `Op` is
//! one write to the store.

use std::fmt::Debug;

use bytes::Bytes;
use daybook_command::{ConfigResource, ResourceKind};
use daybook_kv::{Op, Space, Store};
use daybook_types::codec::{DecodeError, Writer};
use daybook_types::{GroupId, Offset, PartitionId, PartitionIndex, ProducerId, ShardId, TopicId, TransactionalId};

use crate::apply::RestoreError;

/// A key, or a part of one. A pair is encoded as its two parts in order.
///
/// A name is stored without a length and may contain any character. It can therefore only be the first part, and keys are
/// parsed from the end.
pub(crate) trait Key: Clone + Debug {
    fn write(&self, out: &mut Writer);
    /// Removes this part from the end of `key`. Returns `None` if it is invalid.
    fn take_last(key: &mut &[u8]) -> Option<Self>;

    fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        self.write(&mut out);
        out.into_bytes()
    }
}

/// Calls `read` for each key and value of `space`, in key order. An error names the space and the key.
pub(crate) fn scan<K: Key>(
    kv: &Store,
    space: Space,
    mut read: impl FnMut(K, Bytes) -> Result<(), DecodeError>,
) -> Result<(), RestoreError> {
    for item in kv.scan(space, &[]) {
        let (key, value) = item?;
        let mut rest = &key[..];
        let key = K::take_last(&mut rest).filter(|_| rest.is_empty()).ok_or(RestoreError::Key { space })?;
        read(key.clone(), value).map_err(|source| RestoreError::Value { space, key: format!("{key:?}"), source })?;
    }
    Ok(())
}

/// Stores `value` under `key`, or removes the key if there is no value.
pub(crate) fn put_or_remove(space: Space, key: &impl Key, value: Option<Bytes>) -> Op {
    let key = key.encode();
    match value {
        Some(value) => Op::Put { space, key, value },
        None => Op::Remove { space, key },
    }
}

/// Reads a single value from the space `meta`.
pub(crate) fn get_meta<T>(
    kv: &Store,
    key: &str,
    decode: impl FnOnce(Bytes) -> Result<T, DecodeError>,
) -> Result<Option<T>, RestoreError> {
    let value = kv.get(Space::Meta, key.as_bytes())?.map(decode).transpose();
    value.map_err(|source| RestoreError::Value { space: Space::Meta, key: format!("{key:?}"), source })
}

/// Stores a single value in the space `meta`.
pub(crate) fn put_meta(key: &'static str, value: Bytes) -> Op {
    Op::Put { space: Space::Meta, key: key.into(), value }
}

/// The key of what a group stores per partition: the group's name, a zero byte, the partition.
#[derive(Clone, Debug)]
pub(crate) struct GroupPartition(pub GroupId, pub PartitionId);

impl Key for GroupPartition {
    fn write(&self, out: &mut Writer) {
        self.0.write(out);
        out.u8(0);
        self.1.write(out);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        let partition = PartitionId::take_last(key)?;
        let [0] = take_array(key)? else { return None };
        Some(Self(GroupId::take_last(key)?, partition))
    }
}

impl<A: Key, B: Key> Key for (A, B) {
    fn write(&self, out: &mut Writer) {
        self.0.write(out);
        self.1.write(out);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        let last = B::take_last(key)?;
        Some((A::take_last(key)?, last))
    }
}

/// A key that its kind encodes itself.
impl Key for Bytes {
    fn write(&self, out: &mut Writer) {
        out.raw(self);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        Some(Self::copy_from_slice(std::mem::take(key)))
    }
}

impl Key for String {
    fn write(&self, out: &mut Writer) {
        out.raw(self.as_bytes());
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_name(key).map(str::to_owned)
    }
}

impl Key for GroupId {
    fn write(&self, out: &mut Writer) {
        out.raw(self.as_str().as_bytes());
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_name(key).map(Self::new)
    }
}

impl Key for TransactionalId {
    fn write(&self, out: &mut Writer) {
        out.raw(self.as_str().as_bytes());
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_name(key).map(Self::new)
    }
}

impl Key for ConfigResource {
    fn write(&self, out: &mut Writer) {
        out.u8(self.kind.tag());
        out.raw(self.name.as_bytes());
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        let kind = ResourceKind::from_tag(*key.split_off_first()?)?;
        Some(Self { kind, name: String::take_last(key)? })
    }
}

impl Key for TopicId {
    fn write(&self, out: &mut Writer) {
        out.put(self);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_array(key).map(Self::from_bytes)
    }
}

impl Key for PartitionId {
    fn write(&self, out: &mut Writer) {
        out.put(self);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        let index = PartitionIndex(i32::from_be_bytes(take_array(key)?));
        Some(Self { topic: TopicId::take_last(key)?, index })
    }
}

impl Key for ProducerId {
    fn write(&self, out: &mut Writer) {
        out.i64(self.0);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_array(key).map(i64::from_be_bytes).map(Self)
    }
}

impl Key for Offset {
    fn write(&self, out: &mut Writer) {
        out.i64(self.0);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_array(key).map(i64::from_be_bytes).map(Self)
    }
}

impl Key for ShardId {
    fn write(&self, out: &mut Writer) {
        out.u32(self.0);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_array(key).map(u32::from_be_bytes).map(Self)
    }
}

impl Key for u64 {
    fn write(&self, out: &mut Writer) {
        out.u64(*self);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        take_array(key).map(Self::from_be_bytes)
    }
}

impl Key for u8 {
    fn write(&self, out: &mut Writer) {
        out.u8(*self);
    }

    fn take_last(key: &mut &[u8]) -> Option<Self> {
        key.split_off_last().copied()
    }
}

fn take_name<'a>(key: &mut &'a [u8]) -> Option<&'a str> {
    std::str::from_utf8(std::mem::take(key)).ok()
}

pub(crate) fn take_array<const N: usize>(key: &mut &[u8]) -> Option<[u8; N]> {
    let (rest, last) = key.split_last_chunk()?;
    *key = rest;
    Some(*last)
}
