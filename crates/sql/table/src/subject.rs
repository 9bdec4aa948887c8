//! Connects a table with the schema registry. A *subject* is the list of schema versions for the keys or the values of
//! a topic, such as `orders-value`.
//!
//! The rows of a table must not change when a new schema is registered, or when a config of the topic changes. So
//! before `CREATE TABLE` is stored, [`with_schema_ids`] writes the subject and the id of its latest schema into the
//! statement. Records of all other versions are converted to that schema. `REFRESH SCHEMA` removes the id with
//! [`without_schema_ids`], so that the latest one is chosen again.

use std::collections::BTreeMap;

use daybook_catalog::SchemaSettings;
use daybook_format::{Codec, Format, RegistryFormat};
use daybook_handle::ShardClient;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{RegisteredSchema, SchemaId, SchemaKey};

use crate::definition::{ColumnOrigin, Envelope, TableDefinition};
use crate::parse::CreateTable;
use crate::reader::invalid_schema;
use crate::renamed_fields::refuse_renamed_fields;

/// A part of a record that has a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Key,
    Value,
}

impl Part {
    /// The schema settings of `topic` for this part. Returns the defaults if the topic does not exist.
    pub fn settings(self, shard: &ShardClient, topic: &str) -> SchemaSettings {
        match (shard.catalog().topic(topic), self) {
            (Some(topic), Self::Key) => topic.settings.key_schema.clone(),
            (Some(topic), Self::Value) => topic.settings.value_schema.clone(),
            (None, _) => SchemaSettings::of(self.name(), &BTreeMap::new()),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

impl TableDefinition {
    /// The subjects whose schemas the table decodes. A `*` at the end of one stands for any text.
    pub fn subjects(&self) -> Vec<String> {
        let parts = [Part::Key, Part::Value].into_iter();
        let registered = parts.filter(|part| matches!(self.format_of(*part), Some(Format::Registry(_))));
        registered.map(|part| self.subject_of(part)).collect()
    }

    /// The subject of the keys or the values. It depends only on the definition, so that a later config of the topic
    /// cannot change the rows.
    pub(crate) fn subject_of(&self, part: Part) -> String {
        self.declared_subject(part)
            .unwrap_or_else(|| SchemaSettings::of(part.name(), &BTreeMap::new()).subject_of(&self.topic))
    }

    fn declared_subject(&self, part: Part) -> Option<String> {
        match self.format_of(part)? {
            Format::Registry(format) => format.subject.clone(),
            _ => None,
        }
    }

    fn format_of(&self, part: Part) -> Option<&Format> {
        match part {
            Part::Key => self.key_format.as_deref(),
            Part::Value => Some(&self.format),
        }
    }
}

/// Adds to a `CREATE TABLE` statement the subjects that its topic's configs name, and the ids of their latest schemas, so
/// that later changes of these cannot change its rows. A statement without columns also takes its format from the subject,
/// instead of plain JSON. So does a key whose format is not declared. `may_read` is called for each subject before it is read.
pub fn with_schema_ids(
    written: &CreateTable,
    shard: &ShardClient,
    may_read: &dyn Fn(&str) -> Result<(), SqlError>,
) -> Result<CreateTable, SqlError> {
    let table = &written.definition;
    let mut create = with_placeholder(written, shard)?;

    for part in [Part::Key, Part::Value] {
        let declared = match table.format_of(part) {
            Some(Format::Registry(format)) => Some(format),
            Some(Format::Json) if table.columns.is_empty() => None,
            None if has_registered_keys(table, shard) => None,
            _ => continue,
        };
        let settings = match &table.own_topic {
            Some(topic) => SchemaSettings::of(part.name(), &topic.configs),
            None => part.settings(shard, &table.topic),
        };
        let subject = table.declared_subject(part).or(settings.subject);
        let name = subject.clone().unwrap_or_else(|| table.subject_of(part));
        may_read(&name)?;

        // The schemas of a new topic follow the columns of its table.
        let latest = table.own_topic.is_none().then(|| shard.schema(SchemaKey::Latest(name.clone()))).flatten();
        let reader = latest.as_ref().map(|latest| latest.id);
        let pinned = match (declared, latest) {
            (Some(format), _) => {
                format.reader.map_or(Ok(()), |id| check_version(shard, &name, id))?;
                RegistryFormat { subject, reader: format.reader.or(reader), ..format.clone() }
            }
            (None, Some(latest)) => {
                RegistryFormat { schema_type: latest.source.schema.schema_type, subject, reader, message: None }
            }
            (None, None) => continue,
        };
        if declared != Some(&pinned) {
            create = create.with_format(part, &pinned)?;
        }
    }

    refuse_renamed_fields(&create.definition, &create.definition.columns, shard)?;
    Ok(create)
}

/// Whether the keys of records identify the rows of `table` and have a schema, and no column reads them in another way.
fn has_registered_keys(table: &TableDefinition, shard: &ShardClient) -> bool {
    let subject = || Part::Key.settings(shard, &table.topic).subject_of(&table.topic);
    table.key_columns().is_some()
        && !table.columns.iter().any(|column| matches!(column.origin, ColumnOrigin::Key(_) | ColumnOrigin::Captured(_)))
        && table.own_topic.is_none()
        && shard.schema(SchemaKey::Latest(subject())).is_some()
}

/// Debezium writes a *placeholder* instead of a large value that an update has not changed. Compaction takes that text
/// from the config of the topic, so the table must have the same one.
fn with_placeholder(written: &CreateTable, shard: &ShardClient) -> Result<CreateTable, SqlError> {
    let table = &written.definition;
    let catalog = shard.catalog();
    let Some(topic) = catalog.topic(&table.topic).filter(|_| table.envelope == Envelope::Debezium) else {
        return Ok(written.clone());
    };

    match (&table.placeholder, &topic.settings.debezium_placeholder) {
        (None, Some(configured)) => written.with_placeholder(configured),
        (Some(declared), configured) if configured.as_ref() != Some(declared) => {
            let message = format!("topic \"{}\" does not have the placeholder \"{declared}\"", table.topic);
            Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("set its config daybook.debezium.placeholder, so that compaction keeps the omitted values"))
        }
        _ => Ok(written.clone()),
    }
}

/// Removes each `SCHEMA ID` from a statement, so that [`with_schema_ids`] chooses the latest schemas of the same subjects.
pub fn without_schema_ids(stored: &CreateTable) -> Result<CreateTable, SqlError> {
    let table = &stored.definition;
    let subjects = table.subjects();
    if table.own_topic.is_some() || subjects.is_empty() || subjects.iter().any(|subject| subject.ends_with('*')) {
        let message = format!("table \"{}\" does not take its schema from one subject of the registry", table.name);
        return Err(
            SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).with_hint("create a second table over the topic")
        );
    }

    let mut create = stored.clone();
    for part in [Part::Key, Part::Value] {
        if let Some(Format::Registry(format)) = table.format_of(part) {
            let subject = Some(table.subject_of(part));
            create = create.with_format(part, &RegistryFormat { subject, reader: None, ..format.clone() })?;
        }
    }
    Ok(create)
}

/// Fails unless the schema `id` is a version of `subject`. The right to read a topic includes only the schemas of its
/// own subjects.
fn check_version(shard: &ShardClient, subject: &str, id: SchemaId) -> Result<(), SqlError> {
    if shard.first_registration(id, subject.to_owned()).is_some() {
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
