//! Keeps the *hot* columns of chunks in memory, in a form that needs no decoding (`hot/column.rs`).
//!
//! A column of a chunk becomes hot when queries have decoded half as many of its pages as it has. So one full scan is
//! enough, while a lookup of a few rows loads nothing. A column that no query has used for ten minutes is dropped.
//!
//! If the memory is full, a column can replace only those that were not used since its own previous use. With plain LRU,
//! a scan of more than fits would evict each column before its next use.
//!
//! Invariant: a column exists only while the file of its chunk does. So an erasure, which deletes files, also ends these.

mod codes;
mod column;
mod positions;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_query::Variant;
use hashbrown::HashMap;
use parking_lot::Mutex;

pub(crate) use self::codes::{Codes, RowMask};
pub(crate) use self::column::{DICTIONARY_VALUES_MAX, HotColumn};
pub(crate) use self::positions::{BatchRows, Positions};

const IDLE_MAX: Duration = Duration::from_secs(600);
/// Reads within this time count as one use, because one query can read a column several times.
const SAME_USE: Duration = Duration::from_secs(1);
/// The share of its pages after which a column is worth loading.
const READ_SHARE_MIN: f32 = 0.5;
/// Limits the columns whose reads are counted, of which each needs about 150 bytes.
const ENTRIES_MAX: usize = 200_000;

pub(crate) struct HotColumns {
    bytes_max: usize,
    state: Mutex<State>,
}

/// A column by its position in the file, or a value that follows from it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct HotKey {
    pub in_file: usize,
    pub variant: Variant,
}

/// A read of a column by a query.
pub(crate) struct ColumnUse {
    /// The share of the pages that it would decode.
    pub read_share: f32,
    /// The estimated size in memory.
    pub bytes: usize,
}

pub(crate) enum Lookup {
    Hot(Arc<HotColumn>),
    Cold,
    /// The caller should load the column, and pass it to [`HotColumns::keep`].
    Wanted,
}

#[derive(Default)]
struct State {
    by_file: HashMap<u64, HashMap<HotKey, Entry>>,
    bytes: usize,
    entries: usize,
    /// No hot column was last used before this.
    oldest_use: Option<Instant>,
}

struct Entry {
    column: Option<Arc<HotColumn>>,
    /// The size of the column when it was last loaded.
    bytes: Option<usize>,
    read_share: f32,
    used_at: Instant,
    previous_use: Option<Instant>,
}

impl HotColumns {
    pub fn new(bytes_max: usize) -> Self {
        let state = State::default();
        state.report();
        Self { bytes_max, state: Mutex::new(state) }
    }

    pub fn add_file(&self, file: u64) {
        self.state.lock().by_file.insert(file, HashMap::new());
    }

    pub fn remove_file(&self, file: u64) {
        let mut state = self.state.lock();
        let entries = state.by_file.remove(&file).unwrap_or_default();
        state.entries -= entries.len();
        state.bytes -= entries.values().map(Entry::held_bytes).sum::<usize>();
        state.report();
    }

    /// For a reader whose work does not count as a use.
    pub fn get(&self, file: u64, key: &HotKey) -> Option<Arc<HotColumn>> {
        self.state.lock().by_file.get(&file)?.get(key)?.column.clone()
    }

    pub fn find(&self, file: u64, key: &HotKey, read: ColumnUse, now: Instant) -> Lookup {
        let mut state = self.state.lock();
        let Some(entry) = state.entry(file, key, now) else { return Lookup::Cold };
        if let Some(column) = &entry.column {
            entry.used_at = now;
            return Lookup::Hot(Arc::clone(column));
        }

        if now.saturating_duration_since(entry.used_at) >= SAME_USE {
            entry.previous_use = Some(std::mem::replace(&mut entry.used_at, now));
        }
        entry.read_share += read.read_share;
        let is_due = entry.read_share >= READ_SHARE_MIN && daybook_account::has_spare_memory();
        let bytes = entry.bytes.unwrap_or(read.bytes);
        let previous_use = entry.previous_use;
        if is_due && state.make_room(bytes, self.bytes_max, previous_use) { Lookup::Wanted } else { Lookup::Cold }
    }

    /// Does nothing if the file was removed meanwhile, or if the column does not fit.
    pub fn keep(&self, file: u64, key: &HotKey, column: &Arc<HotColumn>, now: Instant) {
        let bytes = column.bytes();
        let mut state = self.state.lock();
        let Some(entry) = state.entry(file, key, now).filter(|entry| entry.column.is_none()) else { return };
        entry.bytes = Some(bytes);

        let previous_use = entry.previous_use;
        if state.make_room(bytes, self.bytes_max, previous_use)
            && let Some(entry) = state.entry(file, key, now)
        {
            entry.column = Some(Arc::clone(column));
            entry.used_at = now;
            state.bytes += bytes;
            state.report();
        }
    }

    /// Drops the columns that are no longer used, and all of them if the process lacks memory.
    pub fn drop_idle(&self, now: Instant) {
        let idle_max = if daybook_account::has_spare_memory() { IDLE_MAX } else { Duration::ZERO };
        let mut state = self.state.lock();
        if state.entries > 0 {
            state.retain(|entry| now.saturating_duration_since(entry.used_at) < idle_max);
        }
    }
}

impl State {
    fn entry(&mut self, file: u64, key: &HotKey, now: Instant) -> Option<&mut Entry> {
        let entries = self.by_file.get_mut(&file)?;
        if !entries.contains_key(key) && self.entries < ENTRIES_MAX {
            let entry = Entry { column: None, bytes: None, read_share: 0.0, used_at: now, previous_use: None };
            daybook_account::for_process(|| entries.insert(key.clone(), entry));
            self.entries += 1;
        }
        entries.get_mut(key)
    }

    /// Evicts columns that were last used before `unused_since`, if `bytes` more then fit. Returns whether they do.
    fn make_room(&mut self, bytes: usize, bytes_max: usize, unused_since: Option<Instant>) -> bool {
        let lacking = self.bytes.saturating_add(bytes).saturating_sub(bytes_max);
        if lacking == 0 {
            return true;
        }
        if unused_since <= self.oldest_use || bytes > bytes_max {
            return false;
        }

        let all = self.by_file.values_mut().flat_map(HashMap::values_mut).filter(|entry| entry.column.is_some());
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|entry| entry.used_at);
        self.oldest_use = all.first().map(|entry| entry.used_at);

        let mut freed = 0;
        let mut evictable = all.iter().take_while(|entry| Some(entry.used_at) < unused_since);
        let last = evictable.position(|entry| {
            freed += entry.held_bytes();
            freed >= lacking
        });
        let Some(last) = last else { return false };
        for entry in &mut all[..=last] {
            entry.column = None;
            entry.read_share = 0.0;
        }
        self.bytes -= freed;
        self.report();
        true
    }

    fn retain(&mut self, is_kept: impl Fn(&Entry) -> bool) {
        self.by_file.values_mut().for_each(|entries| entries.retain(|_, entry| is_kept(entry)));
        let all = || self.by_file.values().flat_map(HashMap::values);
        self.entries = all().count();
        self.bytes = all().map(Entry::held_bytes).sum();
        self.report();
    }

    fn report(&self) {
        metrics::gauge!("daybook_column_cache_memory_bytes").set(self.bytes as f64);
    }
}

impl Entry {
    fn held_bytes(&self) -> usize {
        self.bytes.filter(|_| self.column.is_some()).unwrap_or(0)
    }
}
