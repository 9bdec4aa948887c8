//! Lets the HTTP routes for topics and groups make their changes through the handlers of the Kafka protocol, inside the
//! process. So both protocols have the same validation, rights and audit records. Kafka's error codes are converted
//! into problem documents here.
//!
//! `TopicApi` (`topic.rs`) is the state of these routes. Its `kafka` calls a handler directly, without a connection.

use axum::http::StatusCode;
use daybook_auth::Identity;
use daybook_kafka_api::ResponseError;
use daybook_kafka_api::{Request, StrBytes};
use daybook_listen::route::{Problem, detached};

use crate::topic::TopicApi;

impl TopicApi {
    /// Runs the handler of `request` with the rights of `client`. `version` is the version of that Kafka request. A
    /// separate task completes the change and its audit record even if the HTTP client disconnects.
    pub(crate) async fn call<R>(&self, client: &Identity, version: i16, request: R) -> Result<R::Response, Problem>
    where
        R: Request<Response: Send> + Send + 'static,
    {
        let kafka = self.kafka.clone();
        let client = client.clone();
        let response = detached(async move { kafka.call(client, version, request).await }).await?;
        response.map_err(|error| Problem::unprocessable(error.to_string()))
    }
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Converts the error `code` of a Kafka response into a problem. The code 0 is a success.
pub fn check(code: i16, message: Option<&str>) -> Result<(), Problem> {
    use ResponseError::*;

    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    let detail = match (message, error) {
        (_, NonEmptyGroup | UnknownMemberId) => return Err(has_members()),
        (Some(message), _) if !message.is_empty() => message.to_owned(),
        (_, OffsetOutOfRange) => "the offset is after the end of the partition".to_owned(),
        (_, PolicyViolation) => "the topic's cleanup.policy does not allow this".to_owned(),
        (_, GroupIdNotFound) => "the group does not exist".to_owned(),
        _ => format!("the request has failed with Kafka's error {error:?}"),
    };

    let problem = match error {
        TopicAuthorizationFailed | GroupAuthorizationFailed | ClusterAuthorizationFailed => {
            Problem::new(StatusCode::FORBIDDEN, "access-denied", "access is denied", detail)
        }
        UnknownTopicOrPartition | UnknownTopicId => Problem::not_found("unknown-topic", detail),
        GroupIdNotFound => Problem::not_found("unknown-group", detail),
        TopicAlreadyExists => Problem::change_refused(detail),
        MessageTooLarge | RecordListTooLarge => Problem::too_large(detail),
        UnknownServerError => Problem::internal(detail),
        _ if error.is_retriable() && error != CorruptMessage => Problem::unavailable(detail),
        _ => Problem::unprocessable(detail),
    };
    Err(problem.with("kafka_error", code))
}

pub fn has_members() -> Problem {
    Problem::change_refused("the group has members; stop its consumers first")
}
