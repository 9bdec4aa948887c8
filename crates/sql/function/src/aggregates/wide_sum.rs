//! Keeps the sum of large decimals from overflowing silently.
//!
//! DataFusion adds 128-bit decimals in 128 bits, and a result of more than 38 digits wraps around. [`WideSum`] wraps
//! its accumulator, so that it adds in 256 bits. A result that does not fit 38 digits is then an error. `aggregates.rs`
//! chooses the calls that need this.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray};
use datafusion::arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Decimal128Type, Decimal256Type, DecimalType, Field,
    FieldRef, i256,
};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};

/// The field of the intermediate sum. A result with a smaller precision already has ten digits more than its argument.
pub(super) fn field(result: &Field) -> Option<FieldRef> {
    let DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale) = *result.data_type() else { return None };
    Some(Arc::new(result.clone().with_data_type(DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale))))
}

/// Converts the arguments and results of an accumulator for [`field`].
#[derive(Debug)]
pub(super) struct WideSum<A>(pub A);

impl Accumulator for WideSum<Box<dyn Accumulator>> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(&widen(values)?)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.retract_batch(&widen(values)?)
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.supports_retract_batch()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&narrow(&self.0.evaluate()?.to_array()?)?, 0)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

impl GroupsAccumulator for WideSum<Box<dyn GroupsAccumulator>> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        self.0.update_batch(&widen(values)?, groups, filter, group_count)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        self.0.convert_to_state(&widen(values)?, filter)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        narrow(&self.0.evaluate(emit_to)?)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.0.state(emit_to)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> Result<()> {
        self.0.merge_batch(states, groups, group_count)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

fn widen(values: &[ArrayRef]) -> Result<[ArrayRef; 1]> {
    let values = values[0].as_primitive::<Decimal128Type>();
    let wide = values.unary::<_, Decimal256Type>(i256::from_i128);
    Ok([Arc::new(wide.with_precision_and_scale(DECIMAL256_MAX_PRECISION, values.scale())?)])
}

fn narrow(sums: &ArrayRef) -> Result<ArrayRef> {
    let sums = sums.as_primitive::<Decimal256Type>();
    let narrow = sums.try_unary::<_, Decimal128Type, _>(|sum| {
        let sum =
            sum.to_i128().filter(|sum| Decimal128Type::is_valid_decimal_precision(*sum, DECIMAL128_MAX_PRECISION));
        sum.ok_or_else(|| exec_datafusion_err!("value overflows numeric format"))
    })?;
    Ok(Arc::new(narrow.with_precision_and_scale(DECIMAL128_MAX_PRECISION, sums.scale())?))
}
