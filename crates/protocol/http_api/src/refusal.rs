//! Builds the response to a request that the HTTP listener refuses before it reaches a route, for example because of a
//! wrong password or a missing permission.
//!
//! Each kind of client understands another form. gRPC clients get a status, clients of the schema registry get
//! Confluent's error fields, and all others get a problem document (RFC 9457).

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use daybook_auth::{Denied, SignInError};
use daybook_handle::Outdated;
use serde_json::json;
use thiserror::Error;
use tonic::{Code, Status};

use crate::not_found::PROBLEM;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientKind {
    Grpc,
    /// Reads the fields of Confluent's errors.
    Registry,
    /// The web console, which has its own form for signing in. The header `WWW-Authenticate` would open the browser's
    /// dialog.
    Console,
    /// A customer of an application, on the separate port for such users. It can sign in only with a token.
    EndUser,
    Other,
}

#[derive(Debug, Error)]
pub(crate) enum HttpRefusal {
    #[error(
        "the Origin header does not match this server; to allow pages of that site, add it to http.allowed_origins"
    )]
    ForeignOrigin,
    #[error(
        "the Host header is not a known name of this server; use an IP address, or add the name to http.allowed_hosts"
    )]
    ForeignHost,
    #[error("this port is for end users, and does not serve this request; use the port of http.listen")]
    NotForEndUsers,
    #[error(
        "this address has too many open requests; close some pages, raise http.end_user_requests_per_address_max, or list \
         the proxy in http.trusted_proxies"
    )]
    AddressRequests,
    #[error("this route accepts only a few small requests at a time")]
    PublicLimit,
    #[error("this user has too many connections; close some, or raise the CONNECTION LIMIT of its role")]
    UserConnections,
    #[error("this member is starting, and may not know these credentials yet; try again, or use another member")]
    Starting,
    #[error(transparent)]
    Outdated(#[from] Outdated),
    #[error(transparent)]
    SignIn(#[from] SignInError),
    #[error(transparent)]
    Denied(#[from] Denied),
}

impl HttpRefusal {
    /// Adapts this refusal for a member that has not caught up, and so can lack users, tokens and roles. Credentials
    /// that seem wrong get a temporary error, because clients do not repeat a request after a final refusal. The
    /// failure is still counted and limited, so that passwords cannot be guessed.
    pub fn while_starting(self) -> Self {
        match self {
            Self::SignIn(SignInError::Required | SignInError::Expired | SignInError::Malformed { .. }) => self,
            Self::SignIn(_) => Self::Starting,
            _ => self,
        }
    }

    pub fn into_response(self, client: ClientKind) -> Response {
        let (status, code, kind) = match self {
            Self::ForeignOrigin => (StatusCode::FORBIDDEN, Code::PermissionDenied, "foreign-origin"),
            Self::ForeignHost => (StatusCode::FORBIDDEN, Code::PermissionDenied, "foreign-host"),
            Self::NotForEndUsers => (StatusCode::NOT_FOUND, Code::Unimplemented, "unknown-path"),
            Self::Denied(_) => (StatusCode::FORBIDDEN, Code::PermissionDenied, "access-denied"),
            Self::AddressRequests
            | Self::PublicLimit
            | Self::UserConnections
            | Self::SignIn(SignInError::TooManyFailures) => {
                (StatusCode::TOO_MANY_REQUESTS, Code::ResourceExhausted, "too-many-requests")
            }
            Self::Starting | Self::Outdated(_) | Self::SignIn(SignInError::Unavailable) => {
                (StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable, "unavailable")
            }
            Self::SignIn(_) => (StatusCode::UNAUTHORIZED, Code::Unauthenticated, "unauthenticated"),
        };
        if client == ClientKind::Grpc {
            let response: Response = Status::new(code, self.to_string()).into_http();
            // KurrentDB's clients recognize a denial by this header.
            return (matches!(self, Self::Denied(_)).then_some([("exception", kind)]), response).into_response();
        }
        let mut document = json!({ "type": format!("urn:daybook:problem:{kind}"), "title": self.to_string(), "status": status.as_u16() });
        if client == ClientKind::Registry {
            document["error_code"] = status.as_u16().into();
            document["message"] = self.to_string().into();
        }

        let mut response = (status, [(header::CONTENT_TYPE, PROBLEM)], document.to_string()).into_response();
        if status == StatusCode::UNAUTHORIZED && client != ClientKind::Console {
            let basic = (client != ClientKind::EndUser).then_some(r#"Basic realm="daybook", charset="UTF-8""#);
            for challenge in basic.into_iter().chain([r#"Bearer realm="daybook""#]) {
                response.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
            }
        }
        response
    }
}
