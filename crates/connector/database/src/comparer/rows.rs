//! The rows that a sequence of change events amounts to, as a SQL table computes them.
//!
//! A row is a JSON object, in the notation that the decoder of its format writes. A field that is absent equals null.

use std::collections::BTreeMap;
use std::io;

use serde::Deserialize;
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_128;

use super::sorter::{Sorted, Sorter, SpillSpace};

/// The first byte of the key of an entry. The key of a record follows, or else the hash of the row.
const WITH_KEY: u8 = 1;
const WITHOUT_KEY: u8 = 0;

/// The first byte of the value of an entry. Its partition, its number and the row follow.
const PUT: u8 = 0;
/// The names of the omitted columns and a line break precede the row.
const PATCH: u8 = 1;
const DELETE: u8 = 2;

pub(super) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// A record whose value is JSON.
#[derive(Clone, Copy)]
pub(crate) struct Change<'a> {
    pub partition: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// See [`Record::omitted`](crate::Record::omitted).
    pub omitted: Option<&'a [u8]>,
}

#[derive(Deserialize)]
pub(crate) struct Event<'a> {
    #[serde(borrow, default)]
    pub before: Option<&'a RawValue>,
    #[serde(borrow, default)]
    pub after: Option<&'a RawValue>,
    #[serde(default)]
    pub op: &'a str,
    #[serde(borrow, default)]
    payload: Option<&'a RawValue>,
}

#[derive(Default)]
pub(crate) struct Rows {
    pub(super) sorter: Sorter,
    /// The number of changes.
    pub count: u64,
    /// For each partition, the changes up to this number precede a truncation.
    cleared: BTreeMap<i32, u64>,
    /// The partitions that have lost or unreadable changes since their last truncation, with the reason.
    doubts: BTreeMap<i32, &'static str>,
}

/// The current row of one key. In a table without a key, all equal rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    pub json: Vec<u8>,
    pub count: u64,
    pub partition: i32,
}

pub(super) struct SortedRows<'a> {
    entries: Sorted<'a>,
    cleared: &'a BTreeMap<i32, u64>,
}

impl<'a> Event<'a> {
    /// Removes the wrapper with the schema, if the value has one.
    pub fn parse(json: &'a [u8]) -> Option<Self> {
        let event: Self = serde_json::from_slice(json).ok()?;
        event.payload.map_or(Some(event), |payload| serde_json::from_str(payload.get()).ok())
    }
}

impl Rows {
    /// Changes must be added in the order of their partition.
    pub fn add(&mut self, change: Change<'_>) {
        if self.add_valid(change).is_none() {
            self.add_doubt(change.partition, super::UNREADABLE);
        }
    }

    pub fn add_doubt(&mut self, partition: i32, reason: &'static str) {
        self.doubts.insert(partition, reason);
    }

    /// Why these may not be all rows.
    pub fn doubt(&self) -> Option<&'static str> {
        self.doubts.values().next().copied()
    }

    pub(super) fn sorted(&mut self, space: &mut SpillSpace) -> io::Result<SortedRows<'_>> {
        Ok(SortedRows { entries: self.sorter.sorted(space)?, cleared: &self.cleared })
    }

    fn add_valid(&mut self, Change { partition, key, value, omitted }: Change<'_>) -> Option<()> {
        let key = key.map(|key| [&[WITH_KEY], key].concat());
        let Some(value) = value else {
            key.into_iter().for_each(|key| self.push(key, DELETE, partition, &[]));
            return Some(());
        };

        let Event { before, after, op, .. } = Event::parse(value)?;
        let [before, after] = [before, after].map(|row| row.map(|row| row.get().as_bytes()));
        match (op, key, omitted) {
            ("t", ..) => {
                self.cleared.insert(partition, self.count);
                self.doubts.remove(&partition);
            }
            ("d", Some(key), _) => self.push(key, DELETE, partition, &[]),
            ("u", Some(key), Some(omitted)) => self.push(key, PATCH, partition, &[omitted, b"\n", after?]),
            ("r" | "c" | "u", Some(key), _) => self.push(key, PUT, partition, &[after?]),
            ("r" | "c" | "u" | "d", None, _) => {
                if matches!(op, "u" | "d") {
                    self.push(hashed(before?)?, DELETE, partition, &[]);
                }
                if op != "d" {
                    self.push(hashed(after?)?, PUT, partition, &[after?]);
                }
            }
            _ => return None,
        }
        Some(())
    }

    fn push(&mut self, key: Vec<u8>, kind: u8, partition: i32, parts: &[&[u8]]) {
        self.count += 1;
        let head: [&[u8]; 3] = [&[kind], &partition.to_le_bytes(), &self.count.to_le_bytes()];
        let mut value = Vec::with_capacity(head.iter().chain(parts).map(|part| part.len()).sum());
        head.iter().chain(parts).for_each(|part| value.extend_from_slice(part));
        self.sorter.push(key, value);
    }
}

impl SortedRows<'_> {
    pub fn next_identity(&self) -> Option<&[u8]> {
        self.entries.next_key()
    }

    /// Applies the changes of a row. Its identity must not be above [`Self::next_identity`].
    pub fn take(&mut self, identity: &[u8]) -> io::Result<Row> {
        let has_key = record_key(identity).is_some();
        let mut row = Row::default();
        while self.entries.next_key() == Some(identity)
            && let Some(entry) = self.entries.next().transpose()?
        {
            let (kind, partition, number, json) = split(&entry.value).ok_or(io::ErrorKind::InvalidData)?;
            if self.cleared.get(&partition).is_some_and(|cleared| number <= *cleared) {
                continue;
            }

            // If a key is in several partitions, their order is unknown. The caller must see such a row.
            if kind == DELETE {
                row.count = row.count.saturating_sub(u64::from(partition == row.partition));
                continue;
            }
            let is_mixed = row.count > 0 && partition != row.partition;
            row.json =
                if kind == PATCH { patched(&row, json).ok_or(io::ErrorKind::InvalidData)? } else { json.to_vec() };
            row.count = if has_key { 1 } else { row.count + 1 };
            row.partition = if is_mixed { -1 } else { partition };
        }
        Ok(row)
    }
}

/// The key of the records of a row. `None` in a table without a key.
pub(super) fn record_key(identity: &[u8]) -> Option<&[u8]> {
    identity.strip_prefix(&[WITH_KEY])
}

pub(super) fn fields(row: &[u8]) -> Option<Fields<'_>> {
    serde_json::from_slice(row).ok()
}

pub(super) fn are_equal(a: &[u8], b: &[u8]) -> bool {
    a == b || canonical(a).is_some_and(|a| Some(a) == canonical(b))
}

/// The row without its nulls, and with its fields in a fixed order.
fn canonical(row: &[u8]) -> Option<Vec<u8>> {
    let mut fields = fields(row)?;
    fields.retain(|_, value| value.get() != "null");
    serde_json::to_vec(&fields).ok()
}

fn hashed(row: &[u8]) -> Option<Vec<u8>> {
    Some([&[WITHOUT_KEY][..], &xxh3_128(&canonical(row)?).to_be_bytes()].concat())
}

fn split(value: &[u8]) -> Option<(u8, i32, u64, &[u8])> {
    let (kind, rest) = value.split_first()?;
    let (partition, rest) = rest.split_first_chunk()?;
    let (number, json) = rest.split_first_chunk()?;
    Some((*kind, i32::from_le_bytes(*partition), u64::from_le_bytes(*number), json))
}

/// The row of an update, with the omitted values of the earlier row.
fn patched(earlier: &Row, patch: &[u8]) -> Option<Vec<u8>> {
    let (omitted, row) = patch.split_at(patch.iter().position(|byte| *byte == b'\n')?);
    let earlier = if earlier.count > 0 { fields(&earlier.json)? } else { Fields::new() };

    let mut row = fields(row)?;
    for name in serde_json::from_slice::<Vec<String>>(omitted).ok()? {
        match earlier.get(&name) {
            Some(value) => row.insert(name, *value),
            None => row.remove(&name),
        };
    }
    serde_json::to_vec(&row).ok()
}
