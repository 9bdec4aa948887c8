//! Encodes rows in the format of the topic to which they are written. SQL writes, sources, changelogs and sinks first
//! print a row as JSON. A [`RecordEncoder`] leaves that as it is, or converts it to Avro, Protobuf or JSON with a
//! schema id.
//!
//! Creating an encoder chooses the schema. A schema that a user has registered is used as it is. Otherwise one is
//! derived from the columns, and is registered if the latest version does not fit them.
//!
//! Schemas are registered only in the topic's default subjects, such as `orders-value`, because the right to write a
//! topic includes no others.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Fields};
use daybook_catalog::{SchemaSettings, Topic};
use daybook_format::json::eq_ignore_case;
use daybook_format::{Codec, Format, NamedShape, RegistryFormat, Shape, derive_schema, is_derived};
use daybook_handle::ShardClient;
use daybook_registry::{Registration, Registry};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Schema, SchemaId, SchemaKey, SchemaType, SendSync};
use daybook_value::PG_TYPE_KEY;

use crate::definition::{Column, ColumnOrigin, TableDefinition};
use crate::reader::{invalid_schema, payload_of};
use crate::subject::{Part, codec_of, reader_of, schema_of};

/// Fails if the writer may not register a schema in this subject.
type MayRegister<'a> = &'a (dyn Fn(&str) -> Result<(), SqlError> + Sync);

/// Replaces the cause of an error that can name the fields of a schema.
const HIDDEN_CAUSE: &str = "compare the columns with the subject that the config daybook.value.schema.subject names";

/// Encodes values. The default leaves them as JSON.
#[derive(Clone, Debug, Default, SendSync)]
pub struct RecordEncoder {
    codec: Option<Arc<Codec>>,
    /// Whether its errors must not name the fields of the schema.
    hides_fields: bool,
}

impl RecordEncoder {
    /// Creates an encoder for the values that `table` reads.
    pub async fn of_table(
        shard: &ShardClient,
        table: &TableDefinition,
        may_register: MayRegister<'_>,
    ) -> Result<Self, SqlError> {
        refuse_other_subject(table, shard)?;
        match table.key_format.as_deref() {
            Some(Format::Registry(format)) => register_key_schema(shard, table, format, may_register).await?,
            _ => allow_unregistered(shard, &table.topic, Part::Key)?,
        }

        let in_value =
            table.columns.iter().enumerate().filter(|(_, column)| matches!(column.origin, ColumnOrigin::Value(_)));
        let fields = in_value
            .map(|(at, column)| (table.field_of(at).unwrap_or(&column.name).to_owned(), shape_of_column(column)));
        let fields = Vec::from_iter(fields);

        let owns_schema = table.own_topic.is_some();
        Target {
            shard,
            topic: &table.topic,
            fields: &fields,
            owns_schema,
            hides_other_subjects: false,
            follows_database: false,
            may_register,
        }
        .encoder(&table.format)
        .await
    }

    /// Creates an encoder for values with these columns. Without a `schema_type`, they are plain JSON. The caller
    /// checks the rights of the writer.
    ///
    /// The topic's config can choose any subject at any time, and the errors of a writer are shown to other users
    /// later. So they name only the fields of the default subject.
    pub async fn of_rows(
        shard: &ShardClient,
        topic: &str,
        schema_type: Option<SchemaType>,
        columns: &Fields,
    ) -> Result<Self, SqlError> {
        Self::of_fields(shard, topic, schema_type, &shapes_of(columns), false).await
    }

    /// Like [`Self::of_rows`], for a table that a source copies from another database. That database has already
    /// changed the columns, so only a compatibility level that was set for the subject itself can refuse a new version.
    pub async fn of_shapes(
        shard: &ShardClient,
        topic: &str,
        schema_type: Option<SchemaType>,
        fields: &[NamedShape],
    ) -> Result<Self, SqlError> {
        Self::of_fields(shard, topic, schema_type, fields, true).await
    }

    async fn of_fields(
        shard: &ShardClient,
        topic: &str,
        schema_type: Option<SchemaType>,
        fields: &[NamedShape],
        follows_database: bool,
    ) -> Result<Self, SqlError> {
        shard.catalog().topic(topic).map_or(Ok(()), |topic| refuse_validating_topic(topic))?;
        allow_unregistered(shard, topic, Part::Key)?;

        let registry =
            |schema_type| Format::Registry(RegistryFormat { schema_type, subject: None, reader: None, message: None });
        Target {
            shard,
            topic,
            fields,
            owns_schema: true,
            hides_other_subjects: true,
            follows_database,
            may_register: &|_| Ok(()),
        }
        .encoder(&schema_type.map_or(Format::Json, registry))
        .await
    }

    /// Creates an encoder for a schema that has this id in another registry.
    pub fn with_schema(schema_type: SchemaType, text: &str, id: SchemaId) -> Result<Self, SqlError> {
        let codec = Codec::new(id, &Schema::new(schema_type, text).into(), None).map_err(invalid_schema)?;
        Ok(Self { codec: Some(Arc::new(codec)), hides_fields: false })
    }

    /// The id in the prefix of its values.
    pub(crate) fn schema_id(&self) -> Option<SchemaId> {
        self.codec.as_ref()?.id()
    }

    /// Encodes one row as the value of a record. `json` is in the notation of `to_json`.
    pub fn value<'j>(&self, json: &'j [u8]) -> Result<Cow<'j, [u8]>, SqlError> {
        let Some(codec) = &self.codec else { return Ok(json.into()) };
        codec.encode(json).map(Cow::Owned).map_err(|cause| {
            let cause = if self.hides_fields { HIDDEN_CAUSE.to_owned() } else { cause.to_string() };
            SqlError::new(sqlstate::DATA_EXCEPTION, format!("the row does not fit the topic's schema: {cause}"))
        })
    }
}

/// Fails if `topic` validates constraints. Views, sources and sinks do not check constraints, so they must not write to
/// it. They call this before each write, because the config can be set at any time.
pub fn refuse_validating_topic(topic: &Topic) -> Result<(), SqlError> {
    if !topic.settings.validates_constraints {
        return Ok(());
    }

    let message =
        format!("topic \"{}\" validates constraints, which views, sources and sinks do not check", topic.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("write to another topic, or set its config daybook.constraint.validation to false"))
}

/// The schema for values with these columns. `previous` is the text of the version that it follows.
pub fn schema_text(schema_type: SchemaType, topic: &str, columns: &Fields, previous: Option<&str>) -> String {
    let previous = previous.map(|text| Schema::new(schema_type, text).into());
    derive_schema(schema_type, topic, &shapes_of(columns), previous.as_ref()).text
}

/// The topic for which an encoder is made, and the fields of its rows. A *shape* is a type, independent of any format.
struct Target<'a> {
    shard: &'a ShardClient,
    topic: &'a str,
    fields: &'a [NamedShape],
    /// Whether a derived schema must have exactly these fields. A table over another topic may omit some.
    owns_schema: bool,
    /// Whether errors must not name the fields of a subject other than the default one.
    hides_other_subjects: bool,
    /// Whether the registry's default compatibility level is ignored. See [`RecordEncoder::of_shapes`].
    follows_database: bool,
    may_register: MayRegister<'a>,
}

impl Target<'_> {
    async fn encoder(&self, format: &Format) -> Result<RecordEncoder, SqlError> {
        if !matches!(format, Format::Registry(_)) {
            allow_unregistered(self.shard, self.topic, Part::Value)?;
        }

        let settings = Part::Value.settings(self.shard, self.topic);
        let is_default = settings.subject_of(self.topic) == format!("{}-value", self.topic);
        let hides_fields = self.hides_other_subjects && !is_default;

        let codec = match format {
            Format::Registry(format) => Some(self.registered(format, settings, hides_fields).await?),
            Format::Avro { id, .. } | Format::Protobuf { id, .. } => Some(Codec::of_payload(*id, payload_of(format)?)),
            Format::Json | Format::Text | Format::Bytes => None,
        };
        Ok(RecordEncoder { codec: codec.map(Arc::new), hides_fields })
    }

    /// Chooses the schema of the values in the registry, and registers a derived one if necessary. A schema that a user
    /// has registered is never replaced.
    async fn registered(
        &self,
        format: &RegistryFormat,
        mut settings: SchemaSettings,
        hides_fields: bool,
    ) -> Result<Codec, SqlError> {
        settings.subject = format.subject.clone().or(settings.subject);
        let subject = settings.subject_of(self.topic);
        let latest = self.shard.schema(SchemaKey::Latest(subject.clone()));

        let is_chosen = settings.subject.is_some() || format.message.is_some();
        let is_fixed = is_chosen || latest.as_ref().is_some_and(|latest| !is_derived(&latest.source.schema));
        match &latest {
            Some(latest) if is_fixed => {
                let hidden = |error: SqlError| {
                    SqlError::new(error.sqlstate, format!("the topic's schema cannot be used: {HIDDEN_CAUSE}"))
                };
                let codec = codec_of(latest, format, reader_of(format, self.shard)?.as_ref());
                return if hides_fields { codec.map_err(hidden) } else { codec };
            }
            None if is_fixed => {
                let error =
                    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("the subject \"{subject}\" has no schema"));
                return Err(error.with_hint("register one with: daybook schema register"));
            }
            _ => {}
        }

        let schema =
            derive_schema(format.schema_type, self.topic, self.fields, latest.as_ref().map(|latest| &latest.source));
        if let Some(latest) = latest.filter(|latest| latest.source.schema.schema_type == format.schema_type) {
            let codec = codec_of(&latest, format, None)?;
            let is_sufficient = match self.owns_schema {
                true => {
                    Codec::new(latest.id, &schema.clone().into(), None).is_ok_and(|new| new.shape() == codec.shape())
                }
                false => has_all(&codec.shape(), self.fields),
            };
            if is_sufficient {
                return Ok(codec);
            }
        }

        (self.may_register)(&subject)?;
        let request =
            Registration { schema: schema.into(), ignores_default_level: self.follows_database, ..Default::default() };
        let id = register(self.shard, &subject, request).await?;
        codec_of(&schema_of(id, self.shard)?, format, None)
    }
}

/// Fails if the topic accepts only keys, or values, with a registered schema.
fn allow_unregistered(shard: &ShardClient, topic: &str, part: Part) -> Result<(), SqlError> {
    let SchemaSettings { part: name, validates: true, .. } = part.settings(shard, topic) else {
        return Ok(());
    };

    let remedy = if part == Part::Key { "write with a serializer" } else { "choose a format that uses the registry" };
    let message = format!("topic \"{topic}\" accepts only {name}s with a registered schema");
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint(format!("{remedy}, or remove the config daybook.{name}.schema.validation")))
}

/// Derives the first schema for the keys of `table`, if their subject has none. `write/key_format.rs` encodes the keys.
async fn register_key_schema(
    shard: &ShardClient,
    table: &TableDefinition,
    format: &RegistryFormat,
    may_register: MayRegister<'_>,
) -> Result<(), SqlError> {
    let subject = table.subject_of(Part::Key);
    if Part::Key.settings(shard, &table.topic).subject_of(&table.topic) != subject {
        allow_unregistered(shard, &table.topic, Part::Key)?;
    }

    let key = table.primary_key.iter().map(|at| &table.columns[*at]);
    let fields: Option<Vec<_>> =
        key.map(|column| Some((column.field_name()?.to_owned(), shape_of_column(column)))).collect();
    let is_chosen = format.reader.is_some() || format.subject.is_some() || format.message.is_some();
    let Some(fields) = fields.filter(|fields| !fields.is_empty() && !is_chosen) else { return Ok(()) };
    if shard.subject(subject.clone()).versions.is_empty() {
        may_register(&subject)?;
        let schema = derive_schema(format.schema_type, &subject, &fields, None);
        register(shard, &subject, Registration { schema: schema.into(), ..Default::default() }).await?;
    }
    Ok(())
}

async fn register(shard: &ShardClient, subject: &str, request: Registration) -> Result<SchemaId, SqlError> {
    let registered = Registry::new(shard.clone()).register_with(subject, request).await.map_err(|cause| {
        let message = format!("cannot register a schema in the subject \"{subject}\": {cause}");
        match cause.is_temporary() {
            true => SqlError::new(sqlstate::SERIALIZATION_FAILURE, message),
            false => SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("change the subject's level or mode, or delete its versions with: daybook schema delete"),
        }
    })?;
    Ok(registered.id)
}

/// If the topic's config has chosen another subject since the table was created, no record can suit both.
fn refuse_other_subject(table: &TableDefinition, shard: &ShardClient) -> Result<(), SqlError> {
    let settings = Part::Value.settings(shard, &table.topic);
    let own = table.subject_of(Part::Value);
    let is_restricted = settings.subject.is_some() || settings.validates;
    if !matches!(table.format, Format::Registry(_)) || !is_restricted || settings.subject_of(&table.topic) == own {
        return Ok(());
    }

    let message = format!("table \"{}\" has the subject \"{own}\", but its topic has another one", table.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("create a new table over the topic, or change the config daybook.value.schema.subject"))
}

fn has_all(shape: &Shape, fields: &[NamedShape]) -> bool {
    let Shape::Record(known) = shape else { return false };
    fields.iter().all(|(name, _)| known.iter().any(|(known, _)| eq_ignore_case(known, name.as_bytes())))
}

fn shapes_of(columns: &Fields) -> Vec<NamedShape> {
    columns.iter().map(|column| (column.name().clone(), shape_of(column))).collect()
}

/// A time with a `UNIT` is a plain number.
pub(crate) fn shape_of_column(column: &Column) -> Shape {
    fn as_number(shape: Shape) -> Shape {
        if let Shape::List(item) = shape { Shape::List(Box::new(as_number(*item))) } else { Shape::Long }
    }

    let shape = shape_of(&column.field());
    if column.unit.is_some() { as_number(shape) } else { shape }
}

fn shape_of(field: &Field) -> Shape {
    match field.data_type() {
        numeric if *numeric == daybook_value::NUMERIC => Shape::Numeric,
        DataType::Boolean => Shape::Boolean,
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::UInt8 | DataType::UInt16 => Shape::Int,
        DataType::Int64 | DataType::UInt32 | DataType::UInt64 => Shape::Long,
        DataType::Float32 => Shape::Float,
        DataType::Float64 => Shape::Double,
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            u8::try_from(*scale).map_or(Shape::Numeric, |scale| Shape::Decimal { precision: *precision, scale })
        }
        DataType::Null | DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
            match field.metadata().get(PG_TYPE_KEY).map(String::as_str) {
                Some("uuid") => Shape::Uuid,
                Some("json" | "jsonb") => Shape::Json,
                _ => Shape::Text,
            }
        }
        DataType::Binary | DataType::BinaryView | DataType::FixedSizeBinary(_) => Shape::Bytes,
        DataType::Date32 => Shape::Date,
        DataType::Time64(_) => Shape::Time,
        DataType::Timestamp(_, None) => Shape::Timestamp,
        DataType::Timestamp(_, Some(_)) => Shape::TimestampTz,
        DataType::Interval(_) | DataType::Duration(_) => Shape::Interval,
        DataType::List(item) | DataType::LargeList(item) => Shape::List(Box::new(shape_of(item))),
        _ => Shape::Json,
    }
}
