//! Reads and writes the record values of one schema from the schema registry, in Avro, Protobuf or JSON Schema. A
//! reader keeps one `Codec` for each schema id that it meets, so that it parses each schema only once. The framing is
//! that of Confluent's serializers.
//!
//! Such a value begins with a prefix: a zero byte and the schema's id in four bytes. In Protobuf, the indexes of the
//! message in its file follow.

use daybook_types::{SchemaId, SchemaSource, SchemaType};

use crate::avro::Avro;
use crate::input::Input;
use crate::json_schema::JsonSchema;
use crate::protobuf::Protobuf;
use crate::{JsonPath, Mismatch, Payload, SchemaError, Shape};

#[derive(Debug)]
pub struct Codec {
    /// `None` if values have no prefix.
    id: Option<SchemaId>,
    payload: Payload,
    /// Only the encoder of JSON needs its schema.
    json: JsonSchema,
}

impl Codec {
    /// Creates the codec for a registered schema. Without a `message`, a Protobuf codec reads any message of the file,
    /// and writes the first.
    pub fn new(id: SchemaId, source: &SchemaSource, message: Option<&str>) -> Result<Self, SchemaError> {
        let (payload, json) = match source.schema.schema_type {
            SchemaType::Avro => (Payload::Avro(Avro::registered(source)?), JsonSchema::default()),
            SchemaType::Protobuf => (Payload::Protobuf(Protobuf::registered(source, message)?), JsonSchema::default()),
            SchemaType::Json => (Payload::Json, JsonSchema::new(source)?),
        };
        Ok(Self { id: Some(id), payload, json })
    }

    /// Creates the codec for a schema that is not in the registry.
    pub fn of_payload(id: Option<SchemaId>, payload: Payload) -> Self {
        Self { id, payload, json: JsonSchema::default() }
    }

    /// Gives renamed fields the names that they have in `reader`, and adds the defaults of its other fields.
    pub fn resolve(&mut self, reader: &Self) {
        match (&mut self.payload, &reader.payload) {
            (Payload::Avro(writer), Payload::Avro(reader)) => writer.resolve(reader),
            (Payload::Protobuf(writer), Payload::Protobuf(reader)) => writer.resolve(reader),
            _ => {}
        }
    }

    /// The id in the prefix of its values.
    pub fn id(&self) -> Option<SchemaId> {
        self.id
    }

    /// Reads the bytes after the prefix.
    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// The type of the values in a form that is common to all formats, from which a table derives its columns.
    pub fn shape(&self) -> Shape {
        match &self.payload {
            Payload::Avro(avro) => avro.shape(),
            Payload::Protobuf(protobuf) => protobuf.shape(),
            Payload::Json | Payload::Whole => self.json.shape(),
        }
    }

    /// Converts JSON, such as the output of [`Payload::to_json`], into a value with its prefix.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, Mismatch> {
        let input = Input::parse(str::from_utf8(json).map_err(|_| "the value is not valid UTF-8")?)?;

        let mut out = Vec::with_capacity(json.len());
        if let Some(id) = self.id {
            out.push(0);
            out.extend(id.0.to_be_bytes());
        }

        match &self.payload {
            Payload::Avro(avro) => avro.write(input, &mut out)?,
            Payload::Protobuf(protobuf) => protobuf.write(input, &mut out)?,
            Payload::Json | Payload::Whole => self.json.write(input, &mut out)?,
        }
        Ok(out)
    }

    /// Replaces the part at `path` with the JSON `new`, for an `UPDATE`. It is like [`Payload::patch`], and also
    /// follows a JSON Schema. `body` has no prefix.
    pub fn patch(&self, body: &[u8], path: &JsonPath, new: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        if !matches!(self.payload, Payload::Json) {
            return self.payload.patch(body, path, new);
        }

        let (path, new) = self.json.adapted(path, new)?;
        let patched = self.payload.patch(body, &path, new.as_deref())?;
        // Nothing forces producers to follow the schema, so the stored value can be invalid already.
        match self.encode(&patched) {
            Err(cause) if self.encode(body).is_ok() => Err(cause),
            _ => Ok(patched),
        }
    }

    /// Whether the JSON of `value`, which has a prefix, contains all that the value does. It lacks the unknown fields of
    /// Protobuf, for example, and the nanoseconds of a time.
    pub fn is_kept_in_json(&self, value: &[u8]) -> bool {
        let json = split_prefix(value).and_then(|(_, body)| self.payload.to_json(body).ok()?);
        matches!(self.payload, Payload::Json)
            || json.is_some_and(|json| self.encode(json.as_bytes()).is_ok_and(|encoded| encoded == value))
    }
}

/// The schema id and the remaining bytes of a value that is declared to have a prefix.
#[inline]
pub fn split_prefix(value: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, rest) = value.strip_prefix(&[0])?.split_first_chunk()?;
    Some((SchemaId(i32::from_be_bytes(*id)), rest))
}

/// Reads the option `format` of a source, a sink, or a changelog, which writes a view's changes to a topic. `None` is
/// JSON without a schema.
pub fn schema_type_of_option(text: &str) -> Result<Option<SchemaType>, String> {
    match text.to_ascii_lowercase().as_str() {
        "json" => Ok(None),
        "avro" => Ok(Some(SchemaType::Avro)),
        "protobuf" => Ok(Some(SchemaType::Protobuf)),
        "json_schema" => Ok(Some(SchemaType::Json)),
        _ => Err(format!("format must be 'json', 'avro', 'protobuf' or 'json_schema', not '{text}'")),
    }
}

#[cfg(test)]
mod tests;
