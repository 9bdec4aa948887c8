//! Converts between Arrow columns and the bytes in which operators keep rows and keys.
//!
//! The bytes have Arrow's row format. Equal rows have equal bytes, and the bytes sort in the requested order. So
//! operators can hash, compare and store rows of any types without decoding them. In a key, the float -0 is encoded as
//! 0, because SQL treats the two as equal.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, PrimitiveArray, RecordBatch, RecordBatchOptions, downcast_primitive,
};
use datafusion::arrow::datatypes::{DataType, Float32Type, Float64Type, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, Rows, SortField};

/// Converts columns of fixed types to and from bytes.
pub(crate) struct RowCodec {
    /// `None` if there are no columns; each row is then empty.
    converter: Option<RowConverter>,
    /// The number of leading columns in which -0 is encoded as 0.
    keys: usize,
}

impl RowCodec {
    pub fn new(types: impl IntoIterator<Item = DataType>) -> Result<Self, ArrowError> {
        Self::sorted(types.into_iter().map(SortField::new).collect())
    }

    pub fn of_schema(schema: &SchemaRef) -> Result<Self, ArrowError> {
        Self::new(schema.fields().iter().map(|field| field.data_type().clone()))
    }

    /// Creates a codec whose bytes sort in the order given by `fields`.
    pub fn sorted(fields: Vec<SortField>) -> Result<Self, ArrowError> {
        let converter = if fields.is_empty() { None } else { Some(RowConverter::new(fields)?) };
        Ok(Self { converter, keys: 0 })
    }

    /// Encodes the first `keys` columns for comparison. The others are values that must be returned unchanged.
    pub fn with_keys(self, keys: usize) -> Self {
        Self { keys, ..self }
    }

    pub fn encode(&self, columns: &[ArrayRef]) -> Result<Encoded, ArrowError> {
        let Some(converter) = &self.converter else { return Ok(Encoded { rows: None }) };
        let (keys, values) = columns.split_at(self.keys.min(columns.len()));
        let has_floats = keys.iter().any(|column| column.data_type().is_floating());
        let rows = match has_floats {
            true => converter
                .convert_columns(&keys.iter().map(with_one_zero).chain(values.iter().cloned()).collect::<Vec<_>>()),
            false => converter.convert_columns(columns),
        };
        let rows = Some(rows?);
        Ok(Encoded { rows })
    }

    /// The columns of rows that this codec encoded.
    pub fn decode<'a>(&self, rows: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<ArrayRef>, ArrowError> {
        let Some(converter) = &self.converter else { return Ok(Vec::new()) };
        let parser = converter.parser();
        let rows = rows.into_iter().map(|row| parser.parse(row));
        Ok(converter.convert_rows(rows)?.into_iter().map(clear_beneath_nulls).collect())
    }
}

/// Normalizes -0.0 to 0.0: the two are equal but have different bytes.
pub fn with_one_zero(column: &ArrayRef) -> ArrayRef {
    // Adding 0.0 changes only the sign of a negative zero.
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

/// Applies [`clear_beneath_nulls`] to all columns. DataFusion's aggregates leave their initial value in null slots.
pub(crate) fn clear_batch_beneath_nulls(rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let count = rows.num_rows();
    let (schema, columns, _) = rows.into_parts();
    batch_of(&schema, columns.into_iter().map(clear_beneath_nulls).collect(), count)
}

/// The row format leaves the minimum value in null slots. Some DataFusion functions compute on those slots and
/// overflow.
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
    #[inline]
    pub fn row(&self, index: usize) -> &[u8] {
        self.rows.as_ref().map_or(&[], |rows| rows.row(index).data())
    }
}

/// Builds a batch from `columns`, which may be empty.
pub(crate) fn batch_of(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch, ArrowError> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)
}
