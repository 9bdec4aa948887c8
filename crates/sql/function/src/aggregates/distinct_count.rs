//! `count(DISTINCT x)` with `GROUP BY`, for uuids, texts, times and other values that are not integers.
//!
//! For these types, DataFusion creates one hash table for each group. Here, one table has all pairs of a group and a value.
//!
//! The partial state of a group is the list of its distinct values. `Selection` leaves out NULLs and the rows that
//! `FILTER` rejects. `Arrangement` sorts the pairs by group, and renumbers the groups that are not emitted yet.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, UInt32Array, new_empty_array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{DataType, Field, Schema, UInt32Type};
use datafusion::common::Result;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{EmitTo, GroupsAccumulator};
use datafusion::physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion::physical_plan::aggregates::order::GroupClustering;

use super::group_lists::{Arrangement, Selection, elements, groups_of_elements, lists, take_groups};

pub(super) struct DistinctCount {
    value_type: DataType,
    pairs: Box<dyn GroupValues>,
    group_count: usize,
    /// A buffer for the numbers of the pairs, which are not needed.
    numbers: Vec<usize>,
}

impl DistinctCount {
    /// The type of the values, if `args` are those of a call that this accumulator computes.
    pub fn value_type<'a>(args: &AccumulatorArgs<'a>) -> Option<&'a DataType> {
        let [value] = args.expr_fields else { return None };
        let kind = value.data_type();
        let is_supported = kind.is_string() || kind.is_temporal() || kind.is_decimal() || *kind == DataType::Binary;
        (args.is_distinct && is_supported).then_some(kind)
    }

    pub fn new(value_type: &DataType) -> Result<Self> {
        Ok(Self { value_type: value_type.clone(), pairs: no_pairs(value_type)?, group_count: 0, numbers: Vec::new() })
    }

    fn add(&mut self, groups: Vec<u32>, values: ArrayRef) -> Result<()> {
        self.pairs.intern(&[Arc::new(UInt32Array::from(groups)), values], &mut self.numbers)
    }

    /// Returns all values, the positions of those of the emitted groups, and where each group begins among the positions.
    fn emit(&mut self, emit_to: EmitTo) -> Result<(ArrayRef, Vec<u32>, OffsetBuffer<i32>)> {
        let count = take_groups(&mut self.group_count, emit_to);
        // Some of DataFusion's tables cannot emit before they have a row.
        if self.pairs.is_empty() {
            return Ok((new_empty_array(&self.value_type), Vec::new(), OffsetBuffer::new_zeroed(count)));
        }

        let columns = std::mem::replace(&mut self.pairs, no_pairs(&self.value_type)?).emit(EmitTo::All)?;
        let groups = columns[0].as_primitive::<UInt32Type>().values();
        let arrangement = Arrangement::of(groups, count)?;

        self.add(arrangement.remaining_groups, take(&columns[1], &arrangement.remaining, None)?)?;
        Ok((Arc::clone(&columns[1]), arrangement.emitted, arrangement.offsets))
    }
}

impl GroupsAccumulator for DistinctCount {
    fn update_batch(
        &mut self,
        arguments: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        self.group_count = group_count;
        let selection = Selection::of(&arguments[0], filter, true);
        self.add(selection.groups(groups), selection.values(&arguments[0])?)
    }

    fn convert_to_state(&self, arguments: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let selection = Selection::of(&arguments[0], filter, true);
        Ok(vec![lists(selection.offsets(), selection.values(&arguments[0])?, None)?])
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let (values, positions, offsets) = self.emit(emit_to)?;
        Ok(vec![lists(offsets, take(&values, &UInt32Array::from(positions), None)?, None)?])
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> Result<()> {
        self.group_count = group_count;
        self.add(groups_of_elements(&states[0], groups), elements(&states[0]))
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let (_, _, offsets) = self.emit(emit_to)?;
        Ok(Arc::new(Int64Array::from_iter_values(offsets.lengths().map(|length| length as i64))))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.pairs.size() + self.numbers.capacity() * size_of::<usize>()
    }
}

fn no_pairs(value_type: &DataType) -> Result<Box<dyn GroupValues>> {
    let fields = vec![Field::new("group", DataType::UInt32, false), Field::new("value", value_type.clone(), true)];
    new_group_values(Arc::new(Schema::new(fields)), &GroupClustering::None)
}
