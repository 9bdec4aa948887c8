//! Converts between rows with the numbers of their groups, and one list for each group.
//!
//! An aggregate that needs all values of a group stores the rows of all groups together. It passes them from its partial
//! step to its final step as lists.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, ListArray, UInt32Array};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::filter;
use datafusion::arrow::datatypes::Field;
use datafusion::common::Result;
use datafusion::logical_expr::EmitTo;
use daybook_text::sqlstate;

use crate::failure;

/// The positions of stored rows, arranged by their groups.
pub(super) struct Arrangement {
    /// The rows of the emitted groups. Those of one group are adjacent, and keep their order.
    pub emitted: Vec<u32>,
    /// Where each group begins in `emitted`.
    pub offsets: OffsetBuffer<i32>,
    pub remaining: UInt32Array,
    /// The new group of each remaining row.
    pub remaining_groups: Vec<u32>,
}

impl Arrangement {
    /// Arranges the rows of the first `count` groups with a counting sort. `groups` has the group of each row.
    pub fn of(groups: &[u32], count: usize) -> Result<Self> {
        if i32::try_from(groups.len()).is_err() {
            let message = format!("an aggregate can collect at most {} values; add a filter", i32::MAX);
            return Err(failure(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }

        let mut lengths = vec![0_usize; count];
        for group in groups.iter().filter(|group| (**group as usize) < count) {
            lengths[*group as usize] += 1;
        }
        let offsets = OffsetBuffer::<i32>::from_lengths(lengths);

        let mut next = offsets[..count].to_vec();
        let mut emitted = vec![0; offsets[count] as usize];
        let mut remaining = Vec::new();
        let mut remaining_groups = Vec::new();
        for (row, group) in groups.iter().enumerate() {
            if let Some(next) = next.get_mut(*group as usize) {
                emitted[*next as usize] = row as u32;
                *next += 1;
            } else {
                remaining.push(row as u32);
                remaining_groups.push(group - count as u32);
            }
        }
        Ok(Self { emitted, offsets, remaining: remaining.into(), remaining_groups })
    }
}

/// Subtracts the emitted groups from `group_count`, and returns their number.
pub(super) fn take_groups(group_count: &mut usize, emit_to: EmitTo) -> usize {
    let count = if let EmitTo::First(count) = emit_to { count } else { *group_count };
    *group_count -= count;
    count
}

/// The rows of a batch that an aggregate reads.
pub(super) struct Selection {
    /// `None` if it reads all. It has no NULLs.
    mask: Option<BooleanArray>,
    rows: usize,
}

impl Selection {
    pub fn of(values: &ArrayRef, condition: Option<&BooleanArray>, skips_nulls: bool) -> Self {
        let known = values.logical_nulls().filter(|_| skips_nulls);
        let passed = condition.map(|condition| NullBuffer::new(condition.values().clone()));
        let passed = NullBuffer::union(passed.as_ref(), condition.and_then(Array::nulls));

        let selected = NullBuffer::union(known.as_ref(), passed.as_ref()).filter(|mask| mask.null_count() > 0);
        Self { mask: selected.map(|mask| BooleanArray::new(mask.into_inner(), None)), rows: values.len() }
    }

    pub fn values(&self, all: &ArrayRef) -> Result<ArrayRef> {
        Ok(self.mask.as_ref().map_or_else(|| Ok(Arc::clone(all)), |mask| filter(all, mask))?)
    }

    pub fn groups(&self, all: &[usize]) -> Vec<u32> {
        match &self.mask {
            Some(mask) => mask.values().set_indices().map(|row| all[row] as u32).collect(),
            None => all.iter().map(|group| *group as u32).collect(),
        }
    }

    /// The offsets of one list for each row of the batch. The list is empty if its row is not selected.
    pub fn offsets(&self) -> OffsetBuffer<i32> {
        match &self.mask {
            Some(mask) => OffsetBuffer::from_lengths(mask.values().iter().map(usize::from)),
            None => OffsetBuffer::from_repeated_length(1, self.rows),
        }
    }
}

pub(super) fn lists(offsets: OffsetBuffer<i32>, values: ArrayRef, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
    Ok(Arc::new(ListArray::try_new(item, offsets, values, nulls)?))
}

/// The elements of all lists. A list that is NULL must be empty.
pub(super) fn elements(lists: &ArrayRef) -> ArrayRef {
    let lists = lists.as_list::<i32>();
    let start = lists.offsets()[0] as usize;
    lists.values().slice(start, lists.offsets()[lists.len()] as usize - start)
}

/// The group of each of the [`elements`]. `groups` has the group of each list.
pub(super) fn groups_of_elements(lists: &ArrayRef, groups: &[usize]) -> Vec<u32> {
    let lengths = lists.as_list::<i32>().offsets().lengths();
    let mut repeated = Vec::new();
    for (group, length) in groups.iter().zip(lengths) {
        repeated.resize(repeated.len() + length, *group as u32);
    }
    repeated
}
