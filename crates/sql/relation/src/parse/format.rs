//! The `FORMAT` and `KEY FORMAT` clauses.
//!
//! ```sql
//! JSON | TEXT | BYTES
//! | { AVRO | PROTOBUF [MESSAGE '…'] | JSON USING REGISTRY } [SUBJECT '…'] [SCHEMA ID n]
//! | { AVRO SCHEMA '…' | PROTOBUF SCHEMA '…' MESSAGE '…' } [PREFIX n]
//! ```

use std::ops::Range;

use daybook_format::{Format, RegistryFormat};
use daybook_text::{SqlError, Token, TokenCursor, tokenize};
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

/// Replaces or adds the clause for `part` in a valid `CREATE TABLE` statement.
pub(crate) fn with_format(sql: &str, part: Part, format: &RegistryFormat) -> Result<String, SqlError> {
    let RegistryFormat { schema_type, subject, reader, message } = format;
    let mut words = vec![keywords(part).join(" "), format!("{schema_type} USING REGISTRY")];
    words.extend(message.as_ref().map(|name| format!("MESSAGE '{}'", name.replace('\'', "''"))));
    words.extend(subject.as_ref().map(|name| format!("SUBJECT '{}'", name.replace('\'', "''"))));
    words.extend(reader.map(|id| format!("SCHEMA ID {id}")));

    let clause = find_clause(sql, part)?;
    let (before, after) = (&sql[..clause.start], &sql[clause.end..]);
    // The text before a new clause can end in a comment.
    let gap = if clause.is_empty() { "\n" } else { "" };
    Ok(format!("{before}{gap}{} {after}", words.join(" ")).trim_end().to_owned())
}

/// The bytes of the clause, or the place for it.
fn find_clause(sql: &str, part: Part) -> Result<Range<usize>, SqlError> {
    let tokens = tokenize(sql)?;
    let mut cursor = TokenCursor::new(sql, &tokens);

    while let Some(next) = cursor.peek().filter(|next| next.token != Token::SemiColon) {
        let start = cursor.byte();
        if next.token == Token::LParen {
            cursor.parenthesized()?;
        } else if cursor.accept(&["FROM", "TOPIC"]) {
            super::topic(&mut cursor)?;
        } else if let Some(found) = [Part::Key, Part::Value].into_iter().find(|part| cursor.accept(keywords(*part))) {
            // A table can have the name "format".
            if read_format(&mut cursor).is_ok() && found == part {
                return Ok(start..cursor.byte());
            }
        } else {
            cursor.advance();
        }
    }
    Ok(cursor.byte()..cursor.byte())
}

fn keywords(part: Part) -> &'static [&'static str] {
    match part {
        Part::Key => &["KEY", "FORMAT"],
        Part::Value => &["FORMAT"],
    }
}

fn id_after(cursor: &mut TokenCursor<'_>, keywords: &[&str]) -> Result<Option<SchemaId>, SqlError> {
    if !cursor.accept(keywords) {
        return Ok(None);
    }

    let id = cursor.integer().and_then(|id| i32::try_from(id).ok()).ok_or_else(|| cursor.unexpected("a schema id"))?;
    Ok(Some(SchemaId(id)))
}
