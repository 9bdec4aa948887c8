//! The subjects of a table's topic, and the schemas that a new table takes from them (decision 91).

use std::collections::BTreeMap;

use daybook_catalog::SchemaSettings;
use daybook_format::{Codec, Format, RegistryFormat};
use daybook_shards::ShardClient;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{RegisteredSchema, SchemaId, SchemaKey};

use crate::definition::TableDefinition;
use crate::parse::with_format;
use crate::reader::invalid_schema;
use crate::renamed_fields::refuse_renamed_fields;

/// A part of a record that has a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Key,
    Value,
}

impl Part {
    /// The defaults if the topic does not exist.
    pub fn settings(self, shard: &ShardClient, topic: &str) -> SchemaSettings {
        match (shard.catalog().topic(topic), self) {
            (Some(topic), Self::Key) => topic.settings.key_schema.clone(),
            (Some(topic), Self::Value) => topic.settings.value_schema.clone(),
            (None, Self::Key) => SchemaSettings::of("key", &BTreeMap::new()),
            (None, Self::Value) => SchemaSettings::of("value", &BTreeMap::new()),
        }
    }
}

/// The subjects that [`with_schema_ids`] reads for this table.
pub fn subjects_of(table: &TableDefinition, shard: &ShardClient) -> Vec<String> {
    let formats = [(Part::Key, table.key_format.as_deref()), (Part::Value, Some(&table.format))];
    let used = formats.into_iter().filter(|(_, format)| match format {
        Some(Format::Registry(_)) => true,
        Some(Format::Json) => table.columns.is_empty(),
        _ => false,
    });
    used.map(|(part, _)| part.settings(shard, &table.topic).subject_of(&table.topic)).collect()
}

/// Adds the ids of the subjects' latest schemas to a `CREATE TABLE` statement, so that later versions cannot change its
/// rows. A statement without columns also takes its format from the subject, instead of plain JSON.
pub fn with_schema_ids(text: &str, shard: &ShardClient) -> Result<String, SqlError> {
    let (table, _) = TableDefinition::read(text, true)?;
    let mut text = text.to_owned();

    for (part, format) in [(Part::Key, table.key_format.as_deref()), (Part::Value, Some(&table.format))] {
        let subject = part.settings(shard, &table.topic).subject_of(&table.topic);
        let latest = || shard.schema(SchemaKey::Latest(subject.clone()));
        let pinned = match format {
            Some(Format::Registry(RegistryFormat { reader: Some(id), .. })) => {
                check_version(shard, &subject, *id)?;
                None
            }
            Some(Format::Registry(format)) => {
                latest().map(|latest| RegistryFormat { reader: Some(latest.id), ..format.clone() })
            }
            Some(Format::Json) if table.columns.is_empty() => latest().map(|latest| RegistryFormat {
                schema_type: latest.source.schema.schema_type,
                reader: Some(latest.id),
                message: None,
            }),
            _ => None,
        };

        if let Some(format) = pinned {
            text = with_format(&text, part, &format)?;
        }
    }

    let (table, _) = TableDefinition::read(&text, true)?;
    refuse_renamed_fields(&table, &table.columns, shard)?;
    Ok(text)
}

/// The right to read a topic includes only its own subjects.
fn check_version(shard: &ShardClient, subject: &str, id: SchemaId) -> Result<(), SqlError> {
    if shard.subject(subject.to_owned()).versions.iter().any(|version| version.id == id) {
        return Ok(());
    }

    Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("schema {id} is not a version of the subject \"{subject}\""))
        .with_hint("omit SCHEMA ID to use the latest version"))
}

/// The schema that `SCHEMA ID` names.
pub(crate) fn reader_of(format: &RegistryFormat, shard: &ShardClient) -> Result<Option<Codec>, SqlError> {
    format.reader.map(|id| codec_of(&schema_of(id, shard)?, format, None)).transpose()
}

pub(crate) fn schema_of(id: SchemaId, shard: &ShardClient) -> Result<RegisteredSchema, SqlError> {
    let unknown = || SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("schema {id} is not registered"));
    shard.schema(SchemaKey::Id(id)).ok_or_else(unknown)
}

pub(crate) fn codec_of(
    schema: &RegisteredSchema,
    format: &RegistryFormat,
    reader: Option<&Codec>,
) -> Result<Codec, SqlError> {
    let found = schema.source.schema.schema_type;
    if found != format.schema_type {
        let message = format!("schema {} has the format {found}, not {}", schema.id, format.schema_type);
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    }

    let mut codec = Codec::new(schema.id, &schema.source, format.message.as_deref()).map_err(invalid_schema)?;
    if let Some(reader) = reader.filter(|_| format.reader != Some(schema.id)) {
        codec.resolve(reader);
    }
    Ok(codec)
}
