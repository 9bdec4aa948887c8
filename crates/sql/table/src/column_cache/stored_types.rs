//! Converts between the Arrow types of a relation and the types that its columns have in the Parquet files of the
//! column cache.
//!
//! In a file, the columns are called `c0`, `c1` and so on, and have no metadata. So the files stay valid when a column
//! is renamed. An interval is stored as its 16 bytes, because Parquet's own type for it has only milliseconds. A
//! relation with a type that cannot be stored exactly is not cached.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayData, ArrayRef, Decimal128Array, Decimal256Array, make_array};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields, IntervalUnit, Schema, SchemaRef, TimeUnit};
use datafusion::arrow::error::ArrowError;
use xxhash_rust::xxh3::xxh3_64;

/// The schema of the files for a relation with this schema. `None` if a column cannot be stored.
pub(crate) fn stored_schema(schema: &Schema) -> Option<SchemaRef> {
    Some(Arc::new(Schema::new(stored_fields(schema.fields())?)))
}

pub(crate) fn hash_of_types(stored: &Schema) -> u64 {
    let types = Vec::from_iter(stored.fields().iter().map(|field| field.data_type().to_string()));
    xxh3_64(types.join(";").as_bytes())
}

/// The same values with the stored type of their type, or the reverse.
pub(crate) fn with_type(values: &ArrayRef, data_type: &DataType) -> Result<ArrayRef, ArrowError> {
    if values.data_type() == data_type {
        return Ok(Arc::clone(values));
    }
    data_with_type(values.to_data(), data_type).map(make_array)
}

/// Fails if a decimal has more digits than its type declares. Parquet stores only as many bytes as the precision needs,
/// so it would change that value.
pub(crate) fn check_precision(data: &ArrayData) -> Result<(), ArrowError> {
    match data.data_type() {
        DataType::Decimal128(digits, _) => Decimal128Array::from(data.clone()).validate_decimal_precision(*digits),
        DataType::Decimal256(digits, _) => Decimal256Array::from(data.clone()).validate_decimal_precision(*digits),
        _ => data.child_data().iter().try_for_each(check_precision),
    }
}

/// Whether values of these types are stored in the same way.
pub(crate) fn is_stored_as(data_type: &DataType, stored: &DataType) -> bool {
    stored_type(data_type).as_ref() == Some(stored)
}

fn stored_fields(fields: &Fields) -> Option<Fields> {
    let stored = fields.iter().enumerate().map(|(at, field)| stored_field(format!("c{at}"), field));
    stored.collect::<Option<Vec<_>>>().filter(|fields| !fields.is_empty()).map(Fields::from)
}

fn stored_field(name: String, field: &Field) -> Option<FieldRef> {
    Some(Arc::new(Field::new(name, stored_type(field.data_type())?, true)))
}

fn stored_type(data_type: &DataType) -> Option<DataType> {
    use DataType::*;
    match data_type {
        Interval(IntervalUnit::MonthDayNano) => Some(FixedSizeBinary(16)),
        List(item) => Some(List(stored_field("item".to_owned(), item)?)),
        Struct(fields) => stored_fields(fields).map(Struct),
        Decimal128(digits, scale) | Decimal256(digits, scale) => {
            u8::try_from(*scale).is_ok_and(|scale| scale <= *digits).then(|| data_type.clone())
        }
        Timestamp(TimeUnit::Second, _) => None,
        Boolean | Float32 | Float64 | Date32 | Time64(_) | Timestamp(..) | Binary | LargeBinary => {
            Some(data_type.clone())
        }
        _ => (data_type.is_integer() || data_type.is_string()).then(|| data_type.clone()),
    }
}

fn data_with_type(data: ArrayData, data_type: &DataType) -> Result<ArrayData, ArrowError> {
    if data.data_type() == data_type {
        return Ok(data);
    }

    let fields = match data_type {
        DataType::List(item) => std::slice::from_ref(item),
        DataType::Struct(fields) => &fields[..],
        _ => &[],
    };
    let children = data.child_data().iter().zip(fields);
    let children = children.map(|(child, field)| data_with_type(child.clone(), field.data_type()));
    let children = children.collect::<Result<Vec<_>, _>>()?;
    data.into_builder().data_type(data_type.clone()).child_data(children).align_buffers(true).build()
}
