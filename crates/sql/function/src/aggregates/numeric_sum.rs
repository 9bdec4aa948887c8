//! The aggregate `sum` for `numeric` values without a declared precision.
//!
//! Each such value has its own scale, and Arrow has no type for that. A column holds them as encoded bytes, which
//! DataFusion cannot add, so the planner uses this aggregate instead. The sum is exact, and has the largest scale among
//! its values, as in PostgreSQL: 1.5 + 2.25 is 3.75.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryBuilder, BooleanArray};
use datafusion::arrow::compute::{cast, not, nullif, prep_null_mask_filter};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use daybook_value::{NUMERIC, Numeric, NumericError, NumericSum, PACKED_NUMERIC, SmallNumeric, unpack_numerics};

use crate::number_casts::numeric_failure;

/// The dataflow recognizes this function by its name.
pub static NUMERIC_SUM: LazyLock<Arc<AggregateUDF>> =
    LazyLock::new(|| Arc::new(Sum(Signature::uniform(1, vec![NUMERIC, PACKED_NUMERIC], Volatility::Immutable)).into()));

#[derive(Debug, PartialEq, Eq, Hash)]
struct Sum(Signature);

impl AggregateUDFImpl for Sum {
    fn name(&self) -> &'static str {
        "numeric_sum"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(NUMERIC)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        Ok(vec![Arc::new(Field::new(format_state_name(args.name, "sum"), DataType::Binary, true))])
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::<Total>::default())
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::<GroupTotals>::default())
    }
}

/// The sum without `GROUP BY`, or of the frame of a window.
#[derive(Debug, Default)]
struct Total(NumericSum);

impl Total {
    fn add(&mut self, values: &ArrayRef, weight: i64) -> Result<()> {
        self.0.add_encoded(values.as_binary::<i64>().iter().flatten(), weight).map_err(numeric_failure)
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        match values[0].as_binary_view_opt() {
            Some(packed) => self.0.add_packed(packed).map_err(numeric_failure),
            None => self.add(&values[0], 1),
        }
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.0.value().map(|sum| sum.encode()).transpose().map(ScalarValue::LargeBinary).map_err(numeric_failure)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let mut bytes = Vec::new();
        self.0.encode(&mut bytes);
        Ok(vec![ScalarValue::Binary(Some(bytes))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for mut bytes in states[0].as_binary::<i32>().iter().flatten() {
            self.0.merge(&NumericSum::decode(&mut bytes).ok_or_else(|| numeric_failure(NumericError::Malformed))?);
        }
        Ok(())
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.0.bytes()
    }
}

/// The sums of all groups. No value is removed from them, so their partial results are ordinary encoded numbers.
#[derive(Default)]
struct GroupTotals {
    totals: Vec<GroupTotal>,
    /// About the size of the digits of the large totals.
    large_bytes: usize,
}

/// A `SmallNumeric` has its digits in 128 bits, and needs no allocation. A total becomes `Large` when it does not fit.
#[derive(Clone)]
enum GroupTotal {
    Empty,
    Small(SmallNumeric),
    Large(Numeric),
}

impl GroupTotals {
    fn add<'a>(
        &mut self,
        values: impl Iterator<Item = Option<&'a [u8]>>,
        groups: &[usize],
        count: usize,
    ) -> Result<()> {
        self.totals.resize(count, GroupTotal::Empty);
        for (bytes, group) in values.zip(groups) {
            bytes.into_iter().try_for_each(|bytes| self.add_encoded(*group, bytes))?;
        }
        Ok(())
    }

    #[inline]
    fn add_encoded(&mut self, group: usize, bytes: &[u8]) -> Result<()> {
        if !SmallNumeric::decode(bytes).is_some_and(|value| self.totals[group].add_small(value)) {
            self.add_large(group, Numeric::decode(bytes).map_err(numeric_failure)?, bytes.len());
        }
        Ok(())
    }

    #[cold]
    fn add_large(&mut self, group: usize, value: Numeric, bytes: usize) {
        let total = &mut self.totals[group];
        self.large_bytes += if matches!(total, GroupTotal::Large(_)) { 0 } else { bytes };
        *total = GroupTotal::Large(match total {
            GroupTotal::Empty => value,
            GroupTotal::Small(small) => value.plus(&(*small).into()),
            GroupTotal::Large(large) => value.plus(large),
        });
    }
}

impl GroupTotal {
    /// Returns false, and changes nothing, unless the new total is small.
    #[inline]
    fn add_small(&mut self, value: SmallNumeric) -> bool {
        match self {
            Self::Small(small) if let Some(sum) = small.plus(value) => *small = sum,
            Self::Empty => *self = Self::Small(value),
            _ => return false,
        }
        true
    }
}

impl GroupsAccumulator for GroupTotals {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        let values = filtered(&values[0], filter)?;
        let Some(packed) = values.as_binary_view_opt() else {
            return self.add(values.as_binary::<i64>().iter(), groups, group_count);
        };

        self.totals.resize(group_count, GroupTotal::Empty);
        for (row, (view, group)) in
            packed.views().iter().zip(groups).enumerate().filter(|(row, _)| packed.is_valid(*row))
        {
            match SmallNumeric::of_view(*view) {
                Some(value) if self.totals[*group].add_small(value) => {}
                Some(value) => self.add_large(*group, value.into(), size_of::<SmallNumeric>()),
                None => self.add_encoded(*group, packed.value(row))?,
            }
        }
        Ok(())
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let values = filtered(&values[0], filter)?;
        let encoded = values.as_binary_view_opt().map_or_else(|| Arc::clone(&values), unpack_numerics);
        Ok(vec![cast(&encoded, &DataType::Binary)?])
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let totals = emit_to.take_needed(&mut self.totals);
        if self.totals.is_empty() {
            self.large_bytes = 0;
        }

        let mut column = BinaryBuilder::with_capacity(totals.len(), 0);
        let mut bytes = Vec::new();
        for total in totals {
            bytes.clear();
            match total {
                GroupTotal::Empty => {}
                GroupTotal::Small(small) => small.encode(&mut bytes),
                GroupTotal::Large(large) => large.encode_into(&mut bytes).map_err(numeric_failure)?,
            }
            column.append_option((!bytes.is_empty()).then_some(&bytes));
        }
        Ok(vec![Arc::new(column.finish())])
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> Result<()> {
        self.add(states[0].as_binary::<i32>().iter(), groups, group_count)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        Ok(cast(&self.state(emit_to)?[0], &NUMERIC)?)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.totals.capacity() * size_of::<GroupTotal>() + self.large_bytes
    }
}

/// Replaces a value by NULL unless its row passes the filter.
fn filtered(values: &ArrayRef, filter: Option<&BooleanArray>) -> Result<ArrayRef> {
    let Some(filter) = filter else { return Ok(Arc::clone(values)) };
    let passes = if filter.nulls().is_some() { prep_null_mask_filter(filter) } else { filter.clone() };
    Ok(nullif(values, &not(&passes)?)?)
}
