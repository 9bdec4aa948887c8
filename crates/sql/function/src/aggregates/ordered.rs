//! `array_agg` and `string_agg` with `ORDER BY`. The percentiles, `mode` and `jsonb_agg` are computed from such an array.
//!
//! For `array_agg(page ORDER BY at) … GROUP BY person`, DataFusion creates one accumulator for each person, which costs far
//! more than the few rows of that person. Here, one accumulator stores the rows of all groups in columns:
//!
//! 1. Each batch adds its values, its sort keys as bytes that compare in the wanted order, and the group of each row.
//! 2. The partial step returns the values and the keys of each group as two lists, which are not sorted.
//! 3. The final step arranges the rows by group, and sorts each group.
//!
//! If numbers or times are sorted by themselves, as for a median, no keys are stored. Rows with equal keys keep the order
//! in which they have arrived.

use std::fmt::Write as _;
use std::mem::take;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, LargeStringBuilder, UInt32Array, new_empty_array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::{self, SortOptions, cast, concat, sort};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::{Result, ScalarValue, internal_err, not_impl_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use datafusion::physical_expr::expressions::Literal;

use super::group_lists::{Arrangement, Selection, elements, groups_of_elements, lists, take_groups};
use crate::external;
use crate::work_limit::check_interruption;

/// Arrow sorts values faster than we sort keys, but it allocates an array for each group. That pays from this size on.
const DIRECT_SORT_ROWS_MIN: usize = 32;
/// With the position of its row, this part of a key fills a `u128`.
const PREFIX_BYTES: usize = 12;

pub(super) fn state_fields(args: &StateFieldsArgs<'_>) -> Vec<FieldRef> {
    let list = |name: &str, kind: &DataType| {
        Arc::new(Field::new_list(format_state_name(args.name, name), Field::new_list_field(kind.clone(), true), true))
    };
    vec![list("values", args.input_fields[0].data_type()), list("keys", &DataType::Binary)]
}

#[derive(Debug)]
pub(super) struct Ordered {
    call: Call,
    rows: Rows,
    group_count: usize,
}

#[derive(Debug)]
struct Call {
    value_type: DataType,
    /// One for each sort key. The keys are the last arguments.
    order: Vec<SortOptions>,
    /// The only sort key is the value, and has a fixed size.
    is_own_key: bool,
    skips_nulls: bool,
    /// Set for `string_agg`.
    separator: Option<String>,
}

#[derive(Debug, Default)]
struct Rows {
    groups: Vec<u32>,
    values: Vec<ArrayRef>,
    /// Empty if the value is its own key.
    keys: Vec<ArrayRef>,
    array_bytes: usize,
}

/// The rows of the groups that leave the accumulator.
struct Emitted {
    values: ArrayRef,
    keys: Option<ArrayRef>,
    /// Positions in `values` and `keys`, arranged by group.
    positions: Vec<u32>,
    offsets: OffsetBuffer<i32>,
}

impl Ordered {
    pub fn new(args: &AccumulatorArgs<'_>) -> Result<Self> {
        let separator = match args.exprs.get(1).map(|separator| separator.downcast_ref::<Literal>()) {
            Some(Some(constant)) => Some(constant.value().try_as_str().flatten().unwrap_or_default().to_owned()),
            Some(None) => return not_impl_err!("string_agg delimiter must be a string literal"),
            None => None,
        };
        let value_type = args.expr_fields[0].data_type().clone();
        let call = Call {
            is_own_key: value_type.is_primitive() && matches!(args.order_bys, [only] if only.expr.eq(&args.exprs[0])),
            value_type,
            order: args.order_bys.iter().map(|key| key.options).collect(),
            skips_nulls: args.ignore_nulls || separator.is_some(),
            separator,
        };
        Ok(Self { call, rows: Rows::default(), group_count: 0 })
    }

    fn emit(&mut self, emit_to: EmitTo) -> Result<Emitted> {
        let rows = take(&mut self.rows);
        let arrangement = Arrangement::of(&rows.groups, take_groups(&mut self.group_count, emit_to))?;
        let values = concatenated(rows.values, &self.call.value_type)?;
        let keys = (!self.call.is_own_key).then(|| concatenated(rows.keys, &DataType::Binary)).transpose()?;

        if !arrangement.remaining.is_empty() {
            let remaining = |column: &ArrayRef| compute::take(column, &arrangement.remaining, None);
            let keys = keys.as_ref().map(remaining).transpose()?;
            self.rows.add(&arrangement.remaining_groups, remaining(&values)?, keys)?;
        }
        Ok(Emitted { values, keys, positions: arrangement.emitted, offsets: arrangement.offsets })
    }
}

impl GroupsAccumulator for Ordered {
    fn update_batch(
        &mut self,
        arguments: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        self.group_count = group_count;
        let selection = Selection::of(&arguments[0], filter, self.call.skips_nulls);
        let (values, keys) = self.call.read(arguments, &selection)?;
        self.rows.add(&selection.groups(groups), values, keys)
    }

    fn convert_to_state(&self, arguments: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let selection = Selection::of(&arguments[0], filter, self.call.skips_nulls);
        let (values, keys) = self.call.read(arguments, &selection)?;
        state_of(selection.offsets(), values, keys)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let Emitted { values, keys, positions, offsets } = self.emit(emit_to)?;
        let positions = UInt32Array::from(positions);
        let arranged = |column: ArrayRef| compute::take(&column, &positions, None);
        state_of(offsets, arranged(values)?, keys.map(arranged).transpose()?)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> Result<()> {
        self.group_count = group_count;
        let keys = (!self.call.is_own_key).then(|| elements(&states[1]));
        self.rows.add(&groups_of_elements(&states[0], groups), elements(&states[0]), keys)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let emitted = self.emit(emit_to)?;
        let offsets = emitted.offsets.clone();
        let values = self.call.sorted(emitted)?;
        match &self.call.separator {
            Some(separator) => joined(&offsets, &values, separator),
            None => {
                let has_values = NullBuffer::from_iter(offsets.lengths().map(|length| length > 0));
                lists(offsets, values, Some(has_values))
            }
        }
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.rows.groups.capacity() * size_of::<u32>() + self.rows.array_bytes
    }
}

/// Without `GROUP BY`, all rows are in group 0.
impl Accumulator for Ordered {
    fn update_batch(&mut self, arguments: &[ArrayRef]) -> Result<()> {
        GroupsAccumulator::update_batch(self, arguments, &vec![0; arguments[0].len()], None, 1)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.group_count = 1;
        let states = GroupsAccumulator::state(self, EmitTo::All)?;
        states.iter().map(|state| ScalarValue::try_from_array(state, 0)).collect()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        GroupsAccumulator::merge_batch(self, states, &vec![0; states[0].len()], 1)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.group_count = 1;
        ScalarValue::try_from_array(&GroupsAccumulator::evaluate(self, EmitTo::All)?, 0)
    }

    fn size(&self) -> usize {
        GroupsAccumulator::size(self)
    }
}

impl Call {
    /// The values and the keys of the selected rows.
    fn read(&self, arguments: &[ArrayRef], selection: &Selection) -> Result<(ArrayRef, Option<ArrayRef>)> {
        // The names and annotations of nested fields can differ between batches.
        let values = cast(&selection.values(&arguments[0])?, &self.value_type)?;
        if self.is_own_key {
            return Ok((values, None));
        }

        let keys = arguments[arguments.len() - self.order.len()..].iter().map(|key| selection.values(key));
        Ok((values, Some(self.encoded(&keys.collect::<Result<Vec<_>>>()?)?)))
    }

    fn encoded(&self, keys: &[ArrayRef]) -> Result<ArrayRef> {
        let field =
            |(key, options): (&ArrayRef, &SortOptions)| SortField::new_with_options(key.data_type().clone(), *options);
        let converter = RowConverter::new(keys.iter().zip(&self.order).map(field).collect())?;
        Ok(Arc::new(converter.convert_columns(keys)?.try_into_binary()?))
    }

    /// The values of all groups, each group in its order.
    fn sorted(&self, Emitted { values, keys, mut positions, offsets }: Emitted) -> Result<ArrayRef> {
        let ranges = offsets.windows(2).map(|ends| ends[0] as usize..ends[1] as usize);

        if keys.is_none() && positions.len() >= DIRECT_SORT_ROWS_MIN * offsets.len() {
            let arranged = compute::take(&values, &UInt32Array::from(positions), None)?;
            let groups = ranges.map(|range| {
                check_interruption().map_err(external)?;
                Ok(sort(&arranged.slice(range.start, range.len()), Some(self.order[0]))?)
            });
            return concatenated(groups.collect::<Result<_>>()?, &self.value_type);
        }

        let keys = keys.map_or_else(|| self.encoded(std::slice::from_ref(&values)), Ok)?;
        let mut prefixes = Vec::new();
        for range in ranges.filter(|range| range.len() > 1) {
            check_interruption().map_err(external)?;
            sort_by_keys(&mut positions[range], keys.as_binary(), &mut prefixes);
        }
        Ok(compute::take(&values, &UInt32Array::from(positions), None)?)
    }
}

impl Rows {
    fn add(&mut self, groups: &[u32], values: ArrayRef, keys: Option<ArrayRef>) -> Result<()> {
        for column in keys.iter().chain([&values]) {
            if column.len() != groups.len() {
                return internal_err!("an ordered aggregate has {} values for {} rows", column.len(), groups.len());
            }
            self.array_bytes += column.to_data().get_slice_memory_size()?;
        }

        self.groups.extend_from_slice(groups);
        self.values.push(values);
        self.keys.extend(keys);
        Ok(())
    }
}

/// Sorts the ascending `positions` by their keys. Integers sort much faster than bytes, so it first sorts by a prefix of
/// each key. `prefixes` is a buffer.
fn sort_by_keys(positions: &mut [u32], keys: &BinaryArray, prefixes: &mut Vec<u128>) {
    let key = |position: &u32| keys.value(*position as usize);

    // The bytes with which all keys begin decide nothing.
    let mut shared = key(&positions[0]);
    let mut longest = 0;
    for own in positions.iter().map(key) {
        shared = &shared[..shared.iter().zip(own).take_while(|(left, right)| left == right).count()];
        longest = longest.max(own.len());
    }

    prefixes.clear();
    prefixes.extend(positions.iter().map(|position| {
        let mut bytes = [0; size_of::<u128>()];
        let rest = &key(position)[shared.len()..];
        let length = rest.len().min(PREFIX_BYTES);
        bytes[..length].copy_from_slice(&rest[..length]);
        u128::from_be_bytes(bytes) | u128::from(*position)
    }));
    prefixes.sort_unstable();
    positions.iter_mut().zip(prefixes.iter()).for_each(|(position, prefix)| *position = *prefix as u32);

    if longest > shared.len() + PREFIX_BYTES {
        let mut start = 0;
        for ties in prefixes.chunk_by(|left, right| left >> u32::BITS == right >> u32::BITS) {
            positions[start..start + ties.len()].sort_by_key(key);
            start += ties.len();
        }
    }
}

fn state_of(offsets: OffsetBuffer<i32>, values: ArrayRef, keys: Option<ArrayRef>) -> Result<Vec<ArrayRef>> {
    let keys = match keys {
        Some(keys) => lists(offsets.clone(), keys, None)?,
        None => lists(OffsetBuffer::new_zeroed(offsets.len() - 1), new_empty_array(&DataType::Binary), None)?,
    };
    Ok(vec![lists(offsets, values, None)?, keys])
}

fn concatenated(parts: Vec<ArrayRef>, kind: &DataType) -> Result<ArrayRef> {
    if parts.is_empty() {
        return Ok(new_empty_array(kind));
    }
    Ok(concat(&Vec::from_iter(parts.iter().map(|part| &**part)))?)
}

/// The result of `string_agg`. `values` has no NULLs.
fn joined(offsets: &OffsetBuffer<i32>, values: &ArrayRef, separator: &str) -> Result<ArrayRef> {
    let values = cast(values, &DataType::LargeUtf8)?;
    let values = values.as_string::<i64>();

    let mut texts = LargeStringBuilder::with_capacity(offsets.len(), values.value_data().len());
    for ends in offsets.windows(2) {
        let Some(last) = (ends[0] as usize..ends[1] as usize).next_back() else {
            texts.append_null();
            continue;
        };
        for at in ends[0] as usize..last {
            texts.write_str(values.value(at))?;
            texts.write_str(separator)?;
        }
        texts.append_value(values.value(last));
    }
    Ok(Arc::new(texts.finish()))
}
