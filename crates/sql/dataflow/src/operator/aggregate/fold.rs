//! A user-defined aggregate. A row that sorts last costs one call of the function; any other change folds the kept rows
//! of its group again.
//!
//! If a group is an event stream in version order, no row can arrive before the versions 0 to n. These are replaced by
//! their state, so a stream without gaps keeps no rows. Gaps close when a stream is in several partitions, which a view
//! reads one after another.
//!
//! One event cannot be taken out of that state. So the first deletion or truncation of a stream retracts all its events,
//! which discards the state. A later step inserts the remaining events again.

use datafusion::arrow::array::{Array, AsArray};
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
    pub stored: Sorted,
}

impl FoldCall {
    pub fn state(&mut self, key: &[u8]) -> Result<String, DataflowError> {
        Ok(self.state_before(key, ROW)?.0)
    }

    pub fn change<'r>(&mut self, key: &[u8], rows: impl Iterator<Item = (&'r [u8], i64)>) -> Result<(), DataflowError> {
        let mut rows: Vec<_> = rows.map(|(row, weight)| ([ROW, row].concat(), weight)).collect();
        rows.sort_unstable();
        rows.dedup_by(|(row, weight), (earlier, sum)| {
            let is_same = row == earlier;
            *sum += if is_same { *weight } else { 0 };
            is_same
        });
        rows.retain(|(_, weight)| *weight != 0);
        if rows.is_empty() {
            return Ok(());
        }

        let mut keeps_rows = false;
        let mut is_append = rows.iter().all(|(_, weight)| *weight > 0);
        self.stored.descend(key, None, |last| {
            keeps_rows = last.row.starts_with(ROW);
            is_append &= rows.first().is_none_or(|(first, _)| **first >= *last.row);
            false
        })?;
        if is_append {
            return self.append(key, &rows, keeps_rows);
        }

        for (row, weight) in rows.drain(..) {
            if self.follows_versions && weight < 0 && self.stored.read(key, &row, |_| ())?.is_none() {
                self.stored.put(key, PREFIX, 0, &[])?;
            } else {
                self.stored.add(key, &row, weight)?;
            }
        }
        self.stored.remove_range(key, ROW, None, |kept| rows.push((kept.row.to_vec(), kept.weight)))?;
        self.stored.put(key, LATEST, 0, &[])?;
        self.append(key, &rows, false)
    }

    /// `rows` are sorted, and follow all kept rows.
    fn append(&mut self, key: &[u8], rows: &[(Vec<u8>, i64)], mut keeps_rows: bool) -> Result<(), DataflowError> {
        let columns = self.codec.decode(rows.iter().map(|(row, _)| &row[ROW.len()..]))?;
        let inputs = columns[columns.len() - 1].as_string::<i32>();
        let versions = columns[0].as_primitive_opt::<Int64Type>().filter(|_| self.follows_versions);
        let mut state = self.state(key)?;
        let mut next_version = self.state_before(key, LATEST)?.1;

        for (at, ((row, weight), input)) in rows.iter().zip(inputs).enumerate() {
            if let Some(input) = input {
                state = (0..*weight).try_fold(state, |state, _| self.fold.next_state(state, input))?;
            }

            keeps_rows |= !versions.is_some_and(|versions| versions.is_valid(at) && versions.value(at) == next_version);
            if keeps_rows {
                self.stored.add(key, row, *weight)?;
            } else {
                next_version += 1;
                self.stored.put(key, PREFIX, next_version, state.as_bytes())?;
            }
        }

        if keeps_rows {
            self.stored.put(key, LATEST, 1, state.as_bytes())?;
        }
        Ok(())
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
