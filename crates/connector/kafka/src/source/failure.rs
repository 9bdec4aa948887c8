//! Turns the failures of a Kafka source into errors with a remedy for the user.
//!
//! After most of them, the source connects again. If an upstream topic was truncated or created again, the source
//! stops, because the same offsets now have other records.

use std::fmt::Display;

use daybook_connector_api::source::CaptureError;
use daybook_kafka_client::{ClientError, KafkaCode};

pub(crate) fn failed(cause: impl Display) -> CaptureError {
    CaptureError::new(cause.to_string())
}

pub(crate) fn kafka_failed(error: impl Into<ClientError>) -> CaptureError {
    let error = error.into();
    let remedy = "Allow the user READ and DESCRIBE_CONFIGS on the topics, and DESCRIBE on the groups.";
    CaptureError {
        remedy: error.code().is_some_and(KafkaCode::is_denial).then(|| remedy.to_owned()),
        ..failed(error.sentence_with_code())
    }
}

/// The local topic cannot be continued with the records of the upstream one. `CaptureError::lost` stops the source
/// until a user intervenes.
pub(crate) fn diverged(topic: &str, what: String) -> CaptureError {
    let remedy = format!(
        "Delete the local topic {topic} to copy it from the start, or add it to exclude_topics to keep it. Then resume the source."
    );
    CaptureError::lost(what, remedy)
}
