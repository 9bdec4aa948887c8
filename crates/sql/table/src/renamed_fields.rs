//! Refuses a new column that would always be NULL, because the table's schema knows its field under another name.
//!
//! A table that uses the schema registry converts each record to one schema, which its `CREATE TABLE` statement fixes.
//! Suppose that a field is called `mail` in that schema, and `email` in another version of the subject. The conversion
//! gives the field the name `mail` in all records, so a column `email` would never find a value. The error tells the
//! user which name to use.

use daybook_format::json::eq_ignore_case;
use daybook_format::{Codec, Format, JsonPath, PathStep, Shape};
use daybook_handle::ShardClient;
use daybook_text::{SqlError, sqlstate};

use crate::definition::{Column, ColumnOrigin, Envelope, TableDefinition};
use crate::subject::{Part, codec_of, reader_of, schema_of};

/// The latest versions of a subject that are parsed to search for a name.
const VERSIONS_MAX: usize = 100;

/// Fails if one of the new `columns` would always be NULL, because `table` reads its field under another name. The
/// latest version of the subject that has the field decides.
pub fn refuse_renamed_fields(table: &TableDefinition, columns: &[Column], shard: &ShardClient) -> Result<(), SqlError> {
    for (part, format) in [(Part::Key, table.key_format.as_deref()), (Part::Value, Some(&table.format))] {
        let Some(Format::Registry(format)) = format else { continue };
        let Some(reader) = reader_of(format, shard)? else { continue };
        let is_change_event = part == Part::Value && table.envelope == Envelope::Debezium;

        let known = row_of(&reader, is_change_event);
        let mut unknown = Vec::from_iter(columns.iter().filter_map(|column| match (&column.origin, part) {
            (ColumnOrigin::Key(Some(path)), Part::Key) | (ColumnOrigin::Value(path), Part::Value) => Some(path),
            _ => None,
        }));
        unknown.retain(|path| resolved_steps(&path.steps, &known, &known).is_none());
        if unknown.is_empty() {
            continue;
        }

        let subject = shard.subject(table.subject_of(part));
        for version in subject.versions.iter().rev().take(VERSIONS_MAX) {
            // A version can have another format.
            let Ok(mut writer) = codec_of(&schema_of(version.id, shard)?, format, None) else { continue };
            let written = row_of(&writer, is_change_event);
            // This gives the fields of that version the names that they have in the table's schema (`reader`).
            writer.resolve(&reader);
            let resolved = row_of(&writer, is_change_event);

            for path in std::mem::take(&mut unknown) {
                match resolved_steps(&path.steps, &written, &resolved) {
                    Some(steps) if steps != path.steps => return Err(renamed(path, &JsonPath { steps }, part)),
                    Some(_) => {}
                    None => unknown.push(path),
                }
            }
        }
    }
    Ok(())
}

fn row_of(codec: &Codec, is_change_event: bool) -> Shape {
    match codec.shape() {
        Shape::Record(event) if is_change_event => {
            event.into_iter().find(|(name, _)| name == "after").map_or(Shape::Json, |(_, row)| row)
        }
        row => row,
    }
}

/// The same path with the names of `resolved`, whose fields have the same order. `None` if `written` lacks a field.
fn resolved_steps(steps: &[PathStep], written: &Shape, resolved: &Shape) -> Option<Vec<PathStep>> {
    let ([PathStep::Field(name), rest @ ..], Shape::Record(written), Shape::Record(resolved)) =
        (steps, written, resolved)
    else {
        return Some(steps.to_vec());
    };

    let ((old, written), (new, resolved)) =
        written.iter().zip(resolved).find(|((field, _), _)| eq_ignore_case(field, name.as_bytes()))?;
    let first = PathStep::Field(if old == new { name.clone() } else { new.clone() });
    Some([vec![first], resolved_steps(rest, written, resolved)?].concat())
}

fn renamed(path: &JsonPath, known: &JsonPath, part: Part) -> SqlError {
    let clause = if part == Part::Key { "FROM KEY" } else { "PATH" };
    SqlError::new(
        sqlstate::UNDEFINED_COLUMN,
        format!("the field {path} has the name {known} in the schema of this table"),
    )
    .with_hint(format!("use that name, or add {clause} '{known}' to the column; both read all versions of the field"))
}
