//! Handles Kafka's SaslAuthenticate request (KIP-152), the second step of signing in, after SaslHandshake has chosen
//! the mechanism.
//!
//! The request and its response each carry one SASL message, which `sasl.rs` interprets. After a failure, the
//! connection is closed.

use crate::error_code;
use crate::sasl::{Sasl, SaslError};
use crate::wire::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use crate::wire::text;

/// Returns the response, and the error with which to close the connection after it.
pub(crate) async fn handle(
    sasl: &mut Sasl,
    request: SaslAuthenticateRequest,
) -> (SaslAuthenticateResponse, Option<SaslError>) {
    let response = SaslAuthenticateResponse::default().with_error_message(None);
    match sasl.exchange(&request.auth_bytes).await {
        Ok(reply) => (response.with_auth_bytes(reply.into()).with_session_lifetime_ms(sasl.lifetime_ms()), None),
        Err(error) => {
            let response = response.with_error_code(error_code::of_sasl(&error).code());
            (response.with_error_message(Some(text(format!("Authentication failed: {error}")))), Some(error))
        }
    }
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("auth_bytes", Blob)]
};
