//! Derives the columns of `CREATE TABLE name FROM TOPIC topic` from the Avro, Protobuf or JSON schemas of the topic, if
//! the statement lists none.
//!
//! Each field of the value becomes a column. A field that only the key has becomes a column `FROM KEY`. In a table
//! whose records replace each other, the fields of the key become the primary key. The result is SQL text, which
//! `infer.rs` puts into the statement.

use daybook_format::{Codec, Format, JsonPath, NamedShape, Shape};
use daybook_handle::ShardClient;
use daybook_text::SqlError;

use super::column_name;
use crate::definition::{Envelope, TableDefinition};
use crate::reader::payload_of;
use crate::subject::reader_of;

/// The items of the column list. `None` if the values have no schema that describes a row.
pub(super) fn columns(table: &TableDefinition, shard: &ShardClient) -> Result<Option<Vec<String>>, SqlError> {
    let row = match (shape_of(&table.format, shard)?, table.envelope) {
        (Some(Shape::Record(event)), Envelope::Debezium) => {
            event.into_iter().find_map(|(name, shape)| (name == "after").then_some(shape))
        }
        (value, _) => value,
    };
    let (values, path_clause): (Vec<NamedShape>, _) = match row {
        None | Some(Shape::Json) => return Ok(None),
        Some(Shape::Record(fields)) => (fields, ""),
        Some(only) => (vec![("value".to_owned(), only)], " PATH '$'"),
    };
    let (keys, has_paths) =
        match table.key_format.as_deref().map(|format| shape_of(format, shard)).transpose()?.flatten() {
            None => (Vec::new(), false),
            Some(Shape::Record(fields)) => (fields, true),
            Some(only) => (vec![("key".to_owned(), only)], false),
        };

    let only_in_key = || keys.iter().filter(|(name, _)| values.iter().all(|(other, _)| other != name));
    let column = |name: &str| column_name(name, only_in_key().chain(&values).map(|(name, _)| name));
    let mut items = Vec::new();
    for (name, shape) in only_in_key() {
        let path = format!(" '{}'", JsonPath::field(name).to_string().replace('\'', "''"));
        items.push(format!("{} {} FROM KEY{}", column(name), shape.sql(), if has_paths { &path } else { "" }));
    }
    items.extend(values.iter().map(|(name, shape)| format!("{} {}{path_clause}", column(name), shape.sql())));

    if table.replaces_by_key() && !keys.is_empty() {
        items.push(format!("PRIMARY KEY ({})", Vec::from_iter(keys.iter().map(|(name, _)| column(name))).join(", ")));
    }
    Ok(Some(items).filter(|items| !items.is_empty()))
}

fn shape_of(format: &Format, shard: &ShardClient) -> Result<Option<Shape>, SqlError> {
    Ok(match format {
        Format::Registry(format) => reader_of(format, shard)?.map(|reader| reader.shape()),
        Format::Avro { .. } | Format::Protobuf { .. } => Some(Codec::of_payload(None, payload_of(format)?).shape()),
        Format::Json | Format::Text | Format::Bytes => None,
    })
}
