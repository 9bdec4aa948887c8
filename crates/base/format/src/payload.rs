//! One interface for reading the values of records in any format: JSON, Avro, Protobuf, plain text or bytes.
//!
//! `Format` is what the definition of a table says about its topic. A `Payload` is the reader for one schema. It
//! extracts the parts that columns need, converts a value to JSON, or replaces one part, and passes each call on to the
//! module of the format.
//!
//! Each column has a path into the value. `WantedPaths` is the tree of these paths, and a *slot* receives the part at
//! one path. The *prefix* of a value is Confluent's framing: a zero byte and the id of its schema.

use std::borrow::Cow;

use daybook_types::{SchemaId, SchemaType};

use crate::avro::Avro;
use crate::error::{Mismatch, SchemaError};
use crate::extract::{Extractor, Target};
use crate::json::{self, Slot, WantedPaths};
use crate::patch::{self, STEPS_MAX};
use crate::path::JsonPath;
use crate::protobuf::Protobuf;

/// The encoding of record values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    Json,
    /// The whole value is one text.
    Text,
    /// The whole value is bytes.
    Bytes,
    /// Avro's binary encoding with this schema.
    Avro {
        schema: String,
        /// The id in the prefix of every value, which another registry has assigned. `None`: values have no prefix.
        id: Option<SchemaId>,
    },
    /// A message of this `.proto` file.
    Protobuf {
        schema: String,
        message: String,
        id: Option<SchemaId>,
    },
    /// Every value has a prefix with the id of its schema in the registry.
    Registry(RegistryFormat),
}

impl Format {
    /// Whether one column takes a value as it is.
    pub fn is_whole(&self) -> bool {
        matches!(self, Self::Text | Self::Bytes)
    }
}

/// How to read values whose schemas are in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryFormat {
    pub schema_type: SchemaType,
    /// The schema that supplies the names of renamed fields, and the defaults of missing ones.
    pub reader: Option<SchemaId>,
    /// The subject that has the schemas, if it is not the default one of the topic. A `*` at its end stands for any text.
    pub subject: Option<String>,
    /// The Protobuf message that every value must be.
    pub message: Option<String>,
}

/// A reader for the values of one schema, without their prefix.
#[derive(Debug)]
pub enum Payload {
    Json,
    Avro(Avro),
    Protobuf(Protobuf),
    /// One column takes the value as it is.
    Whole,
}

impl Payload {
    pub fn avro(schema: &str) -> Result<Self, SchemaError> {
        Avro::new(schema).map(Self::Avro)
    }

    /// Creates a reader for `message` of the Protobuf text `schema`. `has_indexes` says whether each value begins with
    /// the indexes of its message, as it does after a prefix.
    pub fn protobuf(schema: &str, message: &str, has_indexes: bool) -> Result<Self, SchemaError> {
        let mut protobuf = Protobuf::new(schema, message)?;
        protobuf.has_indexes = has_indexes;
        Ok(Self::Protobuf(protobuf))
    }

    /// Fills the slots, and returns the text that they refer to; `None` if the value is taken whole.
    #[inline]
    pub fn extract<'r>(
        &self,
        value: &'r [u8],
        wanted: &WantedPaths,
        slots: &mut [Slot],
    ) -> Result<Option<Cow<'r, str>>, Mismatch> {
        let (text, is_object) = if let Self::Json = self {
            let text = utf8(value)?;
            json::scan(text, wanted, slots)
                .map_err(|fault| format!("the value is not valid JSON at byte {}", fault.at))?;
            (text.into(), value.trim_ascii_start().first() == Some(&b'{'))
        } else {
            let Some(read) = self.read_binary(value, Target::Slots(wanted), slots)? else { return Ok(None) };
            (read.text.into(), read.is_object)
        };
        if wanted.is_of_object() && !is_object {
            return Err("the value is JSON, but not an object".to_owned());
        }
        Ok(Some(text))
    }

    /// The value as JSON; `None` if it is taken whole.
    pub fn to_json<'r>(&self, value: &'r [u8]) -> Result<Option<Cow<'r, str>>, Mismatch> {
        match self {
            Self::Json => Ok(Some(utf8(value)?.into())),
            _ => Ok(self.read_binary(value, Target::Json, &mut [])?.map(|read| read.text.into())),
        }
    }

    /// The value with the JSON `new` at `path`. All other parts keep their bytes. `None` removes a field of JSON, and is
    /// null in the other formats.
    pub fn patch(&self, value: &[u8], path: &JsonPath, new: Option<&str>) -> Result<Vec<u8>, Mismatch> {
        match self {
            _ if path.steps.len() > STEPS_MAX => Err(format!("the path has more than {STEPS_MAX} steps")),
            Self::Json => patch::json(utf8(value)?, &path.steps, new).map(String::into_bytes),
            Self::Avro(avro) => avro.patch(value, &path.steps, new.unwrap_or("null")),
            Self::Protobuf(protobuf) => protobuf.patch(value, &path.steps, new.unwrap_or("null")),
            Self::Whole => Err("the value has no fields".to_owned()),
        }
    }

    fn read_binary<'s>(
        &self,
        value: &[u8],
        to: Target<'_>,
        slots: &'s mut [Slot],
    ) -> Result<Option<Extractor<'s>>, Mismatch> {
        let mut out = Extractor::new(slots, value.len());
        match self {
            Self::Avro(avro) => avro.read(value, to, &mut out)?,
            Self::Protobuf(protobuf) => protobuf.read(value, to, &mut out)?,
            Self::Json | Self::Whole => return Ok(None),
        }
        Ok(Some(out))
    }
}

#[inline]
fn utf8(value: &[u8]) -> Result<&str, Mismatch> {
    std::str::from_utf8(value).map_err(|error| format!("the value is not valid UTF-8 at byte {}", error.valid_up_to()))
}
