//! Maintains a user-defined aggregate, which is called a *fold*: a function that takes a state and the next row, and
//! returns the new state. Such a function cannot undo a row. So the rows of each group are kept in their order, with
//! the latest state. A row that sorts last costs one call of the function. Any other change folds the kept rows of its
//! group again.
//!
//! An *event stream* is the history of one entity, whose events have the *versions* 0, 1, 2 and so on. If a group is
//! such a stream in version order and has the versions 0 to n, no row can arrive before them. This *prefix* is replaced
//! by its state, so a stream without gaps keeps no rows. After the versions 0, 1 and 3, the group has the state after
//! 1, the row 3, and the state after 3. Gaps close when a stream is in several partitions, which a view reads one after
//! another.
//!
//! One event cannot be taken out of that state. So the first deletion or truncation of a stream retracts all its events,
//! which discards the state. A later step inserts the remaining events again.
//!
//! The function is much faster for a batch than for single rows. So a step (one update of the view) first stores the
//! rows of all its groups, and then computes their states together.

use std::ops::Range;

use datafusion::arrow::array::{Array, AsArray, StringArray};
use datafusion::arrow::datatypes::Int64Type;
use daybook_query::Fold;

use crate::DataflowError;
use crate::codec::RowCodec;
use crate::state::Sorted;

/// The state before the kept rows. Its weight is the number of versions in it.
const PREFIX: &[u8] = &[0];
/// The state after the kept rows, if there are any.
const LATEST: &[u8] = &[1];
/// Precedes each kept row.
const ROW: &[u8] = &[2];

pub(crate) struct FoldCall {
    pub fold: Fold,
    /// Encodes the sort keys and then the input, which is NULL if the call's filter rejects the row.
    pub codec: RowCodec,
    /// Whether each group is within one stream, and the first sort key is the version.
    pub follows_versions: bool,
    /// For each group, its entries in byte order: `PREFIX`, `LATEST` and the kept rows. Putting an entry with the
    /// weight 0 removes it.
    pub stored: Sorted,
}

/// Rows that were appended to a group, and that its stored states do not include yet.
pub(super) struct Appended<'k> {
    key: &'k [u8],
    inputs: StringArray,
    weights: Vec<i64>,
    /// How many of the first rows continue the prefix, and so are not kept.
    prefix_rows: usize,
    /// The number of versions in the prefix, including those rows.
    next_version: i64,
}

impl Appended<'_> {
    /// The input of each copy of `rows` that the call's filter accepts.
    fn inputs_of(&self, rows: Range<usize>) -> impl Iterator<Item = &str> {
        let accepted = rows.filter(move |at| self.inputs.is_valid(*at));
        accepted.flat_map(move |at| (0..self.weights[at]).map(move |_| self.inputs.value(at)))
    }
}

impl FoldCall {
    pub fn state(&mut self, key: &[u8]) -> Result<String, DataflowError> {
        Ok(self.state_before(key, ROW)?.0)
    }

    /// Stores the changed rows of a group. The caller must pass the result to [`Self::update_states`].
    pub(super) fn change<'k, 'r>(
        &mut self,
        key: &'k [u8],
        rows: impl Iterator<Item = (&'r [u8], i64)>,
    ) -> Result<Option<Appended<'k>>, DataflowError> {
        let mut rows: Vec<_> = rows.map(|(row, weight)| ([ROW, row].concat(), weight)).collect();
        rows.sort_unstable();
        rows.dedup_by(|(row, weight), (earlier, sum)| {
            let is_same = row == earlier;
            *sum += if is_same { *weight } else { 0 };
            is_same
        });
        rows.retain(|(_, weight)| *weight != 0);
        if rows.is_empty() {
            return Ok(None);
        }

        let mut keeps_rows = false;
        let mut is_append = rows.iter().all(|(_, weight)| *weight > 0);
        self.stored.descend(key, None, |last| {
            keeps_rows = last.row.starts_with(ROW);
            is_append &= rows.first().is_none_or(|(first, _)| **first >= *last.row);
            false
        })?;
        if is_append {
            return self.append(key, &rows, keeps_rows).map(Some);
        }

        for (row, weight) in rows.drain(..) {
            // A retracted row that is not kept was in the prefix. All events of the stream are then retracted.
            if self.follows_versions && weight < 0 && self.stored.read(key, &row, |_| ())?.is_none() {
                self.stored.put(key, PREFIX, 0, &[])?;
            } else {
                self.stored.add(key, &row, weight)?;
            }
        }
        // Take out all kept rows and the latest state, and append the rows again to the prefix.
        self.stored.remove_range(key, ROW, None, |kept| rows.push((kept.row.to_vec(), kept.weight)))?;
        self.stored.put(key, LATEST, 0, &[])?;
        self.append(key, &rows, false).map(Some)
    }

    /// Applies the function to the appended rows of different groups, and stores the states.
    pub(super) fn update_states(&mut self, groups: &[Appended<'_>]) -> Result<(), DataflowError> {
        let mut states = groups.iter().map(|group| self.state(group.key)).collect::<Result<Vec<_>, _>>()?;

        let inputs: Vec<_> = groups.iter().map(|group| group.inputs_of(0..group.prefix_rows)).collect();
        self.fold.advance(&mut states, inputs)?;
        for (group, state) in groups.iter().zip(&states) {
            if group.prefix_rows > 0 {
                self.stored.put(group.key, PREFIX, group.next_version, state.as_bytes())?;
            }
        }

        let inputs: Vec<_> =
            groups.iter().map(|group| group.inputs_of(group.prefix_rows..group.weights.len())).collect();
        self.fold.advance(&mut states, inputs)?;
        for (group, state) in groups.iter().zip(&states) {
            if group.prefix_rows < group.weights.len() {
                self.stored.put(group.key, LATEST, 1, state.as_bytes())?;
            }
        }
        Ok(())
    }

    /// `rows` are sorted, and follow all kept rows.
    fn append<'k>(
        &mut self,
        key: &'k [u8],
        rows: &[(Vec<u8>, i64)],
        mut keeps_rows: bool,
    ) -> Result<Appended<'k>, DataflowError> {
        let columns = self.codec.decode(rows.iter().map(|(row, _)| &row[ROW.len()..]))?;
        let inputs = columns[columns.len() - 1].as_string::<i32>().clone();
        let versions = columns[0].as_primitive_opt::<Int64Type>().filter(|_| self.follows_versions);
        let mut next_version = self.state_before(key, LATEST)?.1;
        let mut prefix_rows = 0;

        for (at, (row, weight)) in rows.iter().enumerate() {
            keeps_rows |= !versions.is_some_and(|versions| versions.is_valid(at) && versions.value(at) == next_version);
            if keeps_rows {
                self.stored.add(key, row, *weight)?;
            } else {
                next_version += 1;
                prefix_rows += 1;
            }
        }

        let weights = rows.iter().map(|(_, weight)| *weight).collect();
        Ok(Appended { key, inputs, weights, prefix_rows, next_version })
    }

    /// The last state that is stored before `end`, and its weight.
    fn state_before(&mut self, key: &[u8], end: &[u8]) -> Result<(String, i64), DataflowError> {
        let mut found = None;
        self.stored.descend(key, Some(end), |state| {
            found = Some((state.value.to_vec(), state.weight));
            false
        })?;

        let Some((state, weight)) = found else { return Ok((self.fold.initial_state(), 0)) };
        Ok((String::from_utf8(state).map_err(|_| DataflowError::Malformed)?, weight))
    }
}
