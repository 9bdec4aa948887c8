//! A record's value as text that columns are read from.

use std::borrow::Cow;

use daybook_text::SqlError;

use crate::avro::Avro;
use crate::columns::Mismatch;
use crate::definition::Format;
use crate::protobuf::Protobuf;

#[derive(Debug)]
pub(crate) enum Payload {
    Json,
    Avro(Avro),
    Protobuf(Protobuf),
    /// One column takes the value as it is.
    Whole,
}

impl Payload {
    pub fn new(format: &Format) -> Result<Self, SqlError> {
        match format {
            Format::Json => Ok(Self::Json),
            Format::Text | Format::Bytes => Ok(Self::Whole),
            Format::Avro { schema } => Ok(Self::Avro(Avro::new(schema)?)),
            Format::Protobuf { schema, message } => Ok(Self::Protobuf(Protobuf::new(schema, message)?)),
        }
    }

    pub fn is_whole(&self) -> bool {
        matches!(self, Self::Whole)
    }

    /// The value as JSON; `None` if it is taken whole.
    pub fn to_json<'r>(&self, value: &'r [u8]) -> Result<Option<Cow<'r, str>>, Mismatch> {
        match self {
            Self::Whole => Ok(None),
            Self::Avro(avro) => avro.to_json(value).map(|text| Some(Cow::Owned(text))),
            Self::Protobuf(protobuf) => protobuf.to_json(value).map(|text| Some(Cow::Owned(text))),
            Self::Json => {
                let text = std::str::from_utf8(value)
                    .map_err(|error| format!("the value is not valid UTF-8 at byte {}", error.valid_up_to()))?;
                Ok(Some(Cow::Borrowed(text)))
            }
        }
    }
}
