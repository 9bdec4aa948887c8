//! A stored set of records, each with a text. Its size and its first record are always in memory.

use std::collections::BTreeMap;

use daybook_kv::{Table, TablesBatch, TablesError};
use daybook_types::{Offset, PartitionIndex};

/// The approximate memory of a changed entry.
const ENTRY_BYTES: usize = 256;

pub(super) type Place = (PartitionIndex, Offset);

pub(super) struct MarkedRecords {
    table: Option<Table>,
    /// The entries that differ from the table. `None` is a removal.
    changed: BTreeMap<Place, Option<String>>,
    count: u64,
    first: Option<(Place, String)>,
}

impl MarkedRecords {
    /// `table` has `count` entries.
    pub fn open(table: Option<Table>, count: u64) -> Result<Self, TablesError> {
        let mut marked = Self { table, changed: BTreeMap::new(), count, first: None };
        marked.find_first().map(|()| marked)
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// It is valid after [`Self::find_first`].
    pub fn first(&self) -> Option<&(Place, String)> {
        self.first.as_ref()
    }

    /// Adds the record at `place`, or removes it if `text` is `None`.
    pub fn set(&mut self, place: Place, text: Option<String>) -> Result<(), TablesError> {
        let is_known = match (self.changed.get(&place), &self.table) {
            (Some(changed), _) => changed.is_some(),
            (None, Some(table)) if self.count > 0 => table.get(&key_of(place))?.is_some(),
            (None, _) => false,
        };
        if !is_known && text.is_none() {
            return Ok(());
        }

        self.count = self.count + u64::from(text.is_some()) - u64::from(is_known);
        self.first.take_if(|(first, _)| place <= *first);
        if text.is_none() && self.table.is_none() {
            self.changed.remove(&place);
        } else {
            self.changed.insert(place, text);
        }
        Ok(())
    }

    pub fn find_first(&mut self) -> Result<(), TablesError> {
        if self.first.is_some() || self.count == 0 {
            return Ok(());
        }

        let mut stored = None;
        for entry in self.table.iter().flat_map(|table| table.scan(&[])) {
            let (key, text) = entry?;
            if let Some(place) = place_of(&key).filter(|place| !self.changed.contains_key(place)) {
                stored = Some((place, String::from_utf8_lossy(&text).into_owned()));
                break;
            }
        }

        let changed = self.changed.iter().find_map(|(place, text)| Some((*place, text.clone()?)));
        self.first = stored.into_iter().chain(changed).min();
        Ok(())
    }

    pub fn dirty_bytes(&self) -> usize {
        self.changed.len() * ENTRY_BYTES
    }

    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        let Some(table) = &self.table else { return Ok(()) };
        std::mem::take(&mut self.changed).into_iter().try_for_each(|(place, text)| match text {
            Some(text) => batch.put(table, &key_of(place), text),
            None => batch.remove(table, &key_of(place)),
        })
    }
}

fn key_of((partition, offset): Place) -> Vec<u8> {
    [&partition.0.to_be_bytes()[..], &offset.0.to_be_bytes()].concat()
}

fn place_of(key: &[u8]) -> Option<Place> {
    let (partition, offset) = key.split_first_chunk()?;
    Some((PartitionIndex(i32::from_be_bytes(*partition)), Offset(i64::from_be_bytes(offset.try_into().ok()?))))
}
