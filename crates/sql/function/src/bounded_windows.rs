//! Bounds the time and the memory of an aggregate over a window.
//!
//! DataFusion computes a whole partition in one call. With `avg(x) OVER (ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING)`,
//! its time grows with the square of the rows, and with `array_agg`, so does its result. The only code of ours that it calls
//! for each row is the accumulator. So that one notices an interruption, and announces the size of its results.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::expr::{Alias, WindowFunctionParams};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Expr, ReversedUDAF, SetMonotonicity, Signature, WindowFrameBound,
    WindowFrameUnits, WindowFunctionDefinition,
};

use crate::external;
use crate::work_limit::{check_growth, check_interruption, check_memory};

/// The results grow by at most this much between two announcements.
const UNANNOUNCED_BYTES_MAX: usize = 1 << 20;
/// A copy of such a value for each row is no larger than an ordinary column.
const SHORT_VALUE_BYTES_MAX: usize = 1024;

/// What happens to the results of a window function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WindowResults {
    /// They leave batch by batch, and the limits of the statement apply between two rows.
    Streamed,
    /// All of them stay in memory, as in a step of a materialized view.
    Collected,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Bounded {
    function: Arc<AggregateUDF>,
    results: WindowResults,
    /// Whether the frame is the whole partition, so that one result is copied for all rows.
    is_copied: bool,
}

#[derive(Debug)]
struct BoundedAccumulator {
    inner: Box<dyn Accumulator>,
    call: Bounded,
    rows: usize,
    bytes: usize,
    announced_bytes: usize,
}

/// Returns a call with the same name and the same values. Apply it directly before `call` is made a physical expression.
pub fn bounded_window(call: Expr, results: WindowResults) -> Expr {
    match call {
        Expr::Alias(alias) => Expr::Alias(Alias { expr: Box::new(bounded_window(*alias.expr, results)), ..alias }),
        Expr::WindowFunction(mut call) => {
            let is_copied = has_whole_partition(&call.params);
            if let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun {
                *function = Bounded { function: Arc::clone(function), results, is_copied }.build();
            }
            Expr::WindowFunction(call)
        }
        other => other,
    }
}

fn has_whole_partition(WindowFunctionParams { window_frame: frame, order_by, .. }: &WindowFunctionParams) -> bool {
    let are_all_peers = frame.units != WindowFrameUnits::Rows && order_by.is_empty();
    [&frame.start_bound, &frame.end_bound]
        .into_iter()
        .all(|bound| are_all_peers || WindowFrameBound::is_unbounded(bound))
}

impl Bounded {
    fn build(self) -> Arc<AggregateUDF> {
        Arc::new(AggregateUDF::new_from_impl(self))
    }

    fn around(&self, inner: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
        Box::new(BoundedAccumulator { inner, call: self.clone(), rows: 0, bytes: 0, announced_bytes: 0 })
    }
}

impl AggregateUDFImpl for Bounded {
    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(self.around(self.function.accumulator(args)?))
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(self.around(self.function.create_sliding_accumulator(args)?))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.function.reverse_udf() {
            ReversedUDAF::Reversed(function) => ReversedUDAF::Reversed(Self { function, ..*self }.build()),
            other => other,
        }
    }

    fn name(&self) -> &str {
        self.function.name()
    }

    fn window_function_schema_name(&self, params: &WindowFunctionParams) -> Result<String> {
        self.function.window_function_schema_name(params)
    }

    fn signature(&self) -> &Signature {
        self.function.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.function.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.function.return_type(types)
    }

    fn return_field(&self, arguments: &[FieldRef]) -> Result<FieldRef> {
        self.function.return_field(arguments)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.function.state_fields(args)
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        self.function.default_value(data_type)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.function.order_sensitivity()
    }

    fn set_monotonicity(&self, data_type: &DataType) -> SetMonotonicity {
        self.function.inner().set_monotonicity(data_type)
    }
}

impl Accumulator for BoundedAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.rows += values.first().map_or(0, Array::len);
        self.inner.update_batch(values)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        check_interruption().map_err(external)?;
        let value = self.inner.evaluate()?;
        let name = self.call.function.name();

        let bytes = variable_bytes(&value)?;
        if self.call.is_copied && bytes > SHORT_VALUE_BYTES_MAX {
            check_growth(name, [bytes.saturating_mul(self.rows)]).map_err(external)?;
        }

        self.bytes += bytes;
        if self.call.results == WindowResults::Collected && self.bytes > self.announced_bytes + UNANNOUNCED_BYTES_MAX {
            check_memory(name, self.bytes).map_err(external)?;
            self.announced_bytes = self.bytes;
        }
        Ok(value)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.inner.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.inner.merge_batch(states)
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}

/// The size of a list or a text, and 0 for a value of a fixed size. The elements of a list can be a slice of a large array.
fn variable_bytes(value: &ScalarValue) -> Result<usize> {
    Ok(match value {
        ScalarValue::List(list) => list.values().to_data().get_slice_memory_size()?,
        other => other.size().saturating_sub(size_of::<ScalarValue>()),
    })
}
