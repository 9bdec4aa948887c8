//! Converts event ids and stream names between KurrentDB's gRPC messages and the store.
//!
//! KurrentDB's ids are UUIDs, sent as a text or as two numbers. Other writers can use any text as an id, so such an id
//! is mapped to a UUID that is always the same.

use bytes::Bytes;
use daybook_event_store::StreamName;
use tonic::Status;
use uuid::Uuid;

use super::error_code;
use crate::proto::event_store::client;
use crate::proto::event_store::client::uuid::{Structured, Value};

/// Which of the two ways to write an id the client asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdForm {
    Structured,
    Text,
}

/// The id that a client sent.
pub(crate) fn id_of(message: Option<&client::Uuid>) -> Result<Uuid, Status> {
    let id = match message.and_then(|message| message.value.as_ref()) {
        Some(Value::String(text)) => {
            Uuid::parse_str(text).map_err(|_| error_code::invalid(format!("'{text}' is not a UUID")))?
        }
        Some(Value::Structured(halves)) => Uuid::from_u64_pair(
            halves.most_significant_bits.cast_unsigned(),
            halves.least_significant_bits.cast_unsigned(),
        ),
        None => return Err(error_code::invalid("an id is missing; send a UUID as a string or in structured form")),
    };
    if id.is_nil() {
        return Err(error_code::invalid("an id is the empty UUID; every event needs a unique id"));
    }
    Ok(id)
}

pub(crate) fn id_message(id: Uuid, form: IdForm) -> client::Uuid {
    let value = match form {
        IdForm::Text => Value::String(id.to_string()),
        IdForm::Structured => {
            let (most, least) = id.as_u64_pair();
            Value::Structured(Structured {
                most_significant_bits: most.cast_signed(),
                least_significant_bits: least.cast_signed(),
            })
        }
    };
    client::Uuid { value: Some(value) }
}

/// The UUID for an event id. An id that is not a UUID is mapped to one deterministically.
pub(crate) fn event_id(id: &str) -> Uuid {
    Uuid::parse_str(id).unwrap_or_else(|_| Uuid::new_v5(&Uuid::NAMESPACE_OID, id.as_bytes()))
}

pub(crate) fn stream_name(identifier: Option<&client::StreamIdentifier>) -> Result<StreamName, Status> {
    let identifier = identifier.ok_or_else(|| error_code::invalid("the stream's name is missing"))?;
    let name = std::str::from_utf8(&identifier.stream_name)
        .map_err(|_| error_code::invalid("the stream's name is not UTF-8"))?;
    StreamName::new(name).map_err(|fault| error_code::invalid(fault.to_string()))
}

pub(crate) fn stream_identifier(name: &str) -> client::StreamIdentifier {
    client::StreamIdentifier { stream_name: Bytes::copy_from_slice(name.as_bytes()) }
}
