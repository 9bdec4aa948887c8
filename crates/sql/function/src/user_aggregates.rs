//! The aggregates of `CREATE AGGREGATE`, which apply a function to a state and each row in order. Such an aggregate is
//! called a *fold*, and one application of its function is a *step*.
//!
//! The arguments of a row are packed into one text, and the state is a text too: empty for NULL, `=` and a value, or `!`,
//! a SQLSTATE and a message. A failure is a state that never changes, and only [`FOLD_RESULT`] reports it. Views store
//! both texts, so they are part of the disk format.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, SchemaRef};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::logical_expr::expr::{WindowFunction, WindowFunctionDefinition};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, ColumnarValue, ScalarFunctionArgs, ScalarUDF, Signature, Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use daybook_text::{SqlError, sqlstate};

use crate::builder::Returns;
use crate::work_limit::check_interruption;
use crate::{Function, external, failure};

/// Packs its text arguments into the input of a fold.
pub const FOLD_INPUT: &str = "daybook_fold_input";
/// Returns the value of a state as text, or fails with its error.
pub const FOLD_RESULT: &str = "daybook_fold_result";

/// The number of steps that are evaluated together.
const BATCH_ROWS_MAX: usize = 1024;
/// A batch takes no further step once its states and inputs have this size.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The codes that a failed step keeps. Others become `DATA_EXCEPTION`.
const SQLSTATES: [&str; 6] = [
    sqlstate::EXTERNAL_ROUTINE_EXCEPTION,
    sqlstate::DIVISION_BY_ZERO,
    sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
    sqlstate::INVALID_TEXT_REPRESENTATION,
    sqlstate::INVALID_DATETIME_FORMAT,
    sqlstate::INVALID_PARAMETER_VALUE,
];

/// An aggregate from packed inputs to a state.
#[derive(Clone, Debug)]
pub struct Fold(pub Arc<FoldPlan>);

#[derive(Debug)]
pub struct FoldPlan {
    pub sql_name: String,
    /// The name in plans.
    pub call_name: String,
    /// Whether it is called with `OVER`. It then gets its inputs in order, and has a result after each.
    pub is_running: bool,
    /// The statements of the aggregate and of all functions that it calls.
    pub definition: String,
    pub initial_value: Option<String>,
    /// Text columns for the value of the state and for each argument.
    pub input: SchemaRef,
    /// Successive projections. The last returns the next value as text.
    pub stages: Vec<(SchemaRef, Vec<Arc<dyn PhysicalExpr>>)>,
    pub describe_error: fn(DataFusionError) -> SqlError,
}

/// Collects and sorts the inputs as `array_agg` does.
#[derive(Debug)]
struct Inputs {
    fold: Fold,
    sorted: Box<dyn Accumulator>,
}

/// The state of a call with `OVER`.
#[derive(Debug)]
struct Running {
    fold: Fold,
    state: String,
}

impl Fold {
    pub fn of(function: &AggregateUDF) -> Option<&Self> {
        function.inner().downcast_ref()
    }

    pub fn initial_state(&self) -> String {
        state_of(self.0.initial_value.as_deref())
    }

    /// Applies one step. An error of the function becomes the state. But one that depends on the machine, such as a
    /// lack of memory, is returned, because another run could succeed.
    pub fn next_state(&self, state: String, input: &str) -> Result<String> {
        if state.starts_with('!') {
            return Ok(state);
        }
        self.step(state.strip_prefix('='), input).or_else(|error| {
            let error = (self.0.describe_error)(error);
            if sqlstate::depends_on_machine(error.sqlstate) {
                return Err(external(error));
            }
            Ok(format!("!{} in aggregate \"{}\": {}", error.sqlstate, self.0.sql_name, error.message))
        })
    }

    /// Applies all of `inputs[n]` to `states[n]`, with the results and errors of [`Self::next_state`].
    ///
    /// Evaluating an expression has a fixed cost that is several times its cost per row. The steps of one state depend on
    /// each other, so each batch has the next step of many states.
    pub fn advance<'i>(&self, states: &mut [String], inputs: Vec<impl Iterator<Item = &'i str>>) -> Result<()> {
        let mut unfinished: VecDeque<_> = inputs.into_iter().enumerate().collect();
        while !unfinished.is_empty() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            for _ in 0..unfinished.len().min(BATCH_ROWS_MAX) {
                let Some((at, mut rest)) = unfinished.pop_front() else { break };
                let Some(input) = rest.next().filter(|_| !states[at].starts_with('!')) else { continue };
                unfinished.push_back((at, rest));
                batch.push((at, input));
                bytes += states[at].len() + input.len();
                if bytes >= BATCH_BYTES_MAX {
                    break;
                }
            }
            self.advance_once(states, &batch)?;
        }
        Ok(())
    }

    /// `batch` has the indexes of different states that have not failed, each with its next input.
    fn advance_once(&self, states: &mut [String], batch: &[(usize, &str)]) -> Result<()> {
        if batch.len() > 1 {
            let rows: Vec<_> = batch.iter().map(|&(at, input)| (states[at].strip_prefix('='), input)).collect();
            if let Ok(values) = self.next_values(&rows) {
                for (&(at, _), value) in batch.iter().zip(values.as_string::<i32>()) {
                    states[at] = state_of(value);
                }
                return Ok(());
            }
        }

        // The error of a batch does not identify its row, and can be caused by the size of the batch.
        for &(at, input) in batch {
            states[at] = self.next_state(std::mem::take(&mut states[at]), input)?;
        }
        Ok(())
    }

    fn step(&self, value: Option<&str>, input: &str) -> Result<String> {
        let values = self.next_values(&[(value, input)])?;
        Ok(state_of(values.as_string::<i32>().iter().flatten().next()))
    }

    /// Each row is the value of a state and an input. Returns a text for each.
    fn next_values(&self, rows: &[(Option<&str>, &str)]) -> Result<ArrayRef> {
        let mut texts: Vec<Vec<Option<&str>>> = vec![Vec::new(); self.0.input.fields().len()];
        for &(value, input) in rows {
            for (column, text) in texts.iter_mut().zip([value].into_iter().chain(unpack(input))) {
                column.push(text);
            }
        }
        let columns = texts.into_iter().map(|column| Arc::new(StringArray::from(column)) as ArrayRef).collect();
        let mut batch = RecordBatch::try_new(Arc::clone(&self.0.input), columns)?;

        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        for (schema, expressions) in &self.0.stages {
            let columns = expressions.iter().map(|expression| expression.evaluate(&batch)?.into_array(rows.len()));
            batch = RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Result<_>>()?, &options)?;
        }
        Ok(cast(batch.column(0), &DataType::Utf8)?)
    }
}

impl PartialEq for Fold {
    fn eq(&self, other: &Self) -> bool {
        self.0.definition == other.0.definition && self.0.is_running == other.0.is_running
    }
}

impl Eq for Fold {}

impl Hash for Fold {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.definition.hash(state);
    }
}

impl AggregateUDFImpl for Fold {
    fn name(&self) -> &str {
        &self.0.call_name
    }

    fn signature(&self) -> &Signature {
        static OF_TEXT: LazyLock<Signature> =
            LazyLock::new(|| Signature::exact(vec![DataType::Utf8], Volatility::Immutable));
        &OF_TEXT
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn default_value(&self, _: &DataType) -> Result<ScalarValue> {
        Ok(self.initial_state().into())
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if self.0.is_running {
            return Ok(Box::new(Running { fold: self.clone(), state: self.initial_state() }));
        }
        Ok(Box::new(Inputs { fold: self.clone(), sorted: array_agg_udaf().accumulator(args)? }))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        array_agg_udaf().state_fields(args)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::SoftRequirement
    }

    fn with_beneficial_ordering(self: Arc<Self>, _: bool) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self))
    }
}

impl Accumulator for Inputs {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.sorted.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.sorted.merge_batch(states)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.sorted.state()
    }

    fn size(&self) -> usize {
        self.sorted.size()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let list = self.sorted.evaluate()?.to_array()?;
        let mut state = self.fold.initial_state();
        for input in list.as_list::<i32>().values().as_string::<i32>().iter().flatten() {
            state = self.fold.next_state(state, input)?;
            check_interruption().map_err(external)?;
        }
        Ok(state.into())
    }
}

impl Accumulator for Running {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for input in values[0].as_string::<i32>().iter().flatten() {
            self.state = self.fold.next_state(std::mem::take(&mut self.state), input)?;
        }
        Ok(())
    }

    /// Two states cannot be combined. A view calls this on a new accumulator, to continue after a stored row.
    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        states[0].as_string::<i32>().value(0).clone_into(&mut self.state);
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.state.capacity()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.state.clone().into())
    }
}

/// The aggregate of `call`, if a user has defined it.
pub fn fold_of_window(call: &WindowFunction) -> Option<&Fold> {
    match &call.fun {
        WindowFunctionDefinition::AggregateUDF(function) => Fold::of(function),
        WindowFunctionDefinition::WindowUDF(_) => None,
    }
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let text: Returns = |_, _| Ok(Arc::new(Field::new("value", DataType::Utf8, true)));
    let one = Signature::exact(vec![DataType::Utf8], Volatility::Immutable);
    let several = Signature::variadic(vec![DataType::Utf8], Volatility::Immutable);
    vec![
        Function::new(FOLD_INPUT, several, text, |args, _| pack(&args)).build(),
        Function::new(FOLD_RESULT, one, text, |args, _| result(&args)).build(),
    ]
}

fn state_of(value: Option<&str>) -> String {
    value.map(|value| format!("={value}")).unwrap_or_default()
}

/// Writes each argument as its length in bytes, a colon and its text. NULL is only the colon.
fn pack(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let mut rows = vec![String::new(); args.number_rows];
    for column in &args.args {
        let column = cast(&column.to_array(args.number_rows)?, &DataType::Utf8)?;
        for (row, text) in rows.iter_mut().zip(column.as_string::<i32>()) {
            let length = text.map(|text| text.len().to_string()).unwrap_or_default();
            row.extend([&length[..], ":", text.unwrap_or_default()]);
        }
    }
    Ok(ColumnarValue::Array(Arc::new(StringArray::from(rows))))
}

fn unpack(mut input: &str) -> impl Iterator<Item = Option<&str>> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_once(':')?;
        let (text, rest) = rest.split_at_checked(length.parse().unwrap_or(0))?;
        input = rest;
        Some((!length.is_empty()).then_some(text))
    })
}

fn result(args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let states = cast(&args.args[0].to_array(args.number_rows)?, &DataType::Utf8)?;
    let values = states.as_string::<i32>().iter().map(Option::unwrap_or_default).map(|state| {
        let Some((code, message)) = state.strip_prefix('!').and_then(|error| error.split_once(' ')) else {
            return Ok(state.strip_prefix('='));
        };
        Err(failure(SQLSTATES.into_iter().find(|known| *known == code).unwrap_or(sqlstate::DATA_EXCEPTION), message))
    });
    Ok(ColumnarValue::Array(Arc::new(values.collect::<Result<StringArray>>()?)))
}
