//! Reduces a sequence of change records to the rows that a SQL table would have after them.
//!
//! A comparison of a topic with its database uses this for both sides. The changes can exceed the memory, so [`Rows`]
//! adds them to an external sort by key. [`SortedRows`] then applies the changes of each key in their order. For
//! example, an insert and two updates of key 7 give one row, and an insert and a delete give none. A *doubt* says why
//! the result may lack rows, for example because retention has removed records.
//!
//! A row is a JSON object, in the notation that the decoder of its format writes. A field that is absent equals null.
//! A migration can happen during a comparison, so each change keeps its schema version until the rows are compared.
//!
//! The records are in Debezium's format, whose `op` is `r` (copied), `c` (inserted), `u`, `d` or `t` (truncated). An
//! update can *omit* large values that it has not changed, and is then a *patch* of the earlier row. A *schema version*
//! lists the names and ids that the columns had at one time, and `RowConversion` gives a row of any version the present
//! columns. The *identity* of a row is its key, or a hash of its values if the table has no key.

use std::collections::BTreeMap;
use std::io;

use daybook_types::{ListedColumn, TableVersion};
use serde::Deserialize;
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_128;

use super::sorter::{Entry, Sorted, Sorter, SpillSpace};
use crate::row_conversion::{Fields, RowConversion};

/// The first byte of the key of an entry. The key of a record follows, or else the hash of the row once
/// [`Rows::identify`] has run.
const WITH_KEY: u8 = 1;
const WITHOUT_KEY: u8 = 0;

/// The first byte of the value of an entry. Its partition, its number, its schema version and the row follow.
const PUT: u8 = 0;
/// The ids of the omitted columns and a line break precede the row.
const PATCH: u8 = 1;
const DELETE: u8 = 2;

/// A record whose value is JSON.
#[derive(Clone, Copy)]
pub(crate) struct Change<'a> {
    pub partition: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub version: TableVersion,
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
    has_rows_without_key: bool,
}

/// The current row of one key. In a table without a key, all equal rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    pub json: Vec<u8>,
    pub count: u64,
    pub partition: i32,
    /// Whether a reader that goes by the names in the records gets another row.
    pub is_outdated: bool,
}

pub(super) struct SortedRows<'a> {
    entries: Sorted<'a>,
    cleared: &'a BTreeMap<i32, u64>,
    conversion: &'a RowConversion,
}

/// The value of an entry.
struct StoredChange<'a> {
    kind: u8,
    partition: i32,
    number: u64,
    version: TableVersion,
    /// Empty unless it is a [`PATCH`].
    omitted: &'a [u8],
    row: &'a [u8],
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

    /// Returns the reason if the result may lack rows.
    pub fn doubt(&self) -> Option<&'static str> {
        self.doubts.values().next().copied()
    }

    /// Gives the rows without a key their identities, which depend on the final columns. Call it after the last change.
    pub(super) fn identify(&mut self, conversion: &RowConversion, space: &mut SpillSpace) -> io::Result<()> {
        if !self.has_rows_without_key {
            return Ok(());
        }

        for entry in std::mem::take(&mut self.sorter).sorted(space)? {
            let Entry { key, value } = entry?;
            let change = StoredChange::decode(&value).ok_or(io::ErrorKind::InvalidData)?;
            let identity = match record_key(&key) {
                Some(_) => Some(key),
                None => conversion.convert(change.version, change.row).and_then(|row| hashed(&row)),
            };
            match identity {
                Some(identity) => self.sorter.push(identity, value),
                None if change.is_cleared(&self.cleared) => {}
                None => self.add_doubt(change.partition, super::UNREADABLE),
            }
            if self.sorter.memory_bytes() > super::MEMORY_BYTES_MAX {
                self.sorter.spill(space)?;
            }
        }
        Ok(())
    }

    pub(super) fn sorted<'a>(
        &'a mut self,
        conversion: &'a RowConversion,
        space: &mut SpillSpace,
    ) -> io::Result<SortedRows<'a>> {
        Ok(SortedRows { entries: self.sorter.sorted(space)?, cleared: &self.cleared, conversion })
    }

    fn add_valid(&mut self, change: Change<'_>) -> Option<()> {
        let Change { partition, key, value, omitted, .. } = change;
        let key = key.map(|key| [&[WITH_KEY], key].concat());
        let Some(value) = value else {
            key.into_iter().for_each(|key| self.push(key, DELETE, change, &[]));
            return Some(());
        };

        let Event { before, after, op, .. } = Event::parse(value)?;
        let [before, after] = [before, after].map(|row| row.map(|row| row.get().as_bytes()));
        match (op, key, omitted) {
            ("t", ..) => {
                self.cleared.insert(partition, self.count);
                self.doubts.remove(&partition);
            }
            ("d", Some(key), _) => self.push(key, DELETE, change, &[]),
            ("u", Some(key), Some(omitted)) => self.push(key, PATCH, change, &[omitted, b"\n", after?]),
            ("r" | "c" | "u", Some(key), _) => self.push(key, PUT, change, &[after?]),
            ("r" | "c" | "u" | "d", None, _) => {
                self.has_rows_without_key = true;
                if matches!(op, "u" | "d") {
                    self.push(vec![WITHOUT_KEY], DELETE, change, &[before?]);
                }
                if op != "d" {
                    self.push(vec![WITHOUT_KEY], PUT, change, &[after?]);
                }
            }
            _ => return None,
        }
        Some(())
    }

    fn push(&mut self, key: Vec<u8>, kind: u8, change: Change<'_>, parts: &[&[u8]]) {
        self.count += 1;
        let head: [&[u8]; 4] =
            [&[kind], &change.partition.to_le_bytes(), &self.count.to_le_bytes(), &change.version.0.to_le_bytes()];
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
            let change = StoredChange::decode(&entry.value).ok_or(io::ErrorKind::InvalidData)?;
            let StoredChange { kind, partition, .. } = change;
            if change.is_cleared(self.cleared) {
                continue;
            }

            // If a key is in several partitions, the order of its changes is unknown. So a deletion removes only a row
            // of its own partition, and a row that was written in two gets the partition -1. The caller then sees that
            // it is in the wrong one.
            if kind == DELETE {
                row.count = row.count.saturating_sub(u64::from(partition == row.partition));
                continue;
            }
            let is_mixed = row.count > 0 && partition != row.partition;
            // A row that cannot be converted equals no other, so it is written again.
            let json = self.conversion.convert(change.version, change.row).unwrap_or(b"{}"[..].into());
            let needs_earlier = row.count > 0 && (kind == PATCH || !has_key);
            row.is_outdated = (needs_earlier && row.is_outdated) || !are_equal(&json, change.row);
            row.json = match kind {
                PATCH => patched(&row, &json, (change.version, change.omitted), self.conversion)
                    .ok_or(io::ErrorKind::InvalidData)?,
                _ => json.into_owned(),
            };
            row.count = if has_key { 1 } else { row.count + 1 };
            row.partition = if is_mixed { -1 } else { partition };
        }
        Ok(row)
    }
}

impl<'a> StoredChange<'a> {
    fn decode(value: &'a [u8]) -> Option<Self> {
        let (&kind, rest) = value.split_first()?;
        let (partition, rest) = rest.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (version, rest) = rest.split_first_chunk()?;
        let (omitted, row) =
            rest.split_at(if kind == PATCH { rest.iter().position(|byte| *byte == b'\n')? } else { 0 });
        Some(Self {
            kind,
            partition: i32::from_le_bytes(*partition),
            number: u64::from_le_bytes(*number),
            version: TableVersion(u32::from_le_bytes(*version)),
            omitted,
            row,
        })
    }

    fn is_cleared(&self, cleared: &BTreeMap<i32, u64>) -> bool {
        cleared.get(&self.partition).is_some_and(|last| self.number <= *last)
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

/// The row of an update, with the omitted values of the earlier row.
fn patched(
    earlier: &Row,
    row: &[u8],
    (version, omitted): (TableVersion, &[u8]),
    conversion: &RowConversion,
) -> Option<Vec<u8>> {
    let earlier = if earlier.count > 0 { fields(&earlier.json)? } else { Fields::new() };

    let mut row = fields(row)?;
    let omitted: Vec<ListedColumn> = serde_json::from_slice(omitted).ok()?;
    for name in conversion.names_of(version, &omitted) {
        match earlier.get(name) {
            Some(value) => row.insert(name.to_owned(), *value),
            None => row.remove(name),
        };
    }
    serde_json::to_vec(&row).ok()
}
