//! Checks the columns of a sink `INTO EVENTS`, and converts each row of its query to an event.
//!
//! A row names the `stream`, the `type` and the `data` of the event. It also names its *cause*, the input record that
//! has led to it, by its key and its position. For example, the event `OrderExpired` has the cause `order-17` at the
//! position of `OrderPlaced`. With the cause, an erasure of that key also finds the event, and the sink recognizes an
//! event that it has appended before. A sink writes only to the streams of one *category*, such as `order-…`, which
//! share a topic.

use arrow::array::RecordBatch;
use arrow::compute::sort_to_indices;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use bytes::{Bytes, BytesMut};
use daybook_catalog::Topic;
use daybook_connector_api::sink::{SinkBatch, TargetError};
use daybook_connector_statements::sink::SinkDefinition;
use daybook_connector_statements::sink::events::{CAUSE_POSITION_COLUMN, ORDINAL_COLUMN, STREAM_COLUMN};
use daybook_record::event::{EVENT_BYTES_MAX, NewEvent, StreamName, header};
use daybook_text::{SqlError, sqlstate};
use daybook_value::{Cells, Zone, type_of_field, write_json};
use serde_json::json;
use uuid::Uuid;

use super::causes::Causes;

const TEXT: &[&str] = &["text", "varchar"];
const JSON: &[&str] = &["jsonb", "json"];
const INTEGER: &[&str] = &["int8", "int4", "int2"];
const POSITION: &[&str] = &["int8", "int4", "int2", "timestamptz", "timestamp"];

/// The name of each column, the names of the types that it can have, and whether it is required.
const COLUMNS: [(&str, &[&str], bool); 8] = [
    (STREAM_COLUMN, TEXT, true),
    ("type", TEXT, true),
    ("data", JSON, true),
    ("cause", TEXT, true),
    (CAUSE_POSITION_COLUMN, POSITION, true),
    (ORDINAL_COLUMN, INTEGER, false),
    ("metadata", JSON, false),
    ("occurred", &["timestamptz"], false),
];
const COLUMNS_HINT: &str = "the columns are stream, type, data, cause and cause_position, and optionally ordinal, metadata \
    and occurred; cause is the stream or the key of the record that causes the event, and cause_position is its position";

/// The rows of one batch.
pub(super) struct EventRows<'b> {
    schema: &'b Schema,
    columns: Vec<Cells>,
}

/// An event that is ready to be appended.
pub(super) struct DerivedEvent {
    pub stream: StreamName,
    pub event: NewEvent,
    /// The only tag of the event. It is equal for the events of one sink that have the same cause, stream and type.
    pub tag: String,
}

/// Fails unless `schema` has the required columns and no unknown ones, each with a suitable type.
pub(crate) fn check_columns(sink: &SinkDefinition, schema: &Schema) -> Result<(), SqlError> {
    if sink.appends_conditionally() && schema.index_of(ORDINAL_COLUMN).is_ok() {
        return Err(SqlError::invalid_parameter("a sink with if_unchanged cannot have the column \"ordinal\"")
            .with_hint("it decides again after each event of a stream, so let the row of a later event require the earlier one"));
    }

    let missing = COLUMNS.iter().find(|(name, _, is_required)| *is_required && schema.index_of(name).is_err());
    if let Some((name, ..)) = missing {
        let message = format!("a sink INTO EVENTS needs the column \"{name}\"");
        return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message).with_hint(COLUMNS_HINT));
    }

    for field in schema.fields() {
        let name = field.name().as_str();
        let Some((_, types, _)) = COLUMNS.iter().find(|(known, ..)| *known == name) else {
            let message = format!("a sink INTO EVENTS cannot store the column \"{name}\"");
            return Err(SqlError::invalid_parameter(message).with_hint(COLUMNS_HINT));
        };

        let found = type_of_field(field);
        if !types.contains(&found.name()) {
            let message = format!("column \"{name}\" of a sink INTO EVENTS has the type {}", found.name());
            return Err(SqlError::invalid_parameter(message).with_hint(format!("cast it to {}", types[0])));
        }
    }
    Ok(())
}

impl<'b> EventRows<'b> {
    pub fn of(batch: &'b SinkBatch) -> Result<Self, TargetError> {
        Ok(Self { schema: batch.rows.schema_ref(), columns: batch.cells()? })
    }

    /// The event that the sink with the name `sink` appends to `topic` for `row`. `None` if its cause was erased. The error
    /// says why the row cannot be appended.
    pub fn event(
        &self,
        row: usize,
        sink: &str,
        topic: &Topic,
        causes: &Causes,
    ) -> Result<Option<DerivedEvent>, String> {
        let cause = self.text("cause", row)?;
        let cause_topic = causes.topic_of(cause)?;
        if causes.is_erased(&cause_topic, cause) {
            return Ok(None);
        }

        let position = self.json(CAUSE_POSITION_COLUMN, row)?.ok_or_else(|| null_in(CAUSE_POSITION_COLUMN))?;
        let stream = stream_in(topic, self.text(STREAM_COLUMN, row)?)?;
        let event_type = self.text("type", row)?;
        if event_type.is_empty() || event_type.starts_with('$') {
            return Err("the type of an event must not be empty, and types that begin with $ are reserved".to_owned());
        }

        let identity = json!([sink, cause_topic, cause, position, stream.as_str(), event_type]).to_string();
        let tag = format!("cause:{}", Uuid::new_v5(&topic.id.0, identity.as_bytes()).simple());
        let described = format!(r#"{{"topic":{},"key":{},"position":{position}}}"#, json!(cause_topic), json!(cause));
        let metadata = with_cause(self.json("metadata", row)?.as_deref(), &described);
        let data = self.json("data", row)?.unwrap_or_else(|| "null".to_owned());

        let bytes = event_type.len() + data.len() + metadata.len() + cause.len();
        if bytes > EVENT_BYTES_MAX {
            return Err(format!("the event has {bytes} bytes, and the maximum is {EVENT_BYTES_MAX}"));
        }

        let event = NewEvent {
            id: Uuid::new_v4().to_string(),
            event_type: event_type.to_owned(),
            content_type: "application/json".to_owned(),
            data: data.into(),
            metadata: Some(metadata.into()),
            tags: vec![tag.clone()],
            time: self.json("occurred", row)?.map(|quoted| quoted.trim_matches('"').to_owned()),
            headers: vec![(header::CAUSE.to_owned(), Some(Bytes::from(format!("{cause_topic}:{cause}"))))],
        };
        Ok(Some(DerivedEvent { stream, event, tag }))
    }

    /// The `cause_position` of `row` as JSON. `None` if it is not valid.
    pub fn cause_position(&self, row: usize) -> Option<String> {
        self.json(CAUSE_POSITION_COLUMN, row).ok().flatten()
    }

    /// `None` if the column is missing, or if its value in `row` is NULL.
    fn cells(&self, name: &str, row: usize) -> Option<&Cells> {
        self.columns.get(self.schema.index_of(name).ok()?).filter(|cells| !cells.is_null(row))
    }

    fn text(&self, name: &str, row: usize) -> Result<&str, String> {
        match self.cells(name, row) {
            Some(Cells::Text(texts)) => Ok(texts.value(row)),
            Some(_) => Err(format!("its column {name} is not text")),
            None => Err(null_in(name)),
        }
    }

    fn json(&self, name: &str, row: usize) -> Result<Option<String>, String> {
        let Some(cells) = self.cells(name, row) else { return Ok(None) };
        let mut out = BytesMut::new();
        write_json(&mut out, cells, row, Zone::named("UTC")).map_err(|error| format!("column {name}: {error}"))?;
        Ok(Some(String::from_utf8_lossy(&out).into_owned()))
    }
}

/// The indexes of `rows` in the order of their causes.
pub(super) fn by_cause_position(rows: &RecordBatch) -> Result<Vec<usize>, ArrowError> {
    let positions = rows.column(rows.schema_ref().index_of(CAUSE_POSITION_COLUMN)?);
    Ok(sort_to_indices(positions, None, None)?.values().iter().map(|row| *row as usize).collect())
}

fn null_in(column: &str) -> String {
    format!("its column {column} is NULL")
}

/// The owner of the sink has the right for only one category. A metadata stream could also delete events.
fn stream_in(topic: &Topic, name: &str) -> Result<StreamName, String> {
    let stream = StreamName::new(name).map_err(|error| error.to_string())?;
    if stream.topic() != topic.name || stream.described().is_some() {
        return Err(format!("its stream is not in the category of the sink; use a name such as {}-17", topic.name));
    }
    Ok(stream)
}

/// Adds the field `cause` to JSON metadata, because KurrentDB's clients cannot read headers. The text is not parsed, so that
/// its numbers keep all their digits. If it has that field already, JSON readers take the last one, which is ours.
fn with_cause(metadata: Option<&str>, cause: &str) -> String {
    let given = metadata.map(str::trim).filter(|text| !["null", "\"\""].contains(text)).unwrap_or("{}");
    match given.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).map(str::trim) {
        Some("") => format!(r#"{{"cause":{cause}}}"#),
        Some(fields) => format!(r#"{{{fields},"cause":{cause}}}"#),
        None => format!(r#"{{"value":{given},"cause":{cause}}}"#),
    }
}
