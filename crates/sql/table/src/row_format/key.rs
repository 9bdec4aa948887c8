//! Encodes primary keys as the bytes under which a stored table keeps its rows.
//!
//! The bytes are in Arrow's row format, which sorts like the values, so a range of keys is a range of bytes. Before
//! that, the values are normalized. Equal values such as 1.0 and 1.00 get equal bytes. All integers get 64 bits, so
//! that a change from `int` to `bigint` moves no row. A `uuid` becomes 16 bytes instead of its text.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, FixedSizeBinaryArray, new_empty_array};
use datafusion::arrow::datatypes::{DataType, Field, Int16Type, Int32Type, Int64Type};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, Rows, SortField};
use uuid::Uuid;

use super::values::{is_uuid, printed_uuid};
use crate::definition::TableDefinition;
use crate::table::comparable;

/// Encodes the primary keys of a table. Equal keys have equal bytes, also after an integer has become wider.
#[derive(Debug)]
pub struct PrimaryKeyFormat {
    fields: Vec<Field>,
    converter: RowConverter,
}

impl PrimaryKeyFormat {
    /// The table must have a primary key.
    pub fn of_table(table: &TableDefinition) -> Result<Self, ArrowError> {
        let fields = Vec::from_iter(table.primary_key.iter().map(|at| table.columns[*at].field()));
        let stored = fields.iter().map(|field| primary_key_values(&new_empty_array(field.data_type()), field));
        let converter = RowConverter::new(stored.map(|values| SortField::new(values.data_type().clone())).collect())?;
        Ok(Self { fields, converter })
    }

    /// Whether `other` gives each key the same bytes.
    pub(crate) fn encodes_like(&self, other: &Self) -> bool {
        let stored_type =
            |field: &Field| primary_key_values(&new_empty_array(field.data_type()), field).data_type().clone();
        self.fields.iter().map(stored_type).eq(other.fields.iter().map(stored_type))
    }

    /// `values` has one array for each column of the key, in the order of the key.
    pub fn encode(&self, values: &[ArrayRef]) -> Result<Rows, ArrowError> {
        let stored = |(values, field): (&ArrayRef, &Field)| primary_key_values(&comparable(values), field);
        self.converter.convert_columns(&Vec::from_iter(values.iter().zip(&self.fields).map(stored)))
    }
}

/// Gives the values of a column of a primary key the type in which they are stored. A `uuid` becomes its 16 bytes. Any
/// other text in its place becomes NULL, which no stored key has.
pub fn primary_key_values(values: &ArrayRef, field: &Field) -> ArrayRef {
    let Some(texts) = values.as_string_opt::<i32>().filter(|_| is_uuid(field)) else { return widened(values) };
    let uuids = texts.iter().map(|text| text.and_then(printed_uuid).map(Uuid::into_bytes));
    Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(uuids, 16).expect("a uuid has 16 bytes"))
}

/// Gives integers 64 bits, so that the bytes of a key stay the same when its column becomes wider.
pub fn widened(values: &ArrayRef) -> ArrayRef {
    match values.data_type() {
        DataType::Int16 => Arc::new(values.as_primitive::<Int16Type>().unary::<_, Int64Type>(i64::from)),
        DataType::Int32 => Arc::new(values.as_primitive::<Int32Type>().unary::<_, Int64Type>(i64::from)),
        _ => Arc::clone(values),
    }
}
