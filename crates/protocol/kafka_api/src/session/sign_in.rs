//! Handles a Kafka connection until its client has signed in.
//!
//! Only the requests that negotiate versions and SASL are answered in that phase. Anyone can open a connection, so the
//! size and the number of its requests and its time are limited until the sign-in succeeds.
//!
//! These are methods of `Session` (`session.rs`), which serves one connection. `sasl` has the state of the sign-in, and
//! `frames` reads the requests, each with its length before it. `remote.signed_in` tells the listener not to close this
//! connection to make room for others. A *bare message* is a SASL token without a Kafka header, as clients send it
//! after version 0 of SaslHandshake. `head.row` describes the API of a request, and `End` is the reason for closing the
//! connection.

use bytes::Bytes;
use daybook_auth::SignInError;
use tokio::time::Instant;

use super::{End, Session};
use crate::answer::AnswerPiece;
use crate::frame::Head;
use crate::handlers::{decode, sasl_authenticate, sasl_handshake};
use crate::sasl::SaslError;
use crate::wire::{self, ApiKey};

/// The maximum size of a frame before sign-in. It leaves room for a JWT with many claims.
const FRAME_BYTES_MAX: usize = 64 * 1024;
/// A sign-in takes at most five requests. The responses to this many fit into the socket's buffer, so a client cannot
/// extend its time by not reading them.
const REQUESTS_MAX: u32 = 8;

/// What a connection may still use before it must be signed in.
#[derive(Clone, Copy)]
pub(super) struct SignInLimits {
    pub deadline: Instant,
    requests_left: u32,
}

impl Session {
    /// Applies or removes the limits. Called at the start, and after each request that needs no sign-in.
    pub(super) fn update_limits(&mut self) -> Result<(), End> {
        let options = &self.broker.options;
        if self.sasl.is_signed_in() {
            self.remote.signed_in();
            self.sign_in_limits = None;
            // From now on, frames are requests of the full size instead of bare messages, and their memory counts
            // against the user's budget.
            self.frames.expect(options.request_bytes_max, false);
            self.frames.reserve_in(self.broker.uploads.begin(self.sasl.identity().name()));
            return Ok(());
        }
        let deadline = Instant::now() + options.sign_in_timeout;
        let limits = self.sign_in_limits.get_or_insert(SignInLimits { deadline, requests_left: REQUESTS_MAX });
        limits.requests_left = limits.requests_left.checked_sub(1).ok_or(End::SlowSignIn)?;
        self.frames.expect(FRAME_BYTES_MAX, self.sasl.expects_bare_message());
        Ok(())
    }

    /// Handles a request that a client may send before it has signed in.
    pub(super) async fn handle_public(&mut self, head: &Head, body: Bytes) -> Result<(), End> {
        let (response, error) = if head.row.api == ApiKey::SaslHandshake {
            // The user may just have been created through another member.
            self.broker.refresh(head.row.key()).await;
            let (response, error) = sasl_handshake::handle(&mut self.sasl, head.version, &decode(head, body)?);
            (wire::encode(head.correlation_id, head.version, &response), error)
        } else if head.row.api == ApiKey::SaslAuthenticate {
            let (response, error) = sasl_authenticate::handle(&mut self.sasl, decode(head, body)?).await;
            (wire::encode(head.correlation_id, head.version, &response), error)
        } else {
            self.handle(head, body).await?;
            return self.update_limits();
        };
        // Clients treat a failed sign-in as fatal, but retry after a closed connection. So if the credentials cannot be
        // checked at the moment, close without a response.
        if !matches!(error, Some(SaslError::SignIn(SignInError::Unavailable))) {
            self.send(&[AnswerPiece::Memory(response.map_err(End::Encode)?)]).await?;
        }
        error.map_or_else(|| self.update_limits(), |error| Err(End::SignIn(error)))
    }

    /// Handles a SASL message after SaslHandshake version 0, which can report a failure only by closing.
    pub(super) async fn handle_bare_message(&mut self, message: &[u8]) -> Result<(), End> {
        let reply = self.sasl.exchange(message).await.map_err(End::SignIn)?;
        let frame = [&(reply.len() as u32).to_be_bytes()[..], reply.as_bytes()].concat();
        self.send(&[AnswerPiece::Memory(frame.into())]).await?;
        self.update_limits()
    }
}
