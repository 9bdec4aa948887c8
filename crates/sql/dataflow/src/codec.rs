//! Rows as bytes: equal rows have equal bytes, and bytes stand in the order that was asked for.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, PrimitiveArray, RecordBatch, RecordBatchOptions, downcast_primitive,
};
use datafusion::arrow::datatypes::{DataType, Float32Type, Float64Type, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, Rows, SortField};

/// Columns of some types to bytes and back.
pub(crate) struct RowCodec {
    /// None: there are no columns; a row is no bytes.
    converter: Option<RowConverter>,
}

impl RowCodec {
    pub fn new(types: impl IntoIterator<Item = DataType>) -> Result<Self, ArrowError> {
        Self::sorted(types.into_iter().map(SortField::new).collect())
    }

    pub fn of_schema(schema: &SchemaRef) -> Result<Self, ArrowError> {
        Self::new(schema.fields().iter().map(|field| field.data_type().clone()))
    }

    /// Bytes that sort as the fields say.
    pub fn sorted(fields: Vec<SortField>) -> Result<Self, ArrowError> {
        let converter = if fields.is_empty() { None } else { Some(RowConverter::new(fields)?) };
        Ok(Self { converter })
    }

    pub fn encode(&self, columns: &[ArrayRef]) -> Result<Encoded, ArrowError> {
        let Some(converter) = &self.converter else { return Ok(Encoded { rows: None }) };
        let has_floats = columns.iter().any(|column| column.data_type().is_floating());
        let rows = match has_floats {
            true => converter.convert_columns(&columns.iter().map(with_one_zero).collect::<Vec<_>>()),
            false => converter.convert_columns(columns),
        };
        let rows = Some(rows?);
        Ok(Encoded { rows })
    }

    /// The columns of rows that this codec encoded.
    pub fn decode<'a>(&self, rows: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<ArrayRef>, ArrowError> {
        let Some(converter) = &self.converter else { return Ok(Vec::new()) };
        let parser = converter.parser();
        // The parser lends rows for as long as it lives.
        let rows: Vec<_> = rows.into_iter().map(|row| parser.parse(row)).collect();
        Ok(converter.convert_rows(rows)?.into_iter().map(clear_beneath_nulls).collect())
    }
}

/// Zero has two signs in floats, which are equal and have other bytes.
fn with_one_zero(column: &ArrayRef) -> ArrayRef {
    // What is added to it stays but for the sign of zero.
    match column.data_type() {
        DataType::Float64 => {
            Arc::new(column.as_primitive::<Float64Type>().unary::<_, Float64Type>(|value| value + 0.0))
        }
        DataType::Float32 => {
            Arc::new(column.as_primitive::<Float32Type>().unary::<_, Float32Type>(|value| value + 0.0))
        }
        _ => Arc::clone(column),
    }
}

/// What [`clear_beneath_nulls`] does, for all columns: aggregates of DataFusion leave what they began with there.
pub(crate) fn clear_batch_beneath_nulls(rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let count = rows.num_rows();
    let (schema, columns, _) = rows.into_parts();
    batch_of(&schema, columns.into_iter().map(clear_beneath_nulls).collect(), count)
}

/// The row format leaves the least of all values beneath a null; some of DataFusion's functions compute over it, and overflow.
fn clear_beneath_nulls(column: ArrayRef) -> ArrayRef {
    let Some(nulls) = column.nulls().filter(|nulls| nulls.null_count() > 0) else { return column };
    macro_rules! clear {
        ($type:ty) => {{
            let values = column.as_primitive::<$type>();
            let cleared =
                values.values().iter().zip(nulls).map(|(value, valid)| if valid { *value } else { Default::default() });
            let cleared = PrimitiveArray::<$type>::new(cleared.collect(), Some(nulls.clone()));
            Arc::new(cleared.with_data_type(column.data_type().clone()))
        }};
    }
    downcast_primitive! {
        column.data_type() => (clear),
        _ => column,
    }
}

/// Encoded rows, in the order of the columns they came from.
pub(crate) struct Encoded {
    rows: Option<Rows>,
}

impl Encoded {
    pub fn row(&self, index: usize) -> &[u8] {
        self.rows.as_ref().map_or(&[], |rows| rows.row(index).data())
    }
}

/// A batch of `columns`, also where there are none.
pub(crate) fn batch_of(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch, ArrowError> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)
}
