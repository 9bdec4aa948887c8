//! The state of operators: a map from keys to *entries*, which is stored in a table of the view's key-value store and
//! cached in memory.
//!
//! State can be larger than memory, and writing each change to disk at once would be slow. So a `Cache` loads an entry
//! when it is first used, and marks it as *dirty* when it changes. A checkpoint writes all dirty entries in one batch
//! (`commit_into`). Only clean entries can be evicted, and only between *steps*, the updates of the view.
//!
//! The files in `state/` have the kinds of entries, such as the rows of one join key (`Group`). Through
//! `OperatorState`, the dataflow commits, measures and evicts all of them alike.
//!
//! Invariant: no count of rows is negative at the end of a step. Within a step, a retraction can precede its insertion.

mod deletions;
mod derivations;
mod due_keys;
mod group;
pub(crate) mod key_layout;
mod keyed;
mod sorted;
mod timers;

use datafusion::arrow::error::ArrowError;
use daybook_kv::{KvTable, TablesBatch, TablesError};
use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;
use indexmap::map::raw_entry_v1::{RawEntryApiV1 as _, RawEntryMut};
use smallvec::SmallVec;

pub(crate) use deletions::Deletions;
pub(crate) use derivations::{Copies, Derivations};
pub(crate) use due_keys::DueKeys;
pub(crate) use group::Group;
pub(crate) use keyed::LastRow;
pub use keyed::RowVersion;
pub(crate) use sorted::{Sorted, SortedRow, split_time, time_prefix};
pub(crate) use timers::Timers;

use crate::{Arena, DataflowError};

/// The approximate memory overhead per key, excluding the key and entry bytes.
const SLOT_BYTES: usize = 64;

/// The key of a map. One integer or uuid fits into it, which saves an allocation, and a cache miss in each lookup.
pub type InlineKey = SmallVec<[u8; 23]>;

/// The value stored under a key. A key that was never changed has the default value.
pub(crate) trait Entry: Default {
    /// Whether another thread can look up an entry after its save, and before that batch is committed. An empty entry
    /// must then stay in memory, or the lookup would find its old value in the table.
    const IS_READ_DURING_COMMIT: bool = false;

    fn load(table: &KvTable, key: &[u8]) -> Result<Self, StateError>;
    /// Writes the changes since the last save to `batch`.
    fn save(&mut self, table: &KvTable, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError>;
    /// Whether the entry equals the default and need not be stored.
    fn is_empty(&self) -> bool;
    fn rows(&self) -> usize;
    fn bytes(&self) -> usize;
    /// The bytes that a save writes even if they are unchanged.
    fn rewritten_bytes(&self) -> usize {
        0
    }
    /// Whether the entry counts fewer than zero copies of a row.
    fn has_negative_count(&self) -> bool {
        false
    }
    /// Drops data that only a save needs. For entries that are never saved.
    fn tidy(&mut self) {}
    /// Makes the entry empty, so that a save deletes it.
    fn delete(&mut self) {
        *self = Self::default();
    }
}

#[derive(Debug)]
pub(crate) enum StateError {
    Tables(TablesError),
    Malformed,
    /// The step has loaded more state than fits in memory.
    OutOfMemory,
}

/// Call it before more state is loaded. Nothing is evicted during a step.
fn check_memory() -> Result<(), StateError> {
    if daybook_account::reserve_for_step(0) { Ok(()) } else { Err(StateError::OutOfMemory) }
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
            StateError::OutOfMemory => Self::Compute(crate::step_memory::exhausted()),
        }
    }
}

impl From<StateError> for ArrowError {
    fn from(error: StateError) -> Self {
        Self::ExternalError(Box::new(DataflowError::from(error)))
    }
}

/// The dataflow's interface to operator state.
pub(crate) trait OperatorState {
    fn size(&self) -> Size;
    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError>;
    /// Evicts clean entries until about half of the memory is free, first those that were not used since the last
    /// eviction.
    fn shrink(&mut self);

    /// Whether a count that became negative since the previous call is still negative.
    fn has_negative_count(&mut self) -> Result<bool, StateError> {
        Ok(false)
    }

    /// Whether more entries were due in the last step than it could process.
    fn has_backlog(&self) -> bool {
        false
    }

    /// The keys that got a value since the previous call. The dataflow needs them to delete their state when their time
    /// window has closed. State that is not stored under the operator's key has none.
    fn take_new_keys(&mut self) -> Arena {
        Arena::default()
    }

    fn remove_key(&mut self, _key: &[u8]) -> Result<(), StateError> {
        Ok(())
    }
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
///
/// Without a `table`, the state exists only in memory, and is neither saved nor evicted. An `Arena` is a list of byte
/// strings in one buffer.
pub(crate) struct Cache<E> {
    slots: IndexMap<InlineKey, Slot<E>, DefaultHashBuilder>,
    table: Option<KvTable>,
    /// Whether every entry of the table is also in memory.
    complete: bool,
    /// The indexes of the dirty slots, so that a commit needs no lookups.
    dirty: Vec<usize>,
    /// `None` until [`OperatorState::take_new_keys`] is called.
    new_keys: Option<Arena>,
    /// The keys whose entries got a negative count in this step.
    negative_keys: Vec<Box<[u8]>>,
    size: Size,
}

struct Slot<E> {
    entry: E,
    dirty: bool,
    used: bool,
    /// Whether the table has the key. If not, deleting it needs no write.
    in_table: bool,
}

impl<E: Entry> Cache<E> {
    /// `fresh`: the table is known to be empty.
    pub fn new(table: Option<KvTable>, fresh: bool) -> Self {
        let complete = fresh || table.is_none();
        Self {
            slots: IndexMap::default(),
            table,
            complete,
            dirty: Vec::new(),
            new_keys: None,
            negative_keys: Vec::new(),
            size: Size::default(),
        }
    }

    /// Returns the entry for a key, or `None` if it is neither in memory nor in the table.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<&E>, StateError> {
        if self.complete {
            return Ok(self.slots.get_mut(key).map(|slot| {
                slot.used = true;
                &slot.entry
            }));
        }
        Ok(Some(&self.slot(key)?.1.entry))
    }

    /// Like [`Self::get`], but does not add the entry to the cache.
    pub fn peek<R>(&self, key: &[u8], look: impl FnOnce(&E) -> R) -> Result<R, StateError> {
        Ok(match (self.slots.get(key), &self.table) {
            (Some(slot), _) => look(&slot.entry),
            (None, Some(table)) if !self.complete => look(&E::load(table, key)?),
            (None, _) => look(&E::default()),
        })
    }

    /// The keys as of this moment, and some that have no entry. Each entry must be stored as one value.
    pub fn keys(&self) -> impl Iterator<Item = Result<Box<[u8]>, StateError>> + Send + use<E> {
        let stored = self.table.as_ref().map(|table| table.scan(&[])).into_iter().flatten().map(|pair| {
            let (storage_key, value) = pair?;
            key_layout::key(&storage_key, &value).map(Box::from).ok_or(StateError::Malformed)
        });
        let new = self.slots.iter().filter(|(_, slot)| !slot.in_table).map(|(key, _)| Ok(Box::from(&key[..])));
        stored.chain(new.collect::<Vec<_>>())
    }

    /// Changes the entry of a key.
    ///
    /// It also keeps `size` current. `dirty_bytes` estimates what the next checkpoint will write. An entry that becomes
    /// empty stays until then, because its key must be deleted from the table.
    pub fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut E) -> R) -> Result<R, StateError> {
        let stored = self.table.is_some();
        let (index, slot) = self.slot(key)?;
        let rows = slot.entry.rows();
        let bytes = slot.entry.bytes();
        let was_dirty = slot.dirty;
        let first_change_bytes = if was_dirty { 0 } else { key.len() + SLOT_BYTES + slot.entry.rewritten_bytes() };
        let was_empty = slot.entry.is_empty();
        let was_negative = slot.entry.has_negative_count();
        let result = change(&mut slot.entry);
        let is_negative = slot.entry.has_negative_count();
        if !stored {
            slot.entry.tidy();
        }
        let rows_now = slot.entry.rows();
        let bytes_now = slot.entry.bytes();
        let empty = slot.entry.is_empty();
        slot.dirty = stored;
        if let Some(new_keys) = self.new_keys.as_mut().filter(|_| was_empty && !empty) {
            new_keys.push(key);
        }
        if is_negative && !was_negative {
            self.negative_keys.push(key.into());
        }

        self.size.rows = self.size.rows + rows_now - rows;
        self.size.bytes = self.size.bytes + bytes_now - bytes;
        if stored {
            self.size.dirty_bytes += bytes_now.abs_diff(bytes) + first_change_bytes;
            if !was_dirty {
                self.dirty.push(index);
            }
        } else if empty {
            self.forget(index);
        }
        Ok(result)
    }

    /// Like [`Self::update`], for an entry that has just changed. The bytes that it loses are never written, so they
    /// no longer count as dirty.
    pub fn rewrite(&mut self, key: &[u8], change: impl FnOnce(&mut E)) -> Result<(), StateError> {
        let before = self.size;
        self.update(key, change)?;
        if let Some(freed) = before.bytes.checked_sub(self.size.bytes) {
            self.size.dirty_bytes = before.dirty_bytes.saturating_sub(freed);
        }
        Ok(())
    }

    /// Loads all entries into memory and returns them.
    pub fn all(&mut self) -> Result<impl Iterator<Item = (&[u8], &E)>, StateError> {
        if !self.complete {
            let table = self.table.clone().expect("incomplete state has a table");
            let mut last: Option<Vec<u8>> = None;
            for pair in table.scan(&[]) {
                let (storage_key, value) = pair?;
                let key = key_layout::key(&storage_key, &value).ok_or(StateError::Malformed)?;
                if last.as_deref() != Some(key) {
                    self.slot(key)?;
                    last = Some(key.to_vec());
                }
            }
            self.complete = true;
        }
        Ok(self.slots.iter().map(|(key, slot)| (&key[..], &slot.entry)))
    }

    fn slot(&mut self, key: &[u8]) -> Result<(usize, &mut Slot<E>), StateError> {
        self.slot_with(key, |table| E::load(table, key))
    }

    /// Calls `load` if the entry is not in memory, and the table can have it.
    fn slot_with(
        &mut self,
        key: &[u8],
        load: impl FnOnce(&KvTable) -> Result<E, StateError>,
    ) -> Result<(usize, &mut Slot<E>), StateError> {
        let found = self.slots.raw_entry_mut_v1().from_key(key);
        let index = found.index();
        match found {
            RawEntryMut::Occupied(slot) => {
                let slot = slot.into_mut();
                slot.used = true;
                Ok((index, slot))
            }
            RawEntryMut::Vacant(vacant) => {
                let entry = match &self.table {
                    Some(table) if !self.complete => check_memory().and_then(|()| load(table))?,
                    _ => E::default(),
                };
                self.size.rows += entry.rows();
                self.size.bytes += key.len() + SLOT_BYTES + entry.bytes();
                let slot = Slot { in_table: !entry.is_empty(), entry, dirty: false, used: true };
                Ok((index, vacant.insert(InlineKey::from_slice(key), slot).1))
            }
        }
    }

    /// The last slot moves to `index`, so it must not be dirty.
    fn forget(&mut self, index: usize) {
        if let Some((key, slot)) = self.slots.swap_remove_index(index) {
            self.size.rows -= slot.entry.rows();
            self.size.bytes -= key.len() + SLOT_BYTES + slot.entry.bytes();
        }
    }
}

impl<E: Entry> OperatorState for Cache<E> {
    fn size(&self) -> Size {
        self.size
    }

    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError> {
        let Some(table) = self.table.clone() else { return Ok(()) };
        self.dirty.sort_unstable();
        // In descending order, because `forget` moves the last slot, which must already be clean.
        for index in std::mem::take(&mut self.dirty).into_iter().rev() {
            let (key, slot) = self.slots.get_index_mut(index).expect("a dirty slot isn't dropped");
            let bytes = slot.entry.bytes();
            if slot.in_table || !slot.entry.is_empty() {
                slot.entry.save(&table, key, batch)?;
            }
            slot.dirty = false;
            slot.in_table = !slot.entry.is_empty();
            self.size.bytes = self.size.bytes + slot.entry.bytes() - bytes;
            if slot.entry.is_empty() && (self.complete || !E::IS_READ_DURING_COMMIT) {
                self.forget(index);
            }
        }
        self.size.dirty_bytes = 0;
        Ok(())
    }

    fn has_negative_count(&mut self) -> Result<bool, StateError> {
        for key in std::mem::take(&mut self.negative_keys) {
            if self.get(&key)?.is_some_and(E::has_negative_count) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn take_new_keys(&mut self) -> Arena {
        self.new_keys.replace(Arena::default()).unwrap_or_default()
    }

    fn remove_key(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.update(key, E::delete)
    }

    fn shrink(&mut self) {
        if self.table.is_none() {
            return;
        }
        let target = self.size.bytes / 2;
        let size = &mut self.size;
        let complete = &mut self.complete;
        // The first pass evicts entries unused since the last eviction. The second evicts more if needed.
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
        self.dirty = (0..self.slots.len()).filter(|index| self.slots[*index].dirty).collect();
    }
}
