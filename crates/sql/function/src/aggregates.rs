//! Corrects DataFusion's built-in aggregates where they lose digits or the order of their values, or are slow with many
//! groups. For example, its `sum` of 38-digit decimals can wrap around, and its `array_agg … ORDER BY` needs one
//! accumulator for each group.
//!
//! [`accurate`] wraps such an aggregate under its own name. For each call, the wrapper either uses DataFusion's
//! accumulator, or one from the folder `aggregates/`.
//!
//! The *typing pass* is the stage of the planner that gives each expression PostgreSQL's type and function.

mod distinct_count;
mod group_lists;
mod moving;
mod numeric_sum;
mod ordered;
mod percentile;
mod variance;
mod wide_sum;

use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::FunctionRegistry;
use datafusion::execution::session_state::SessionState;
use datafusion::functions_aggregate::average::avg_udaf;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Coercion, GroupsAccumulator, ReversedUDAF, Signature, TypeSignature,
    TypeSignatureClass, Volatility,
};

use distinct_count::DistinctCount;
use moving::Recomputed;
pub use numeric_sum::NUMERIC_SUM;
use ordered::Ordered;
pub use variance::spread;
use wide_sum::WideSum;

/// The aggregates whose result depends on the order of their values.
pub const ORDERED_AGGREGATES: [&str; 2] = ["array_agg", "string_agg"];

/// The aggregates that add up their arguments, besides `regr_…`.
const SUMMING: [&str; 10] =
    ["sum", "bit_xor", "avg", "var", "var_pop", "stddev", "stddev_pop", "covar_samp", "covar_pop", "corr"];

pub(crate) fn register(state: &mut SessionState) {
    let corrected = state.aggregate_functions().iter().filter(|(name, _)| {
        SUMMING.iter().chain(&ORDERED_AGGREGATES).any(|own| own == name) || name.starts_with("regr_")
    });
    let functions: Vec<_> = corrected.map(|(_, function)| accurate(Arc::clone(function))).collect();
    for function in functions.into_iter().chain([percentile::aggregate()]) {
        state.register_udaf(function).expect("a state takes every aggregate function");
    }
    state.register_udf(percentile::rounding()).expect("a state takes every scalar function");
}

pub fn accurate(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::new_from_impl(Accurate(function)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Accurate(Arc<AggregateUDF>);

impl Accurate {
    /// The field to accumulate in, if `result` could overflow.
    fn wide(&self, result: &FieldRef) -> Option<FieldRef> {
        wide_sum::field(result).filter(|_| self.0.name() == "sum")
    }

    /// Whether [`Ordered`] computes a call with this number of sort keys.
    fn is_ordered(&self, sort_keys: usize, is_distinct: bool) -> bool {
        ORDERED_AGGREGATES.contains(&self.name()) && sort_keys > 0 && !is_distinct
    }

    /// The type of the values, if [`DistinctCount`] computes the call.
    fn counted_type<'a>(&self, args: &AccumulatorArgs<'a>) -> Option<&'a DataType> {
        DistinctCount::value_type(args).filter(|_| self.name() == "count")
    }
}

impl AggregateUDFImpl for Accurate {
    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if self.is_ordered(args.order_bys.len(), args.is_distinct) {
            return Ok(Box::new(Ordered::new(&args)?));
        }
        let Some(return_field) = self.wide(&args.return_field) else { return self.0.accumulator(args) };
        Ok(Box::new(WideSum(self.0.accumulator(AccumulatorArgs { return_field, ..args })?)))
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn GroupsAccumulator>> {
        if self.is_ordered(args.order_bys.len(), args.is_distinct) {
            return Ok(Box::new(Ordered::new(&args)?));
        }
        if let Some(value_type) = self.counted_type(&args) {
            return Ok(Box::new(DistinctCount::new(value_type)?));
        }
        let Some(return_field) = self.wide(&args.return_field) else { return self.0.create_groups_accumulator(args) };
        Ok(Box::new(WideSum(self.0.create_groups_accumulator(AccumulatorArgs { return_field, ..args })?)))
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        // `bit_xor` would be 0 instead of NULL after its last value has left the frame.
        if args.return_field.data_type().is_floating() || self.name() == "bit_xor" {
            return Ok(Box::new(Recomputed::new(Arc::clone(&self.0), &args)));
        }
        let Some(return_field) = self.wide(&args.return_field) else { return self.0.create_sliding_accumulator(args) };
        Ok(Box::new(WideSum(self.0.create_sliding_accumulator(AccumulatorArgs { return_field, ..args })?)))
    }

    fn state_fields(&self, mut args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        if self.is_ordered(args.ordering_fields.len(), args.is_distinct) {
            return Ok(ordered::state_fields(&args));
        }
        args.return_field = self.wide(&args.return_field).unwrap_or(args.return_field);
        self.0.state_fields(args)
    }

    fn name(&self) -> &str {
        self.0.inner().name()
    }

    fn aliases(&self) -> &[String] {
        self.0.inner().aliases()
    }

    fn signature(&self) -> &Signature {
        // The typing pass replaces an average of intervals by sums.
        static OF_AVG: LazyLock<Signature> = LazyLock::new(|| {
            let interval = TypeSignature::Coercible(vec![Coercion::new_exact(TypeSignatureClass::Interval)]);
            Signature::one_of(vec![avg_udaf().signature().type_signature.clone(), interval], Volatility::Immutable)
        });
        if self.name() == "avg" { &OF_AVG } else { self.0.inner().signature() }
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.0.inner().coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match (self.name(), types) {
            ("avg", [kind @ DataType::Interval(_)]) => Ok(kind.clone()),
            _ => self.0.inner().return_type(types),
        }
    }

    fn return_field(&self, arguments: &[FieldRef]) -> Result<FieldRef> {
        match arguments {
            [interval] if self.name() == "avg" && matches!(interval.data_type(), DataType::Interval(_)) => {
                Ok(Arc::new(Field::new(self.name(), interval.data_type().clone(), true)))
            }
            _ => self.0.inner().return_field(arguments),
        }
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        self.0.inner().default_value(data_type)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        if self.is_ordered(args.order_bys.len(), args.is_distinct) || self.counted_type(&args).is_some() {
            return true;
        }
        // `bit_xor` would ignore DISTINCT.
        !(self.name() == "bit_xor" && args.is_distinct) && self.0.inner().groups_accumulator_supported(args)
    }

    /// The optimizer asks this when it chooses whether a `GROUP BY` removes the duplicates of a call.
    fn groups_accumulator_supported_for_types(&self, types: &[DataType], is_distinct: bool) -> Option<bool> {
        self.0.inner().groups_accumulator_supported_for_types(types, is_distinct).filter(|_| self.name() == "count")
    }

    /// An ordered aggregate sorts each group, so its input does not need to be sorted.
    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        if ORDERED_AGGREGATES.contains(&self.name()) {
            AggregateOrderSensitivity::Beneficial
        } else {
            self.0.inner().order_sensitivity()
        }
    }

    /// The accumulators sort their values themselves.
    fn with_beneficial_ordering(self: Arc<Self>, _: bool) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self))
    }

    /// In a window or with DISTINCT, DataFusion would read the rows backwards without reversing the result.
    fn reverse_expr(&self) -> ReversedUDAF {
        if ORDERED_AGGREGATES.contains(&self.name()) {
            ReversedUDAF::NotSupported
        } else {
            self.0.inner().reverse_expr()
        }
    }
}
