//! Builds the errors of KurrentDB's gRPC call `BatchAppend`.
//!
//! That call carries many appends, so the failure of one must not end it. The error is instead a `Status` inside the
//! response for that append, with a detail message by whose type clients recognize the cause.
//!
//! A *soft-deleted* stream can be written again, and a *tombstoned* one is deleted permanently. A `ProposeError` is a
//! failure to write to the replicated log. With `Unknown`, the write may still have been applied.

use daybook_event_store::{AppendError, Conflict, Expected, ProposeError, StreamName};
use prost::Message;
use prost_types::Any;
use uuid::Uuid;

use crate::kurrent::{expected_revision, ids};
use crate::proto::event_store::client::wrong_expected_version::{
    CurrentStreamRevisionOption as Current, ExpectedStreamPositionOption as EventFilter,
};
use crate::proto::event_store::client::{
    AccessDenied, BadRequest, MaximumAppendEventSizeExceeded, MaximumAppendSizeExceeded, StreamDeleted, Timeout,
    Unknown, WrongExpectedVersion,
};
use crate::proto::google::rpc::{Code, Status};
use crate::uploads::UploadRefusal;

pub(super) fn of_append(error: &AppendError) -> Status {
    match error {
        AppendError::Conflict(conflicts) => match conflicts.first() {
            Some(conflict) => wrong_expected_version(conflict),
            None => unknown(&error.to_string()),
        },
        AppendError::Tombstoned { stream } => stream_deleted(stream),
        AppendError::Denied(_) => status(Code::PermissionDenied, "AccessDenied", &AccessDenied {}),
        AppendError::TooLarge { bytes_max, .. } => append_too_large(*bytes_max),
        AppendError::RepeatedId { .. }
        | AppendError::RepeatedStream { .. }
        | AppendError::Empty
        | AppendError::ConditionTooLarge { .. }
        | AppendError::TooMany { .. }
        | AppendError::SystemStream { .. }
        | AppendError::Name(_)
        | AppendError::Metadata { .. }
        | AppendError::InvalidForTable { .. }
        | AppendError::ReservedHeader { .. }
        | AppendError::ReadOnly(_)
        | AppendError::NoEventTopic { .. } => bad_request(&error.to_string()),
        // This protocol reports an unknown outcome as a timeout.
        AppendError::Propose(ProposeError::Unknown) => timeout(),
        AppendError::PartlyRepeated { .. }
        | AppendError::ConditionFailed { .. }
        | AppendError::Indexing { .. }
        | AppendError::Unchecked { .. }
        | AppendError::Propose(_) => unknown(&error.to_string()),
    }
}

pub(super) fn of_refusal(refusal: UploadRefusal) -> Status {
    match refusal {
        UploadRefusal::Denied(denied) => of_append(&denied.into()),
        UploadRefusal::Full(full) => Status { code: Code::ResourceExhausted.into(), ..unknown(&full.to_string()) },
    }
}

pub(super) fn timeout() -> Status {
    status(Code::DeadlineExceeded, "Timeout", &Timeout {})
}

pub(super) fn bad_request(message: &str) -> Status {
    status(Code::InvalidArgument, "BadRequest", &BadRequest { message: message.to_owned() })
}

pub(super) fn append_too_large(bytes_max: usize) -> Status {
    let detail = MaximumAppendSizeExceeded { max_append_size: short(bytes_max) };
    status(Code::InvalidArgument, "MaximumAppendSizeExceeded", &detail)
}

pub(super) fn event_too_large(id: Uuid, bytes: usize, bytes_max: usize) -> Status {
    let detail = MaximumAppendEventSizeExceeded {
        event_id: id.to_string(),
        proposed_event_size: short(bytes),
        max_append_event_size: short(bytes_max),
    };
    status(Code::InvalidArgument, "MaximumAppendEventSizeExceeded", &detail)
}

fn stream_deleted(stream: &StreamName) -> Status {
    let detail = StreamDeleted { stream_identifier: Some(ids::stream_identifier(stream.as_str())) };
    status(Code::NotFound, "StreamDeleted", &detail)
}

fn wrong_expected_version(conflict: &Conflict) -> Status {
    let detail = WrongExpectedVersion {
        current_stream_revision_option: Some(match u64::try_from(expected_revision::actual_version(conflict.actual)) {
            Ok(revision) => Current::CurrentStreamRevision(revision),
            Err(_) => Current::CurrentNoStream(()),
        }),
        expected_stream_position_option: Some(match conflict.expected {
            Expected::Any => EventFilter::ExpectedAny(()),
            Expected::NoStream => EventFilter::ExpectedNoStream(()),
            Expected::Exists | Expected::SoftDeleted => EventFilter::ExpectedStreamExists(()),
            Expected::Exact(version) => EventFilter::ExpectedStreamPosition(version.0),
        }),
    };
    status(Code::AlreadyExists, "WrongExpectedVersion", &detail)
}

fn unknown(message: &str) -> Status {
    Status { message: message.to_owned(), ..status(Code::Unknown, "Unknown", &Unknown {}) }
}

/// `name` is both the name of the message and the text that clients expect.
fn status(code: Code, name: &str, detail: &impl Message) -> Status {
    let type_url = format!("type.googleapis.com/event_store.client.{name}");
    Status {
        code: code.into(),
        message: name.to_owned(),
        details: Some(Any { type_url, value: detail.encode_to_vec() }),
    }
}

fn short(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
