//! Handles Kafka's SaslHandshake request (KIP-43), the first step of signing in. The client names a mechanism, such as
//! `SCRAM-SHA-256`, and the response lists the supported ones. The credentials follow in SaslAuthenticate.

use crate::error_code;
use crate::sasl::{MECHANISMS, Sasl, SaslError};
use crate::wire::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::wire::text;

/// Returns the response, and the error with which to close the connection after it.
pub(crate) fn handle(
    sasl: &mut Sasl,
    version: i16,
    request: &SaslHandshakeRequest,
) -> (SaslHandshakeResponse, Option<SaslError>) {
    // If the handshake has version 0, the client then sends its SASL messages without the SaslAuthenticate request
    // around them (KIP-152).
    let error = sasl.begin(&request.mechanism, version == 0).err();
    let response = SaslHandshakeResponse::default()
        .with_error_code(error_code::code(error.as_ref().map(error_code::of_sasl)))
        .with_mechanisms(MECHANISMS.iter().map(|(name, _)| text(*name)).collect());
    (response, error)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("mechanism", Text)]
};
