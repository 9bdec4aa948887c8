//! The functions with which the planner expresses joins at a time: `ASOF JOIN` and `FOR SYSTEM_TIME AS OF`. Such a join
//! finds, for example, the price that a product had at the time of each order.
//!
//! DataFusion has no such join. So its condition first gets a call that only *marks* it, and that fails if it is ever
//! computed. `sql/query/src/as_of_joins.rs` then replaces the join by a window over the rows of both sides in the order
//! of time. There, [`latest`] gives each order the last price before it.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, UInt64Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{Expr, PartitionEvaluator, ScalarUDF, Signature, Volatility, WindowUDF, WindowUDFImpl};
use daybook_text::sqlstate;

use crate::builder::{Call, Returns};
use crate::{Function, failure};

/// Marks the condition of an `ASOF` join. Its argument has no meaning.
pub const ASOF_MARK: &str = "daybook_asof";
/// Marks the condition of a join with `FOR SYSTEM_TIME AS OF`. Its argument is the time.
pub const SYSTEM_TIME_MARK: &str = "daybook_system_time";

/// A window call: `value` in the last row up to the current one for which `is_present` is true.
pub fn latest(value: Expr, is_present: Expr) -> Expr {
    WindowUDF::new_from_impl(Latest(Signature::any(2, Volatility::Immutable))).call(vec![value, is_present])
}

/// Returns `value`, or fails if `is_unfit` is true. That flag says that the joined record has a value which does not
/// fit its column, so `value` is only a placeholder.
pub fn unless_unfit(value: Expr, is_unfit: Expr) -> Expr {
    let call: Call = |args, _| unless(&args, "the version of the joined row has a value that does not fit its column");
    guard("daybook_unless_unfit", call).call(vec![value, is_unfit])
}

/// Returns `value`, or fails if `is_unknown` is true. That flag says that the joined row is needed at a time before a
/// source first copied it.
pub fn unless_unknown(value: Expr, is_unknown: Expr) -> Expr {
    let call: Call = |args, _| {
        let message = "FOR SYSTEM_TIME AS OF needs a row at a time before its capture began; for the table before that \
                       clause, run ALTER TABLE … SET (before_capture = 'first_copy') to use the copied row for all \
                       earlier times, or 'no_match' to find none";
        unless(&args, message)
    };
    guard("daybook_unless_unknown", call).call(vec![value, is_unknown])
}

fn guard(name: &'static str, call: Call) -> Arc<ScalarUDF> {
    let returns: Returns = |args, _| Ok(Arc::clone(&args.arg_fields[0]));
    Function::new(name, Signature::any(2, Volatility::Immutable), returns, call).build()
}

fn unless(
    args: &datafusion::logical_expr::ScalarFunctionArgs,
    message: &str,
) -> datafusion::common::Result<datafusion::logical_expr::ColumnarValue> {
    if datafusion::common::cast::as_boolean_array(&args.args[1].to_array(args.number_rows)?)?.true_count() > 0 {
        return Err(failure(sqlstate::DATA_EXCEPTION, message));
    }
    Ok(args.args[0].clone())
}

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let returns: Returns = |_, _| Ok(Arc::new(Field::new("mark", DataType::Boolean, false)));
    let call: Call = |_, _| Err(failure(sqlstate::FEATURE_NOT_SUPPORTED, "a join at a time is not supported here"));
    let mark = |name| Function::new(name, Signature::any(1, Volatility::Immutable), returns, call).build();
    vec![mark(ASOF_MARK), mark(SYSTEM_TIME_MARK)]
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Latest(Signature);

impl WindowUDFImpl for Latest {
    /// The dataflow recognizes this function by its name.
    fn name(&self) -> &str {
        "asof_value"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn partition_evaluator(&self, _: PartitionEvaluatorArgs<'_>) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(LatestValues))
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(args.name(), args.input_fields()[0].data_type().clone(), true)))
    }
}

#[derive(Debug)]
struct LatestValues;

impl PartitionEvaluator for LatestValues {
    fn evaluate_all(&mut self, values: &[ArrayRef], _rows: usize) -> Result<ArrayRef> {
        let mut latest = None;
        let indexes = values[1].as_boolean().iter().zip(0_u64..).map(|(is_present, at)| {
            latest = if is_present == Some(true) { Some(at) } else { latest };
            latest
        });
        Ok(take(&values[0], &indexes.collect::<UInt64Array>(), None)?)
    }
}
