//! Expands the API table into the code that decodes a request and calls its handler.

use bytes::Bytes;
use daybook_auth::{Operation, Resource};

use super::api_versions;
use crate::answer::Answer;
use crate::broker::{Caller, SharedBroker};
use crate::error_code::ErrorCode;
use crate::frame::{FrameError, Head, Opened, open};
use crate::handler_time::busy;
use crate::layout::Layout;
use crate::refusal::code_and_text;
use crate::request_error::RequestError;
use crate::wire::{self, ApiKey, Request, messages};

/// Reads the body of a request of type `R`.
pub(crate) fn decode<R: Request>(head: &Head, body: Bytes) -> Result<R, FrameError> {
    let layout = ApiKey::try_from(R::KEY).ok().and_then(layout_of).ok_or(FrameError::UnknownApi { key: R::KEY })?;
    wire::decode(layout, head.version, body).map_err(|source| FrameError::Body {
        row: head.row,
        version: head.version,
        source,
    })
}

/// The answer to an ApiVersions request of a version that isn't known here.
pub(crate) fn unsupported_api_versions(correlation_id: i32) -> Result<Answer, RequestError> {
    let response = api_versions::refusal(ErrorCode::UnsupportedVersion);
    Ok(wire::encode(correlation_id, 0, &response)?.into())
}

/// Reads a whole request, without its length, as a connection would, and drops it: for fuzzing.
pub fn decode_request(request: &[u8]) -> Result<(), FrameError> {
    let Opened::Request { head, body } = open(Bytes::copy_from_slice(request))? else { return Ok(()) };
    decode_and_drop(&head, body)
}

/// Calls a module's `handle` if the rule of its row allows the request, and otherwise builds the denial.
macro_rules! handle_if_allowed {
    ([$rule:ident], $module:ident, $broker:ident, $caller:ident, $request:ident) => {
        super::$module::handle($broker, $caller, $request).await
    };
    ([$rule:ident $operation:ident $($message:ident)?], $module:ident, $broker:ident, $caller:ident, $request:ident) => {{
        let allowed = $caller.authorize(Operation::$operation, resource!($rule, $request));
        if allowed.is_ok() {
            super::$module::handle($broker, $caller, $request).await
        } else {
            let mut response = empty_response(&$request);
            let denial = code_and_text(&allowed);
            response.error_code = denial.0;
            $(response.$message = denial.1;)?
            response
        }
    }};
}

macro_rules! resource {
    (Cluster, $request:ident) => {
        Resource::CLUSTER
    };
    (Group, $request:ident) => {
        Resource::group(&$request.group_id)
    };
    (TransactionalId, $request:ident) => {
        Resource::transactional_id(&$request.transactional_id)
    };
}

fn empty_response<R: Request<Response: Default>>(_request: &R) -> R::Response {
    R::Response::default()
}

/// Calls a handler as the style of its row requires. A rule that its style cannot enforce does not compile.
macro_rules! call_handler {
    (standard, $rule:tt, $module:ident, $broker:ident, $caller:ident, $head:ident, $request:expr) => {{
        $broker.refresh($head.row.key()).await;
        let request = $request;
        let handled = busy(async { handle_if_allowed!($rule, $module, $broker, $caller, request) }).await;
        let mut response = handled.output;
        let throttle_ms = $broker.throttle_request($caller, handled.busy);
        response.throttle_time_ms = throttle_ms as i32;
        Ok(Answer::from(wire::encode($head.correlation_id, $head.version, &response)?).throttled(throttle_ms))
    }};
    (unthrottled, $rule:tt, $module:ident, $broker:ident, $caller:ident, $head:ident, $request:expr) => {{
        let request = $request;
        let response = handle_if_allowed!($rule, $module, $broker, $caller, request);
        Ok(Answer::from(wire::encode($head.correlation_id, $head.version, &response)?))
    }};
    (custom, [InHandler], $module:ident, $broker:ident, $caller:ident, $head:ident, $request:expr) => {
        super::$module::answer($broker, $caller, $head.correlation_id, $request).await
    };
    (session, [$(InHandler)? $(Public)?], $module:ident, $broker:ident, $caller:ident, $head:ident, $request:expr) => {
        Err(FrameError::UnknownApi { key: $head.row.key() }.into())
    };
}

macro_rules! expand_table {
    ($($api:ident($request:ident) $first:literal..=$last:literal => $module:ident, $style:ident,
        $rule:ident $(($operation:ident $(, $message:ident)?))?;)*) => {
        /// The layout of a request, or `None` for an unsupported API, whose requests are never decoded.
        pub(crate) fn layout_of(api: ApiKey) -> Option<Layout> {
            match api {
                $(ApiKey::$api => Some(super::$module::LAYOUT),)*
                _ => None,
            }
        }

        /// Decodes and handles any request that the session does not handle itself.
        pub(crate) async fn answer(
            broker: &SharedBroker,
            caller: &Caller,
            head: &Head,
            body: Bytes,
        ) -> Result<Answer, RequestError> {
            match head.row.api {
                $(ApiKey::$api => call_handler!(
                    $style, [$rule $($operation $($message)?)?], $module, broker, caller, head,
                    decode::<messages::$request>(head, body)?
                ),)*
                _ => Err(FrameError::UnknownApi { key: head.row.key() }.into()),
            }
        }

        fn decode_and_drop(head: &Head, body: Bytes) -> Result<(), FrameError> {
            match head.row.api {
                $(ApiKey::$api => decode::<messages::$request>(head, body).map(drop),)*
                _ => Err(FrameError::UnknownApi { key: head.row.key() }),
            }
        }
    };
}

crate::kafka_apis!(expand_table);
