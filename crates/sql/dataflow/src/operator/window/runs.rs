//! Reads the stored rows that a window function (`OVER (…)`) needs after some rows of a partition have changed.
//!
//! A *run* is a sequence of consecutive rows around one change, or around several that are close together. In its
//! middle are the *affected* rows, whose results can change. Before and after them are the rows that their frames read.
//! The stored results of the row before the affected ones are the *seed*, from which calls such as `rank` continue.
//! `operator/window.rs` then computes all runs of a step together.
//!
//! No row is affected in more than one run.
//!
//! A *step* is one update of a materialized view. `Sorted` stores the rows of each partition in their order. Equal rows
//! are *copies* of one stored row, whose `weight` is their number. A `Walk` from `reach.rs` says for each further row
//! whether it is affected, is only read by an affected row, or is not needed.

use std::ops::Range;

use super::reach::Role;
use super::{ChangedPartition, Reach, copies};
use crate::Arena;
use crate::ordered_row::sort_key;
use crate::state::{Sorted, SortedRow, StateError};

/// The rows of all runs are numbered consecutively, with a number for each copy of a stored row.
#[derive(Default)]
pub(super) struct Runs {
    pub runs: Vec<Run>,
    /// The stored results from which runs continue.
    pub seeds: Arena,
    /// For each number, the index in `rows` and `values`.
    indexes: Vec<usize>,
    rows: Arena,
    /// For each of `rows`, the stored results of all its copies. `copies` splits them.
    values: Arena,
}

pub(super) struct Run {
    pub rows: Range<usize>,
    /// The rows whose results are computed. Never empty.
    pub affected: Range<usize>,
    /// The index in `seeds` of the results of the row before the affected ones, if it has any.
    pub seed: Option<usize>,
    /// Whether no row follows the affected ones.
    pub ends_partition: bool,
    /// The number of affected rows in earlier runs.
    first_result: usize,
}

impl Run {
    /// The index of an affected row among those of all runs.
    pub fn result_of(&self, at: usize) -> usize {
        self.first_result + at - self.affected.start
    }
}

impl Runs {
    /// Adds the runs of a partition, and returns their indexes. `reach` says how many rows before and after a row its
    /// frames can read. `lookahead` more rows after a change count as affected.
    pub fn read(
        &mut self,
        state: &mut Sorted,
        partition: &ChangedPartition<'_>,
        reach: Reach,
        lookahead: usize,
    ) -> Result<Range<usize>, StateError> {
        let first_run = self.runs.len();
        let mut changes = &partition.rows[..];
        while let Some(change) = changes.first() {
            let start = self.len();
            let last_affected = self.runs[first_run..].last().map(|run| run.affected.end - 1);
            let first = self.read_backward(state, partition.key, change, reach, last_affected)?;
            let (end, ends_partition) = self.read_forward(state, partition.key, &mut changes, reach, lookahead)?;
            if first == end {
                self.indexes.truncate(start);
                continue;
            }

            let before = self.indexes[start..first].last().and_then(|index| copies(self.values.get(*index)).last());
            let seed = before.map(|results| {
                self.seeds.push(results);
                self.seeds.len() - 1
            });
            let first_result = self.runs.last().map_or(0, |run| run.result_of(run.affected.end));
            self.runs.push(Run { rows: start..self.len(), affected: first..end, seed, ends_partition, first_result });
        }
        Ok(first_run..self.runs.len())
    }

    pub fn len(&self) -> usize {
        self.indexes.len()
    }

    pub fn row(&self, at: usize) -> &[u8] {
        self.rows.get(self.indexes[at])
    }

    pub fn value(&self, at: usize) -> &[u8] {
        self.values.get(self.indexes[at])
    }

    /// The results that the last copy of a row had before the step.
    pub fn stored_results(&self, at: usize) -> Option<&[u8]> {
        copies(self.value(at)).last()
    }

    pub fn are_peers(&self, one: usize, other: usize) -> bool {
        sort_key(self.row(one)) == sort_key(self.row(other))
    }

    /// The copies of each affected row.
    pub fn equal_rows(&self, run: &Run) -> impl Iterator<Item = Range<usize>> {
        self.indexes[run.affected.clone()].chunk_by(PartialEq::eq).scan(run.affected.start, |next, equal| {
            *next += equal.len();
            Some(*next - equal.len()..*next)
        })
    }

    /// Adds the rows before `change`. Returns where the affected rows begin, which is after the row `last_affected`.
    fn read_backward(
        &mut self,
        state: &mut Sorted,
        key: &[u8],
        change: &[u8],
        reach: Reach,
        last_affected: Option<usize>,
    ) -> Result<usize, StateError> {
        let start = self.len();
        let mut walk = reach.backward(sort_key(change));
        let mut affected = 0;
        state.descend(key, Some(change), |stored| {
            let Some(role) = walk.next(sort_key(stored.row)) else { return false };
            self.push(stored);
            if role == Role::Affected && last_affected.is_none_or(|last| self.row(last) < stored.row) {
                affected = self.len() - start;
            }
            true
        })?;

        self.indexes[start..].reverse();
        Ok(self.len() - affected)
    }

    /// Adds the rows from the first of `changes` on, and removes the changes that it passes. Returns where the affected rows
    /// end, and whether the partition ends there.
    fn read_forward(
        &mut self,
        state: &mut Sorted,
        key: &[u8],
        changes: &mut &[&[u8]],
        reach: Reach,
        lookahead: usize,
    ) -> Result<(usize, bool), StateError> {
        let mut change = *changes.split_off_first().expect("a run begins at a change");
        let mut walk = reach.forward(sort_key(change), lookahead);
        let mut end = self.len();
        let mut ends_partition = true;

        state.ascend(key, change, |stored| {
            while let Some((next, rest)) = changes.split_first().filter(|(next, _)| **next <= stored.row) {
                change = *next;
                *changes = rest;
                walk.restart(sort_key(change));
                end = self.len();
            }

            let role = if stored.row == change { Some(Role::Affected) } else { walk.next(sort_key(stored.row)) };
            if role.is_some() {
                self.push(stored);
            }
            ends_partition = role == Some(Role::Affected);
            end = if ends_partition { self.len() } else { end };
            role.is_some()
        })?;
        Ok((end, ends_partition))
    }

    fn push(&mut self, stored: SortedRow<'_>) {
        self.indexes.extend(std::iter::repeat_n(self.rows.len(), usize::try_from(stored.weight).unwrap_or_default()));
        self.rows.push(stored.row);
        self.values.push(stored.value);
    }
}
