//! Negotiates TLS before startup: after an SSLRequest, or directly as with libpq's `sslnegotiation=direct`.
//!
//! Only the eight bytes of a request are read, so plain text that follows one can never pass for encrypted input.

use bytes::BytesMut;
use daybook_listen::{Connection, Remote, Stream};
use daybook_session::SqlError;
use daybook_text::sqlstate;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout_at;

use crate::error_response;
use crate::startup::{CANCEL_REQUEST, GSSENC_REQUEST, NEGOTIATIONS_MAX, SSL_REQUEST};

const ALPN: &[&str] = &["postgresql"];
const REQUEST_BYTES: u32 = 8;

/// Returns the connection and the part of the startup packet that was already read, or `None` if the client was refused.
pub async fn negotiate(mut connection: Connection) -> Option<((Stream, Remote), Vec<u8>)> {
    if !connection.offers_tls() {
        return Some((connection.plain(), Vec::new()));
    }
    if connection.starts_with_tls().await? {
        return Some((connection.handshake(ALPN).await?, Vec::new()));
    }
    for _ in 0..NEGOTIATIONS_MAX {
        let head = timeout_at(connection.deadline(), connection.stream.read_u64()).await.ok()?.ok()?;
        let read = head.to_be_bytes().to_vec();
        match ((head >> 32) as u32, head as u32) {
            (REQUEST_BYTES, GSSENC_REQUEST) => connection.stream.write_u8(b'N').await.ok()?,
            (REQUEST_BYTES, SSL_REQUEST) => {
                connection.stream.write_u8(b'S').await.ok()?;
                return Some((connection.handshake(ALPN).await?, Vec::new()));
            }
            // psql and JDBC send this without TLS even for an encrypted session. The connection ends after it.
            (_, CANCEL_REQUEST) => return Some((connection.plain(), read)),
            _ => {
                let error = SqlError::new(
                    sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
                    "this server requires TLS; connect with sslmode=verify-full",
                );
                let mut refusal = BytesMut::new();
                error_response::fatal(&error).encode(&mut refusal).ok()?;
                return Some((connection.plain_or_refuse(&refusal).await?, read));
            }
        }
    }
    None
}
