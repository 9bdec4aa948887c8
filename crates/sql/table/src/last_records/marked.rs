//! A stored set of records, each with a text. Its size and its first record are always in memory.

use std::collections::BTreeMap;

use daybook_kv::{Table, TablesBatch, TablesError};
use daybook_types::{Offset, PartitionIndex};

/// The approximate memory of a changed entry.
const ENTRY_BYTES: usize = 256;

pub(super) type RecordPosition = (PartitionIndex, Offset);

pub(super) struct MarkedRecords {
    table: Option<Table>,
    /// The entries that differ from the table. `None` is a removal.
    changed: BTreeMap<RecordPosition, Option<String>>,
    count: u64,
    first: Option<(RecordPosition, String)>,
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
    pub fn first(&self) -> Option<&(RecordPosition, String)> {
        self.first.as_ref()
    }

    /// Adds the record at `position`, or removes it if `text` is `None`.
    pub fn set(&mut self, position: RecordPosition, text: Option<String>) -> Result<(), TablesError> {
        let is_known = match (self.changed.get(&position), &self.table) {
            (Some(changed), _) => changed.is_some(),
            (None, Some(table)) if self.count > 0 => table.get(&key_of(position))?.is_some(),
            (None, _) => false,
        };
        if !is_known && text.is_none() {
            return Ok(());
        }

        self.count = self.count + u64::from(text.is_some()) - u64::from(is_known);
        self.first.take_if(|(first, _)| position <= *first);
        if text.is_none() && self.table.is_none() {
            self.changed.remove(&position);
        } else {
            self.changed.insert(position, text);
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
            if let Some(position) = position_of(&key).filter(|position| !self.changed.contains_key(position)) {
                stored = Some((position, String::from_utf8_lossy(&text).into_owned()));
                break;
            }
        }

        let changed = self.changed.iter().find_map(|(position, text)| Some((*position, text.clone()?)));
        self.first = stored.into_iter().chain(changed).min();
        Ok(())
    }

    pub fn dirty_bytes(&self) -> usize {
        self.changed.len() * ENTRY_BYTES
    }

    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), TablesError> {
        let Some(table) = &self.table else { return Ok(()) };
        std::mem::take(&mut self.changed).into_iter().try_for_each(|(position, text)| match text {
            Some(text) => batch.put(table, &key_of(position), text),
            None => batch.remove(table, &key_of(position)),
        })
    }
}

fn key_of((partition, offset): RecordPosition) -> Vec<u8> {
    [&partition.0.to_be_bytes()[..], &offset.0.to_be_bytes()].concat()
}

fn position_of(key: &[u8]) -> Option<RecordPosition> {
    let (partition, offset) = key.split_first_chunk()?;
    Some((PartitionIndex(i32::from_be_bytes(*partition)), Offset(i64::from_be_bytes(offset.try_into().ok()?))))
}
