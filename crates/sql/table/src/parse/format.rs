//! Parses and prints the clauses `FORMAT` and `KEY FORMAT` of `CREATE TABLE`, which say how the values and the keys of
//! the topic's records are encoded. A schema either comes from the registry, or is written in the statement. With
//! `PREFIX n`, each record must begin with the schema id `n`.
//!
//! ```sql
//! JSON | TEXT | BYTES
//! | { AVRO | PROTOBUF [MESSAGE '…'] | JSON USING REGISTRY } [SUBJECT '…'] [SCHEMA ID n]
//! | { AVRO SCHEMA '…' | PROTOBUF SCHEMA '…' MESSAGE '…' } [PREFIX n]
//! ```

use daybook_format::{Format, RegistryFormat};
use daybook_text::{SqlError, TokenCursor};
use daybook_types::{SchemaId, SchemaType};

use crate::subject::Part;

pub(super) fn read_format(cursor: &mut TokenCursor<'_>) -> Result<Format, SqlError> {
    if cursor.accept(&["TEXT"]) {
        return Ok(Format::Text);
    }
    if cursor.accept(&["BYTES"]) {
        return Ok(Format::Bytes);
    }
    let Some(schema_type) = SchemaType::ALL.into_iter().find(|known| cursor.accept(&[known.name()])) else {
        return Err(SqlError::syntax("the format must be JSON, TEXT, BYTES, AVRO or PROTOBUF").at(cursor.position()));
    };

    let uses_registry = cursor.accept(&["USING", "REGISTRY"]);
    if schema_type == SchemaType::Json && !uses_registry {
        return Ok(Format::Json);
    }
    if uses_registry || cursor.sees(&["SCHEMA", "ID"]) || !cursor.accept(&["SCHEMA"]) {
        let has_message = schema_type == SchemaType::Protobuf && cursor.accept(&["MESSAGE"]);
        let message = has_message.then(|| cursor.string()).transpose()?;
        let subject = cursor.accept(&["SUBJECT"]).then(|| cursor.string()).transpose()?;
        return Ok(Format::Registry(RegistryFormat {
            schema_type,
            subject,
            message,
            reader: id_after(cursor, &["SCHEMA", "ID"])?,
        }));
    }

    let schema = cursor.string()?;
    if schema_type == SchemaType::Avro {
        return Ok(Format::Avro { schema, id: id_after(cursor, &["PREFIX"])? });
    }
    cursor.expect("MESSAGE")?;
    Ok(Format::Protobuf { schema, message: cursor.string()?, id: id_after(cursor, &["PREFIX"])? })
}

/// The whole clause for `part`.
pub(super) fn printed_format(part: Part, format: &RegistryFormat) -> String {
    let keywords = match part {
        Part::Key => "KEY FORMAT",
        Part::Value => "FORMAT",
    };

    let RegistryFormat { schema_type, subject, reader, message } = format;
    let mut words = vec![format!("{keywords} {schema_type} USING REGISTRY")];
    words.extend(message.as_ref().map(|name| format!("MESSAGE '{}'", name.replace('\'', "''"))));
    words.extend(subject.as_ref().map(|name| format!("SUBJECT '{}'", name.replace('\'', "''"))));
    words.extend(reader.map(|id| format!("SCHEMA ID {id}")));
    words.join(" ")
}

fn id_after(cursor: &mut TokenCursor<'_>, keywords: &[&str]) -> Result<Option<SchemaId>, SqlError> {
    if !cursor.accept(keywords) {
        return Ok(None);
    }

    let id = cursor.integer().and_then(|id| i32::try_from(id).ok()).ok_or_else(|| cursor.unexpected("a schema id"))?;
    Ok(Some(SchemaId(id)))
}
