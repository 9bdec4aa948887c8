//! Converts the errors of the schema registry into the responses that Confluent's clients expect: a JSON object with a
//! message and a numeric code. The first three digits of a code are the HTTP status, so 40401 is a 404 for an unknown
//! subject.
//!
//! A `ProposeError` is a failure to write to the replicated log. With `Unknown`, the write may still have been applied.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use daybook_auth::Denied;
use daybook_command::{ProposeError, SubjectRefusal};
use daybook_registry::RegistryError;
use serde::Serialize;

use crate::registry::call::reply;

pub const BAD_REQUEST: u16 = 400;
pub const NO_SUBJECT_CONFIG: u16 = 40408;
pub const NO_SUBJECT_MODE: u16 = 40409;
pub const INVALID_SCHEMA: u16 = 42201;
pub const INVALID_VERSION_NUMBER: u16 = 42202;
pub const INVALID_LEVEL: u16 = 42203;
pub const INVALID_MODE: u16 = 42204;
pub const NOT_PERMITTED: u16 = 42205;
pub const TOO_LARGE: u16 = 42209;

#[derive(Debug, Serialize)]
pub struct ApiError {
    error_code: u16,
    message: String,
}

impl ApiError {
    pub fn new(error_code: u16, message: impl ToString) -> Self {
        Self { error_code, message: message.to_string() }
    }
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        use RegistryError::*;
        let code = match &error {
            UnknownSubject { .. } => 40401,
            UnknownVersion { .. } => 40402,
            UnknownSchema => 40403,
            AlreadyDeleted { version: None } => 40404,
            NotDeleted { version: None } => 40405,
            AlreadyDeleted { .. } => 40406,
            NotDeleted { .. } => 40407,
            Incompatible { .. } => 40901,
            Invalid(_) | NotNextVersion { .. } | Refused(SubjectRefusal::UnknownReference { .. }) => INVALID_SCHEMA,
            InUse { .. } | ReadOnly | IdAndMode => NOT_PERMITTED,
            Refused(SubjectRefusal::IdUnavailable { .. } | SubjectRefusal::VersionUnavailable { .. }) => NOT_PERMITTED,
            Refused(SubjectRefusal::Referenced { .. }) => 42206,
            Refused(SubjectRefusal::InvalidName { .. }) => 42208,
            Refused(SubjectRefusal::Limit { .. }) => TOO_LARGE,
            Refused(SubjectRefusal::Outdated) | Propose(ProposeError::Unknown) => 50002,
            Propose(ProposeError::NotLeader) => {
                return Self::new(50004, "this member cannot reach a leader; try again");
            }
            Propose(_) => 50001,
        };
        Self::new(code, error)
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        RegistryError::from(error).into()
    }
}

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> Self {
        Self::new(40301, denied)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = if self.error_code < 1000 { self.error_code } else { self.error_code / 100 };
        (StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), reply(self)).into_response()
    }
}
