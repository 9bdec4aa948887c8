//! State by key: a cache in memory over a table, with what changed since the last commit.

mod group;
pub(crate) mod key_layout;
mod keyed;

use datafusion::arrow::error::ArrowError;
use daybook_kv::{Table, TablesBatch, TablesError};
use hashbrown::HashMap;
use hashbrown::hash_map::EntryRef;

pub(crate) use group::Group;
pub(crate) use keyed::LastRow;

use crate::DataflowError;

/// About what a key costs in memory beside its bytes and its entry's.
const SLOT_BYTES: usize = 64;

/// What stands under a key. The default is what stands under a key that was never changed.
pub(crate) trait Entry: Default {
    fn load(table: &Table, key: &[u8]) -> Result<Self, StateError>;
    /// Puts what changed since the last time into `batch`.
    fn save(&mut self, table: &Table, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError>;
    /// Whether it is as the default, so that it needn't be kept.
    fn is_empty(&self) -> bool;
    fn rows(&self) -> usize;
    fn bytes(&self) -> usize;
    /// Drops what only a later save would need, for one that is never saved.
    fn tidy(&mut self) {}
}

#[derive(Debug)]
pub(crate) enum StateError {
    Tables(TablesError),
    Malformed,
}

impl From<TablesError> for StateError {
    fn from(error: TablesError) -> Self {
        Self::Tables(error)
    }
}

impl From<StateError> for DataflowError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Tables(error) => Self::State(error),
            StateError::Malformed => Self::Malformed,
        }
    }
}

impl From<StateError> for ArrowError {
    fn from(error: StateError) -> Self {
        Self::ExternalError(Box::new(DataflowError::from(error)))
    }
}

/// A state as the dataflow sees it.
pub(crate) trait State {
    fn size(&self) -> Size;
    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError>;
    /// Drops about half of what is in memory and unchanged, what was used least lately first.
    fn shrink(&mut self);
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub rows: usize,
    pub bytes: usize,
    pub dirty_bytes: usize,
}

impl Size {
    pub fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.bytes += other.bytes;
        self.dirty_bytes += other.dirty_bytes;
    }
}

/// Entries by key.
pub(crate) struct Cache<E> {
    slots: HashMap<Box<[u8]>, Slot<E>>,
    table: Option<Table>,
    /// Nothing stands in the table that doesn't stand in memory.
    complete: bool,
    /// Keys whose slots are dirty.
    dirty: Vec<Box<[u8]>>,
    size: Size,
}

struct Slot<E> {
    entry: E,
    dirty: bool,
    used: bool,
}

impl<E: Entry> Cache<E> {
    /// `fresh`: the table is known to be empty.
    pub fn new(table: Option<Table>, fresh: bool) -> Self {
        let complete = fresh || table.is_none();
        Self { slots: HashMap::new(), table, complete, dirty: Vec::new(), size: Size::default() }
    }

    /// Looks at the entry of a key. None: there is none in memory, and the table has none either.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<&E>, StateError> {
        if self.complete {
            return Ok(self.slots.get_mut(key).map(|slot| {
                slot.used = true;
                &slot.entry
            }));
        }
        Ok(Some(&self.slot(key)?.entry))
    }

    /// Changes the entry of a key.
    pub fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut E) -> R) -> Result<R, StateError> {
        let stored = self.table.is_some();
        let slot = self.slot(key)?;
        let (rows, bytes, was_dirty) = (slot.entry.rows(), slot.entry.bytes(), slot.dirty);
        let result = change(&mut slot.entry);
        if !stored {
            slot.entry.tidy();
        }
        let (rows_now, bytes_now, empty) = (slot.entry.rows(), slot.entry.bytes(), slot.entry.is_empty());
        slot.dirty = stored;
        self.size.rows = self.size.rows + rows_now - rows;
        self.size.bytes = self.size.bytes + bytes_now - bytes;
        if stored {
            self.size.dirty_bytes += bytes_now.abs_diff(bytes) + if was_dirty { 0 } else { key.len() + SLOT_BYTES };
            if !was_dirty {
                self.dirty.push(key.into());
            }
        } else if empty {
            self.forget(key);
        }
        Ok(result)
    }

    /// Brings everything into memory and gives it.
    pub fn all(&mut self) -> Result<impl Iterator<Item = (&[u8], &E)>, StateError> {
        if !self.complete {
            let table = self.table.clone().expect("what isn't complete has a table");
            let mut last = Vec::new();
            for pair in table.scan(&[]) {
                let (place, value) = pair?;
                let key = key_layout::key(&place, &value).ok_or(StateError::Malformed)?;
                if *key != *last {
                    self.slot(key)?;
                    last = key.to_vec();
                }
            }
            self.complete = true;
        }
        Ok(self.slots.iter().map(|(key, slot)| (&key[..], &slot.entry)))
    }

    fn slot(&mut self, key: &[u8]) -> Result<&mut Slot<E>, StateError> {
        match self.slots.entry_ref(key) {
            EntryRef::Occupied(slot) => {
                let slot = slot.into_mut();
                slot.used = true;
                Ok(slot)
            }
            EntryRef::Vacant(place) => {
                let entry = match &self.table {
                    Some(table) if !self.complete => E::load(table, key)?,
                    _ => E::default(),
                };
                self.size.rows += entry.rows();
                self.size.bytes += key.len() + SLOT_BYTES + entry.bytes();
                Ok(place.insert(Slot { entry, dirty: false, used: true }))
            }
        }
    }

    fn forget(&mut self, key: &[u8]) {
        if let Some(slot) = self.slots.remove(key) {
            self.size.rows -= slot.entry.rows();
            self.size.bytes -= key.len() + SLOT_BYTES + slot.entry.bytes();
        }
    }
}

impl<E: Entry> State for Cache<E> {
    fn size(&self) -> Size {
        self.size
    }

    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError> {
        let Some(table) = self.table.clone() else { return Ok(()) };
        for key in std::mem::take(&mut self.dirty) {
            let slot = self.slots.get_mut(&*key).expect("a dirty slot isn't dropped");
            let bytes = slot.entry.bytes();
            slot.entry.save(&table, &key, batch)?;
            slot.dirty = false;
            self.size.bytes = self.size.bytes + slot.entry.bytes() - bytes;
            if slot.entry.is_empty() {
                self.forget(&key);
            }
        }
        self.size.dirty_bytes = 0;
        Ok(())
    }

    fn shrink(&mut self) {
        if self.table.is_none() {
            return;
        }
        let target = self.size.bytes / 2;
        let size = &mut self.size;
        let complete = &mut self.complete;
        // Once around for what wasn't used since the last time; what is still too much then goes in the second round.
        for _ in 0..2 {
            self.slots.retain(|key, slot| {
                let keep = slot.dirty || size.bytes <= target || std::mem::take(&mut slot.used);
                if !keep {
                    size.rows -= slot.entry.rows();
                    size.bytes -= key.len() + SLOT_BYTES + slot.entry.bytes();
                    *complete = false;
                }
                keep
            });
        }
        self.slots.shrink_to_fit();
    }
}
