//! The state that a recursive view keeps for one row: how often each iteration *produces* the row, and which copies are
//! *accepted* into the result.
//!
//! Comparing the two tells `operator/recursive_result_and_limits.rs` what to do. If the iteration of the accepted
//! copies no longer produces them, they must be retracted (`excess`). If an earlier iteration produces the row, or if
//! none is accepted, it must be accepted there (`waiting`). A single count would be wrong, because the rows of a cycle
//! keep producing each other.
//!
//! For example, if `a` leads to `b` and `b` to `a`, both rows are still produced after the only edge into that cycle is
//! deleted, but only by later iterations. `Entry` is the trait through which the cache of an operator loads the value
//! of a key from the key-value store, and saves it there.

use daybook_kv::{KvTable, TablesBatch};

use super::{Entry, StateError, key_layout};
use crate::varint;

#[derive(Default)]
pub(crate) struct Derivations {
    /// The copies that are in the result, and that the recursive term has received.
    pub accepted: Copies,
    /// In ascending order of the iterations. No count is zero.
    produced: Vec<Copies>,
}

/// A number of copies of a row in one iteration. The non-recursive term is iteration 0.
#[derive(Clone, Copy, Default)]
pub(crate) struct Copies {
    pub iteration: u32,
    pub count: i64,
}

impl Derivations {
    /// Records that `iteration` produces the row `weight` more times.
    pub fn add(&mut self, iteration: u32, weight: i64) {
        match self.produced.binary_search_by_key(&iteration, |copies| copies.iteration) {
            Ok(at) if self.produced[at].count == -weight => _ = self.produced.remove(at),
            Ok(at) => self.produced[at].count += weight,
            Err(at) => {
                self.produced.reserve_exact(1);
                self.produced.insert(at, Copies { iteration, count: weight });
            }
        }
    }

    /// The number of accepted copies that their iteration no longer produces.
    pub fn excess(&self) -> i64 {
        let same = self.produced.iter().find(|copies| copies.iteration == self.accepted.iteration);
        self.accepted.count - same.map_or(0, |copies| copies.count.clamp(0, self.accepted.count))
    }

    /// The copies of the first iteration that produces the row, if they are earlier or more than the accepted ones.
    pub fn waiting(&self, is_distinct: bool) -> Option<Copies> {
        let first = self.produced.iter().find(|copies| copies.count > 0)?;
        let count = if is_distinct { 1 } else { first.count };
        let is_better = count > self.accepted.count || first.iteration < self.accepted.iteration;
        is_better.then_some(Copies { iteration: first.iteration, count })
    }
}

impl Copies {
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { iteration: varint::take_unsigned(bytes)?.try_into().ok()?, count: varint::take_i64(bytes)? })
    }
}

impl Entry for Derivations {
    fn load(table: &KvTable, key: &[u8]) -> Result<Self, StateError> {
        let storage_key = key_layout::of_key(key);
        let Some(value) = table.get(&storage_key)? else { return Ok(Self::default()) };
        let (_, _, mut value) = key_layout::split(&storage_key, &value).ok_or(StateError::Malformed)?;

        let accepted = Copies::take(&mut value).filter(|copies| copies.count >= 0).ok_or(StateError::Malformed)?;
        let mut produced = Vec::new();
        while !value.is_empty() {
            produced.push(Copies::take(&mut value).ok_or(StateError::Malformed)?);
        }
        Ok(Self { accepted, produced })
    }

    fn save(&mut self, table: &KvTable, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError> {
        if self.is_empty() {
            return Ok(batch.remove(table, &key_layout::of_key(key))?);
        }

        let mut value = key_layout::begin_value(key);
        for copies in [&self.accepted].into_iter().chain(&self.produced) {
            varint::put_unsigned(&mut value, copies.iteration.into());
            varint::put_signed(&mut value, copies.count.into());
        }
        Ok(batch.put(table, &key_layout::of_key(key), value)?)
    }

    fn is_empty(&self) -> bool {
        self.accepted.count == 0 && self.produced.is_empty()
    }

    fn rows(&self) -> usize {
        usize::from(!self.is_empty())
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.produced)
    }

    fn has_negative_count(&self) -> bool {
        self.produced.iter().any(|copies| copies.count < 0)
    }
}
