//! Builds the Arrow fields for the PostgreSQL types that Arrow lacks. A `jsonb` or a `uuid` is text whose field has the
//! name of the type in its metadata. A function that returns such a value must mark its result in this way, or the
//! client would get `text`.

use std::collections::HashMap;

use datafusion::arrow::datatypes::{DataType, Field};
use daybook_value::PG_TYPE_KEY;

/// Stands for `numeric` without a precision while a cast is planned. A real cast to `numeric(37,9)` has the 256-bit
/// type instead.
pub const STAND_IN: DataType = DataType::Decimal128(37, 9);

/// A field of JSON text.
pub fn jsonb_field(name: &str) -> Field {
    marked(name, DataType::Utf8, "jsonb")
}

/// A field of the text of UUIDs.
pub fn uuid_field(name: &str) -> Field {
    marked(name, DataType::Utf8, "uuid")
}

pub(crate) fn marked(name: &str, data_type: DataType, pg_type: &str) -> Field {
    let metadata = HashMap::from([(PG_TYPE_KEY.to_owned(), pg_type.to_owned())]);
    Field::new(name, data_type, true).with_metadata(metadata)
}

/// The time zone of the timestamps in a value of this type.
pub(super) fn time_zone(data_type: &DataType) -> Option<&str> {
    match data_type {
        DataType::Timestamp(_, zone) => zone.as_deref(),
        DataType::List(item) => time_zone(item.data_type()),
        DataType::Struct(fields) => fields.iter().find_map(|field| time_zone(field.data_type())),
        _ => None,
    }
}
