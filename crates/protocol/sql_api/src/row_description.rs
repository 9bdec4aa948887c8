//! Builds PostgreSQL's message `RowDescription`, which tells a client the name, the type and the format of each column
//! before the rows of a result. The engine's Arrow types are mapped to PostgreSQL's type ids for it.

use datafusion::arrow::datatypes::SchemaRef;
use daybook_value::{type_for_clients, type_modifier, type_size};
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::data::{FieldDescription, RowDescription};

use crate::data_row::Format;

/// Builds the message that describes the columns of a result. Columns with no entry in `formats` use text format.
pub fn row_description(schema: &SchemaRef, formats: &[Format]) -> PgWireBackendMessage {
    let fields = schema.fields().iter().enumerate().map(|(at, field)| {
        let pg_type = type_for_clients(field);
        let format = match formats.get(at) {
            Some(Format::Binary) => 1,
            Some(Format::Text) | None => 0,
        };
        let oid = pg_type.oid();
        let size = type_size(&pg_type);
        let name = field.name().replace('\0', "");
        FieldDescription::new(name, 0, 0, oid, size, type_modifier(field.data_type()), format)
    });
    PgWireBackendMessage::RowDescription(RowDescription::new(fields.collect()))
}
