//! Describes the rows of a view that can be wrong or missing because an expression has failed for an input row (a
//! *failing row*). Only reads of these rows have to fail. Each operator declares with an `Effect` which values it
//! passes on, so the description can be followed from the failure to the result.
//!
//! In `SELECT customer, sum(cents * quantity) FROM lines GROUP BY customer`, a line of Eve can overflow. Her total is then
//! unknown, but all other totals are right. The affected rows are those with `customer = 'eve'`.
//!
//! Invariant: whatever value the failed expression had, each row that would differ has all the known values. It is
//! therefore always safe to forget a value, and an operator that declares no [`Effect`] forgets all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, AsArray, NullArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use daybook_types::codec::Codec;

use crate::codec::{RowCodec, batch_of};
use crate::{DataflowError, evaluate_rows};

/// A view does not store longer values.
const VALUE_BYTES_MAX: usize = 512;

/// The rows that have given values in some columns. The default has no values, and so includes all rows.
///
/// The values are in Arrow's row format. Each method that takes a schema needs that of these rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Codec)]
pub struct AffectedRows(Arc<BTreeMap<usize, Bytes>>);

/// What is known about the output rows that one input row of an operator can add, remove or change.
#[derive(Clone, Debug)]
pub enum Effect {
    Unknown,
    /// They begin with the columns of the input row.
    SameColumns,
    /// They equal the input row, and there are none unless it satisfies this condition.
    Filter(Arc<dyn PhysicalExpr>),
    /// The output columns with these indexes have the values of these expressions over the input row.
    Columns(Vec<(usize, Arc<dyn PhysicalExpr>)>),
}

impl AffectedRows {
    /// The known values, with the indexes of their columns.
    pub fn values(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.0.iter().map(|(column, value)| (*column, &value[..]))
    }

    pub fn value(&self, column: usize) -> Option<&[u8]> {
        self.0.get(&column).map(|value| &value[..])
    }

    /// The values of `columns` as one row in Arrow's row format, if all are known.
    pub fn key(&self, columns: &[usize]) -> Option<Vec<u8>> {
        let values: Option<Vec<_>> = columns.iter().map(|column| self.value(*column)).collect();
        values.map(|values| values.concat())
    }

    /// Forgets the values of the columns that `is_kept` does not accept.
    pub fn with_columns(&self, is_kept: impl Fn(usize) -> bool) -> Self {
        self.renumbered(|column| is_kept(column).then_some(column))
    }

    /// Moves each value to another column of the same type, or forgets it.
    pub fn renumbered(&self, new_index: impl Fn(usize) -> Option<usize>) -> Self {
        Self(Arc::new(self.0.iter().filter_map(|(column, value)| Some((new_index(*column)?, value.clone()))).collect()))
    }

    /// The affected rows in the output of an operator that gets these rows. `None` if there are none.
    pub fn after(&self, effect: &Effect, input: &Schema, output: &Schema) -> Result<Option<Self>, DataflowError> {
        match effect {
            Effect::Unknown => Ok(Some(Self::default())),
            Effect::SameColumns => Ok(Some(self.clone())),
            Effect::Filter(condition) => Ok((self.satisfy(condition, input)? != Some(false)).then(|| self.clone())),
            Effect::Columns(columns) => {
                let mut values = BTreeMap::new();
                for (column, expression) in columns {
                    let value = self.encoded_result(expression, input, output.field(*column).data_type())?;
                    values.extend(value.map(|value| (*column, value)));
                }
                Ok(Some(Self(Arc::new(values))))
            }
        }
    }

    /// Whether `condition` is true for all these rows or for none. `None` if the known values do not decide that.
    pub fn satisfy(&self, condition: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Result<Option<bool>, DataflowError> {
        let binary = condition.downcast_ref::<BinaryExpr>();
        let Some(binary) = binary.filter(|binary| matches!(binary.op(), Operator::And | Operator::Or)) else {
            let result = self.evaluate(condition, schema)?;
            return Ok(result.and_then(|result| Some(result.as_boolean_opt()?.iter().next()? == Some(true))));
        };

        let deciding = Some(*binary.op() == Operator::Or);
        let left = self.satisfy(binary.left(), schema)?;
        if left == deciding {
            return Ok(left);
        }
        let right = self.satisfy(binary.right(), schema)?;
        Ok(if right == deciding { right } else { left.and(right) })
    }

    /// The rows that equal the only one of `row`.
    pub fn equal_to(row: &RecordBatch) -> Self {
        let values = row.columns().iter().enumerate().filter_map(|(column, value)| Some((column, encode(value)?)));
        Self(Arc::new(values.collect()))
    }

    /// Forgets the values that are too long to be stored.
    pub fn without_long_values(&self) -> Self {
        self.with_columns(|column| self.0[&column].len() <= VALUE_BYTES_MAX)
    }

    fn encoded_result(
        &self,
        expression: &Arc<dyn PhysicalExpr>,
        schema: &Schema,
        result_type: &DataType,
    ) -> Result<Option<Bytes>, DataflowError> {
        // The planner's function `representative` returns its last argument, so the other one need not be known.
        let call = expression.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.name() == "representative");
        let expression = call.and_then(|call| call.args().last()).unwrap_or(expression);

        if let Some(column) = column_index(expression) {
            return Ok(self.0.get(&column).filter(|_| schema.field(column).data_type() == result_type).cloned());
        }
        let result = self.evaluate(expression, schema)?;
        Ok(result.filter(|result| result.data_type() == result_type).as_ref().and_then(encode))
    }

    /// `None` if `expression` reads an unknown value, or fails.
    fn evaluate(&self, expression: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Result<Option<ArrayRef>, DataflowError> {
        let unused_field = Arc::new(Field::new("", DataType::Null, true));
        let unused_column: ArrayRef = Arc::new(NullArray::new(1));
        let mut fields = vec![unused_field; schema.fields().len()];
        let mut columns = vec![unused_column; fields.len()];

        for column in collect_columns(expression).iter().map(Column::index) {
            let Some(value) = self.value(column) else { return Ok(None) };
            let field = schema.field(column);
            columns[column] = RowCodec::new([field.data_type().clone()])?.decode([value])?.remove(0);
            fields[column] = Arc::new(field.clone().with_nullable(true));
        }

        let Ok(row) = batch_of(&Arc::new(Schema::new(fields)), columns, 1) else { return Ok(None) };
        let (result, failed) = evaluate_rows(expression, &row)?;
        Ok(failed.is_empty().then_some(result))
    }
}

impl Effect {
    /// Copies columns. Each pair has the index in the output, and then that in the input.
    pub fn copying(columns: impl Iterator<Item = (usize, usize)>) -> Self {
        Self::Columns(columns.map(|(output, input)| (output, column(input))).collect())
    }

    /// For an operator whose output begins with the values of `expressions`.
    pub(crate) fn computing(expressions: &[Arc<dyn PhysicalExpr>]) -> Self {
        Self::Columns(expressions.iter().cloned().enumerate().collect())
    }

    /// For an operator whose output begins with its input columns, and in which a row can affect all rows with its `keys`.
    pub(crate) fn within_partition(keys: &[Arc<dyn PhysicalExpr>]) -> Self {
        Self::copying(keys.iter().filter_map(column_index).map(|column| (column, column)))
    }
}

pub(crate) fn column(index: usize) -> Arc<dyn PhysicalExpr> {
    Arc::new(Column::new("", index))
}

pub(crate) fn column_index(expression: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expression.downcast_ref::<Column>().map(Column::index)
}

/// A float is never known, because a key of 0 also stands for -0.
fn encode(value: &ArrayRef) -> Option<Bytes> {
    if value.data_type().is_floating() {
        return None;
    }
    let encoded = RowCodec::new([value.data_type().clone()]).ok()?.encode(std::slice::from_ref(value)).ok()?;
    Some(Bytes::copy_from_slice(encoded.row(0)))
}
