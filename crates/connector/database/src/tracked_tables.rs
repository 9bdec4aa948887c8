//! The progress of each table of a source, in a map that notes which entries can have changed.
//!
//! A source writes to the log in *steps*. With each step it stores its *progress*, the state from which it continues
//! after a restart. That state includes the phase of each table, such as copying or stopped, and the *lineage*, which
//! follows renamed tables and masked columns.
//!
//! A source takes up to 200 steps a second, and most change no table's progress. So the work for a step must not depend
//! on the number of tables. The stored progress is therefore a sequence of JSON objects: the first has all tables, and
//! each later one has only those that have changed. The lineage can also grow with the number of tables, so only the first
//! object has it.
//!
//! Invariant: every mutable access marks its table, or all tables.
//!
//! Invariant: a table gets another phase only from [`TrackedTables::apply`] or [`TrackedTables::insert`].
//!
//! A `Phase` (`table_phase.rs`) changes by a `TableEvent`. It has a `copy` while the table's rows are read, and a
//! `reason` while the table is *compared*: copied a second time to correct its topic. A table is *complete* if it is
//! running and has no rows left to read.

use std::collections::btree_map::{self, Entry};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use bytes::Bytes;
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::Lineage;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{CopyPosition, Phase, TableEvent, json_problem};

/// A progress of at most this size is stored whole with each step.
const SMALL_BYTES: usize = 2048;
/// A source *announces* in the log which tables have all their rows. With at most this many tables, each is announced
/// at once. With more, a first copy announces them this many times.
const FEW_TABLES: usize = 16;
const REPORT_PAUSE_PER_TABLE: Duration = Duration::from_millis(1);

/// The progress of one table.
pub trait TableState {
    type Position: CopyPosition;

    fn phase(&self) -> &Phase<Self::Position>;

    fn phase_mut(&mut self) -> &mut Phase<Self::Position>;
}

/// A map with the progress of each table. It tracks which entries can have changed, so that a step need not examine
/// all. Prefer [`Self::get_mut`] and [`Self::entry`], because the other mutable methods mark all tables.
#[derive(Debug)]
pub struct TrackedTables<K, V> {
    all: BTreeMap<K, V>,
    /// The tables that can have changed since [`Self::check`]. `None` means all.
    unchecked: Option<BTreeSet<K>>,
    /// Includes the tables that are being copied, unless all are unchecked.
    busy: BTreeSet<K>,
    /// Includes the tables that are being *compared*: copied a second time, to correct their topics.
    compared: BTreeSet<K>,
    /// The tables that were stopped or had rows to read, as of the last check.
    incomplete: BTreeSet<K>,
    /// The tables that have become complete without an announcement.
    completed: usize,
    stored: Mutex<Stored<K>>,
}

#[derive(Debug)]
struct Stored<K> {
    /// The tables that can have changed since the last step. `None` means all.
    unwritten: Option<BTreeSet<K>>,
    /// How many bytes can still be appended before the stored progress has twice its first size. It is then written
    /// whole again.
    spare_bytes: usize,
    /// The tables to serialize, if not all.
    only: Option<BTreeSet<K>>,
    lineage: Lineage,
}

impl<K: Ord + Clone, V> TrackedTables<K, V> {
    pub fn get_mut(&mut self, table: &K) -> Option<&mut V> {
        if self.all.contains_key(table) {
            self.mark(table);
        }
        self.all.get_mut(table)
    }

    /// Returns the entry of a table, and marks it as changed. The caller must not remove the entry.
    pub fn entry(&mut self, table: K) -> Entry<'_, K, V> {
        self.mark(&table);
        self.all.entry(table)
    }

    /// Removes the tables for which `keeps` is false. It marks no table if all are kept.
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &V) -> bool) {
        let count = self.all.len();
        self.all.retain(|table, state| keeps(table, state));
        if self.all.len() < count {
            self.mark_all();
        }
    }

    /// The tables that can have a copy, in their order.
    pub fn busy(&self) -> impl Iterator<Item = (&K, &V)> {
        let all = self.unchecked.is_none().then(|| self.all.iter());
        let listed =
            self.unchecked.is_some().then(|| self.busy.iter().filter_map(|table| self.all.get_key_value(table)));
        all.into_iter().flatten().chain(listed.into_iter().flatten())
    }

    /// How long a copy may go without a new status, which lists all tables.
    pub fn report_pause(&self) -> Duration {
        if self.all.len() <= FEW_TABLES { Duration::ZERO } else { REPORT_PAUSE_PER_TABLE * self.all.len() as u32 }
    }

    /// The progress for a step that is certain to be proposed. `progress` must contain `self`. The result can be
    /// an addition to the progress of the previous step.
    pub fn write_for_step(&self, progress: &impl Serialize, lineage: &Lineage) -> Bytes {
        let mut stored = self.stored.lock();
        let unwritten = stored.unwritten.replace(BTreeSet::new());
        // Serializing `progress` calls `written`, which reads `only`. So the lock is released in between, and `only` is
        // reset afterwards.
        stored.only = unwritten.filter(|_| stored.spare_bytes > 0 && stored.lineage == *lineage);
        let appends = stored.only.is_some();
        if stored.lineage != *lineage {
            stored.lineage = lineage.clone();
        }
        drop(stored);

        let out = match appends {
            true => [vec![b'\n'], serde_json::to_vec(progress).expect("plain values become JSON")].concat(),
            false => lineage.write_with(progress),
        };

        let mut stored = self.stored.lock();
        stored.only = None;
        stored.spare_bytes = match appends {
            true => stored.spare_bytes.saturating_sub(out.len()),
            false if out.len() > SMALL_BYTES => out.len(),
            false => 0,
        };
        out.into()
    }

    /// The entries to serialize.
    pub fn written(&self) -> Vec<(&K, &V)> {
        match &self.stored.lock().only {
            Some(only) => only.iter().filter_map(|table| self.all.get_key_value(table)).collect(),
            None => self.all.iter().collect(),
        }
    }

    fn mark(&mut self, table: &K) {
        let sets = [self.unchecked.as_mut(), Some(&mut self.busy), self.stored.get_mut().unwritten.as_mut()];
        for set in sets.into_iter().flatten().filter(|set| !set.contains(table)) {
            set.insert(table.clone());
        }
    }
}

impl<K: Ord + Clone, V: TableState> TrackedTables<K, V> {
    /// Adds or replaces a table, in any phase.
    pub fn insert(&mut self, table: K, state: V) {
        self.compared.extend(state.phase().reason().map(|_| table.clone()));
        self.deref_mut().insert(table, state);
    }

    /// Moves a table to its next phase, if it is captured.
    pub fn apply(&mut self, table: &K, event: TableEvent) {
        let Some(phase) = self.get_mut(table).map(V::phase_mut) else { return };
        *phase = std::mem::take(phase).after(event);
        if phase.reason().is_some() {
            self.compared.insert(table.clone());
        } else {
            self.compared.remove(table);
        }
    }

    pub fn phase(&self, table: &K) -> Option<&Phase<V::Position>> {
        self.all.get(table).map(V::phase)
    }

    /// The first or second copy of a table.
    pub fn copy(&self, table: &K) -> Option<&V::Position> {
        self.phase(table)?.copy()
    }

    /// Changes the position of a table's copy, if it has one. That can end a first copy.
    pub fn move_copy(&mut self, table: &K, change: impl FnOnce(&mut V::Position)) {
        if let Some(copy) = self.get_mut(table).and_then(|state| state.phase_mut().copy_mut()) {
            change(copy);
            self.apply(table, TableEvent::CopyAdvanced);
        }
    }

    /// Whether the table is captured, and not stopped.
    pub fn is_running(&self, table: &K) -> bool {
        self.phase(table).is_some_and(|phase| !phase.is_stopped())
    }

    /// The tables that are being compared, in their order.
    pub fn compared(&self) -> impl Iterator<Item = (&K, &Phase<V::Position>)> {
        let listed = self.compared.iter().filter_map(|table| Some((table, self.phase(table)?)));
        listed.filter(|(_, phase)| phase.reason().is_some())
    }

    /// Call it before a step. Returns whether that step must announce which tables are complete, if that has changed.
    ///
    /// An announcement lists all tables. So while more copies follow, a table can count as incomplete for longer than it
    /// is. It never counts as complete for longer.
    pub fn check(&mut self) -> bool {
        let Some(unchecked) = self.unchecked.replace(BTreeSet::new()) else {
            let matching = |holds: fn(&V) -> bool| {
                BTreeSet::from_iter(self.all.iter().filter(|(_, state)| holds(state)).map(|(table, _)| table.clone()))
            };
            let compared = matching(|state| state.phase().reason().is_some());
            assert!(compared.is_subset(&self.compared), "a comparison has begun without an event");
            self.compared = compared;
            self.busy = matching(|state| state.phase().copy().is_some());
            self.incomplete = matching(|state| !state.phase().is_complete());
            self.completed = 0;
            return true;
        };

        let mut is_due = self.all.len() <= FEW_TABLES;
        for table in unchecked {
            let phase = self.all.get(&table).map(V::phase);
            if phase.and_then(Phase::copy).is_none() {
                self.busy.remove(&table);
            }
            match phase.is_some_and(Phase::is_complete) {
                true => self.completed += usize::from(self.incomplete.remove(&table)),
                false => is_due |= self.incomplete.insert(table),
            }
        }

        let is_last = || self.busy().all(|(_, state)| state.phase().is_complete());
        is_due |= self.completed > 0 && (self.completed >= self.all.len() / FEW_TABLES || is_last());
        if is_due {
            self.completed = 0;
        }
        is_due
    }
}

/// Reads what the steps of a source have stored, as a restarted capture needs it. It is empty before the first step.
/// `tables` selects the tables of a progress.
pub fn read_progress<P: DeserializeOwned + Default, K: Ord + Clone, V: TableState>(
    stored: &[u8],
    tables: fn(&mut P) -> &mut TrackedTables<K, V>,
) -> Result<P, CaptureError> {
    let mut last = P::default();
    let mut all = BTreeMap::new();
    for progress in serde_json::Deserializer::from_slice(stored).into_iter() {
        last = progress.map_err(|error| {
            CaptureError::lost(
                format!("cannot read the stored progress of the source: {}", json_problem(&error)),
                "If a newer version of Daybook wrote it, upgrade; otherwise run DROP SOURCE and create the source again.",
            )
        })?;
        all.extend(std::mem::take(&mut tables(&mut last).all));
    }

    let restarted = tables(&mut last);
    for (table, state) in all {
        restarted.insert(table.clone(), state);
        restarted.apply(&table, TableEvent::Restarted);
    }
    Ok(last)
}

impl<K, V> TrackedTables<K, V> {
    fn mark_all(&mut self) {
        self.unchecked = None;
        self.stored.get_mut().unwritten = None;
    }
}

impl<K, V> From<BTreeMap<K, V>> for TrackedTables<K, V> {
    fn from(all: BTreeMap<K, V>) -> Self {
        let stored = Mutex::new(Stored { unwritten: None, spare_bytes: 0, only: None, lineage: Lineage::default() });
        Self {
            all,
            unchecked: None,
            busy: BTreeSet::new(),
            compared: BTreeSet::new(),
            incomplete: BTreeSet::new(),
            completed: 0,
            stored,
        }
    }
}

impl<K, V> Deref for TrackedTables<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &BTreeMap<K, V> {
        &self.all
    }
}

impl<K, V> DerefMut for TrackedTables<K, V> {
    fn deref_mut(&mut self) -> &mut BTreeMap<K, V> {
        self.mark_all();
        &mut self.all
    }
}

impl<'a, K, V> IntoIterator for &'a TrackedTables<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = btree_map::Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.all.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut TrackedTables<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = btree_map::IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.deref_mut().iter_mut()
    }
}

impl<K, V> Default for TrackedTables<K, V> {
    fn default() -> Self {
        BTreeMap::new().into()
    }
}

impl<K: Clone, V: Clone> Clone for TrackedTables<K, V> {
    fn clone(&self) -> Self {
        Self { compared: self.compared.clone(), ..Self::from(self.all.clone()) }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for TrackedTables<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all
    }
}

impl<K: Eq, V: Eq> Eq for TrackedTables<K, V> {}

impl<K: Ord + Clone + Serialize, V: Serialize> Serialize for TrackedTables<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.written())
    }
}

impl<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de> for TrackedTables<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests;
