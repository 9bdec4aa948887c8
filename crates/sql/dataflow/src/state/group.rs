//! A `Group` has the rows that an operator of a materialized view stores under one key, such as the rows of one side of
//! a join with the same join key.
//!
//! It is a sorted multiset of encoded rows. Each has its weight, which is the number of its copies. A weight can be
//! negative for a moment, if a retraction is applied before its insertion. A join can also count how many rows of the
//! other side match it.
//!
//! A group is loaded as a whole, but each row is its own entry on disk, so a checkpoint writes only the rows that have
//! changed. A removed row stays in memory with the weight zero until its deletion is written.
//!
//! A `Cache` keeps the groups of an operator in memory, and uses the trait `Entry` to load and save them. A
//! *checkpoint* is the moment at which the view saves its state. `key_layout` builds the keys and values on disk, and
//! replaces a long key or row by its hash.

use std::collections::BTreeMap;

use daybook_kv::{KvTable, TablesBatch};

use super::{Entry, StateError, check_memory, key_layout};
use crate::varint;

/// Up to this many rows, a sorted array is faster and smaller than a tree.
const FEW_MAX: usize = 24;
/// The approximate memory overhead per row.
const ROW_BYTES: usize = 48;

#[derive(Default)]
pub(crate) struct Group {
    rows: Rows,
    /// Rows whose weight isn't zero.
    live: usize,
    /// Rows whose weight is negative.
    negative: usize,
    /// The total weight of all rows.
    weight: i64,
    bytes: usize,
    /// Rows of `Many` that changed.
    dirty: Vec<Box<[u8]>>,
}

enum Rows {
    Few(Vec<(Box<[u8]>, RowCounts)>),
    Many(BTreeMap<Box<[u8]>, RowCounts>),
}

impl Default for Rows {
    fn default() -> Self {
        Self::Few(Vec::new())
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct RowCounts {
    pub weight: i64,
    /// Weight of the rows of the other side that match it, where a join counts them row by row.
    pub matches: i64,
    // Whether the row has changed since the last save.
    dirty: bool,
    // Whether the table on disk has the row, so that its removal must be written.
    in_table: bool,
}

impl Group {
    /// The sum of the weights of its rows.
    pub fn weight(&self) -> i64 {
        self.weight
    }

    /// Rows with nonzero weight, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], RowCounts)> {
        let (few, many) = match &self.rows {
            Rows::Few(rows) => (Some(rows.iter().map(|(row, tally)| (&**row, *tally))), None),
            Rows::Many(rows) => (None, Some(rows.iter().map(|(row, tally)| (&**row, *tally)))),
        };
        few.into_iter().flatten().chain(many.into_iter().flatten()).filter(|(_, tally)| tally.weight != 0)
    }

    /// The first row with positive weight.
    pub fn first(&self) -> Option<&[u8]> {
        self.iter().find(|(_, tally)| tally.weight > 0).map(|(row, _)| row)
    }

    /// The last row with positive weight.
    pub fn last(&self) -> Option<&[u8]> {
        match &self.rows {
            Rows::Few(rows) => rows.iter().rev().find(|(_, tally)| tally.weight > 0).map(|(row, _)| &**row),
            Rows::Many(rows) => rows.iter().rev().find(|(_, tally)| tally.weight > 0).map(|(row, _)| &**row),
        }
    }

    /// Adds `weight` to a row.
    pub fn add(&mut self, row: &[u8], weight: i64) {
        self.change(row, |tally| tally.weight += weight);
    }

    /// Removes all rows.
    pub fn clear(&mut self) {
        self.truncate(0);
    }

    /// Keeps the first rows, up to a total weight.
    pub fn truncate(&mut self, weight: i64) {
        if self.weight <= weight {
            return;
        }

        let mut room = weight;
        let mut excess = Vec::new();
        for (row, tally) in self.iter() {
            let kept = tally.weight.min(room);
            room -= kept;
            if kept < tally.weight {
                excess.push((row.to_vec(), tally.weight - kept));
            }
        }
        excess.into_iter().for_each(|(row, weight)| self.add(&row, -weight));
    }

    /// Changes a row's tally.
    pub fn change(&mut self, row: &[u8], change: impl FnOnce(&mut RowCounts)) {
        if let Rows::Few(rows) = &mut self.rows
            && rows.len() == FEW_MAX
        {
            let rows = std::mem::take(rows);
            self.dirty.extend(rows.iter().filter(|(_, tally)| tally.dirty).map(|(row, _)| row.clone()));
            self.rows = Rows::Many(rows.into_iter().collect());
        }
        let (before, now) = match &mut self.rows {
            Rows::Few(rows) => {
                let at = rows.binary_search_by(|(other, _)| (**other).cmp(row));
                let at = at.unwrap_or_else(|at| {
                    self.bytes += row.len() + ROW_BYTES;
                    // Most groups have one row, and a vector would begin with space for four.
                    rows.reserve_exact(usize::from(rows.is_empty()));
                    rows.insert(at, (row.into(), RowCounts::default()));
                    at
                });
                let tally = &mut rows[at].1;
                let before = tally.weight;
                change(tally);
                tally.dirty = true;

                let now = tally.weight;
                if now == 0 && !tally.in_table {
                    rows.remove(at);
                    self.bytes -= row.len() + ROW_BYTES;
                }
                (before, now)
            }
            Rows::Many(rows) => {
                let tally = match rows.get_mut(row) {
                    Some(tally) => tally,
                    None => {
                        self.bytes += row.len() + ROW_BYTES;
                        rows.entry(row.into()).or_default()
                    }
                };
                let before = tally.weight;
                change(tally);
                if !std::mem::replace(&mut tally.dirty, true) {
                    self.dirty.push(row.into());
                }
                (before, tally.weight)
            }
        };
        self.weight += now - before;
        self.negative = self.negative + usize::from(now < 0) - usize::from(before < 0);
        match (before != 0, now != 0) {
            (false, true) => self.live += 1,
            (true, false) => self.live -= 1,
            _ => {}
        }
    }

    /// Drops rows with weight zero, whose deletion no longer needs to be saved.
    fn drop_dead(&mut self) {
        match &mut self.rows {
            Rows::Few(rows) => rows.retain(|(_, tally)| tally.weight != 0),
            Rows::Many(rows) => rows.retain(|_, tally| tally.weight != 0),
        }
        self.bytes = self.iter().map(|(row, _)| row.len() + ROW_BYTES).sum();
    }
}

impl Entry for Group {
    fn load(table: &KvTable, key: &[u8]) -> Result<Self, StateError> {
        let prefix = key_layout::of_key(key);
        let mut group = Self::default();
        let mut rows: Vec<(Box<[u8]>, RowCounts)> = Vec::new();
        for pair in table.scan(&prefix) {
            check_memory()?;
            let (entry, value) = pair?;
            let (_, row, mut value) = key_layout::split(&entry, &value).ok_or(StateError::Malformed)?;
            let weight = varint::take_i64(&mut value).ok_or(StateError::Malformed)?;
            let matches = varint::take_i64(&mut value).ok_or(StateError::Malformed)?;
            let row = key_layout::row(row, value).ok_or(StateError::Malformed)?;
            group.bytes += row.len() + ROW_BYTES;
            group.weight += weight;
            group.negative += usize::from(weight < 0);
            rows.push((Box::from(row), RowCounts { weight, matches, dirty: false, in_table: true }));
        }
        group.live = rows.len();
        // Rows stored under a hash are not in sorted order.
        rows.sort_by(|a, b| a.0.cmp(&b.0));
        group.rows = if rows.len() < FEW_MAX { Rows::Few(rows) } else { Rows::Many(rows.into_iter().collect()) };
        Ok(group)
    }

    fn save(&mut self, table: &KvTable, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError> {
        let prefix = key_layout::of_key(key);
        let mut save = |row: &[u8], tally: &mut RowCounts| -> Result<(), StateError> {
            tally.dirty = false;
            // A row that was added and removed since the last save needs no write.
            if !std::mem::replace(&mut tally.in_table, true) && tally.weight == 0 {
                return Ok(());
            }

            let storage_key = key_layout::of_row(&prefix, row);
            if tally.weight == 0 {
                batch.remove(table, &storage_key)?;
                return Ok(());
            }
            let mut value = key_layout::begin_value(key);
            varint::put_signed(&mut value, tally.weight.into());
            varint::put_signed(&mut value, tally.matches.into());
            key_layout::end_value(&mut value, row);
            batch.put(table, &storage_key, value)?;
            Ok(())
        };
        let mut dead = false;
        match &mut self.rows {
            Rows::Few(rows) => {
                for (row, tally) in rows.iter_mut().filter(|(_, tally)| tally.dirty) {
                    dead |= tally.weight == 0;
                    save(row, tally)?;
                }
            }
            Rows::Many(rows) => {
                for row in std::mem::take(&mut self.dirty) {
                    let tally = rows.get_mut(&row).expect("a dirty row isn't dropped");
                    save(&row, tally)?;
                    if tally.weight == 0 {
                        rows.remove(&row);
                        self.bytes -= row.len() + ROW_BYTES;
                    }
                }
            }
        }
        if dead {
            self.drop_dead();
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.live == 0
    }

    fn has_negative_count(&self) -> bool {
        self.negative > 0
    }

    fn rows(&self) -> usize {
        self.live
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn delete(&mut self) {
        self.clear();
    }

    fn tidy(&mut self) {
        let rows = match &self.rows {
            Rows::Few(rows) => rows.len(),
            Rows::Many(rows) => rows.len(),
        };
        if rows > 2 * self.live + 8 {
            self.drop_dead();
            self.dirty.clear();
        }
    }
}
