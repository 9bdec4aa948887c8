//! Reads the bytes of a PostgreSQL connection, and splits them into messages.
//!
//! Each message has a type byte and a length, except the first one of a connection. The length is limited, and the
//! structure is validated before the library pgwire decodes it. While a statement runs, this file also reads ahead, in
//! order to notice that the client has disconnected.

use bytes::{Buf, BytesMut};
use pgwire::messages::{DecodeContext, PgWireFrontendMessage, ProtocolVersion};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::message_validation;
use crate::termination::End;

/// Type and length.
const HEAD_BYTES: usize = 5;
/// Bytes read ahead while a statement runs, to detect a disconnect.
const AHEAD_BYTES_MAX: usize = 64 * 1024;
/// The free space for a read, so that the messages of a short statement arrive in one system call.
const READ_BYTES_MIN: usize = 2048;
/// An empty buffer larger than this is freed.
const KEPT_BYTES_MAX: usize = 256 * 1024;

/// The reading half of a connection.
#[derive(Debug)]
pub struct Input<R> {
    socket: R,
    buffer: BytesMut,
    message_bytes_max: usize,
}

impl<R: AsyncRead + Unpin> Input<R> {
    pub fn new(socket: R, message_bytes_max: usize) -> Self {
        Self { socket, buffer: BytesMut::new(), message_bytes_max }
    }

    /// Lowers the size of the largest message.
    pub fn limit_messages(&mut self, bytes_max: usize) {
        self.message_bytes_max = self.message_bytes_max.min(bytes_max);
    }

    /// Takes the body of a startup packet, which has a length but no type byte. Returns `None` if it is incomplete.
    pub fn take_packet(&mut self, bytes_max: usize) -> Result<Option<BytesMut>, End> {
        let Some(length) = self.length(0, bytes_max)? else { return Ok(None) };
        if self.buffer.len() < length {
            return Ok(None);
        }
        let mut packet = self.buffer.split_to(length);
        packet.advance(4);
        Ok(Some(packet))
    }

    /// Takes the body of the next message if it is complete. Any other type of message is an error.
    pub fn take_sasl_response(&mut self, bytes_max: usize) -> Result<Option<BytesMut>, End> {
        if self.buffer.first().is_some_and(|kind| *kind != b'p') {
            return Err(End::protocol("expected a SASL response"));
        }
        let length = self.length(1, bytes_max)?.filter(|length| *length < self.buffer.len());
        Ok(length.map(|length| self.buffer.split_to(1 + length).split_off(HEAD_BYTES)))
    }

    /// Takes the next message if it is complete.
    pub fn take(&mut self) -> Result<Option<PgWireFrontendMessage>, End> {
        let Some(&kind) = self.buffer.first() else { return Ok(None) };
        let Some(length) = self.length(1, self.message_bytes_max)? else { return Ok(None) };
        if self.buffer.len() < 1 + length {
            return Ok(None);
        }
        let mut frame = self.buffer.split_to(1 + length);
        message_validation::check(kind, &frame[HEAD_BYTES..])
            .map_err(|misshapen| End::protocol(misshapen.to_string()))?;
        match PgWireFrontendMessage::decode(&mut frame, &decode_context()) {
            Ok(Some(message)) => Ok(Some(message)),
            Ok(None) => Err(End::protocol("message contents do not match the message length")),
            Err(error) => Err(End::protocol(error.to_string())),
        }
    }

    /// Whether the next message, apart from Flush, has arrived and is Sync.
    pub fn is_sync_next(&self) -> bool {
        self.buffer.strip_prefix(b"H\0\0\0\x04").unwrap_or(&self.buffer).starts_with(b"S")
    }

    /// Makes room for reading this many bytes at once.
    pub fn reserve(&mut self, bytes: usize) {
        self.buffer.reserve(bytes);
    }

    /// Reads the length field at byte `before`. The length includes the field itself.
    fn length(&self, before: usize, bytes_max: usize) -> Result<Option<usize>, End> {
        let Some(bytes) = self.buffer.get(before..before + 4) else { return Ok(None) };
        let mut length = [0; 4];
        length.copy_from_slice(bytes);
        let length = i32::from_be_bytes(length);
        match usize::try_from(length) {
            Ok(length) if (4..=bytes_max).contains(&length) => Ok(Some(length)),
            _ => Err(End::protocol(format!("a message of {length} bytes exceeds the limit of {bytes_max} bytes"))),
        }
    }

    /// Reads the available bytes, waiting for at least one.
    pub async fn fill(&mut self) -> Result<(), End> {
        if self.buffer.is_empty() && self.buffer.capacity() > KEPT_BYTES_MAX {
            self.buffer = BytesMut::new();
        }
        self.buffer.reserve(READ_BYTES_MIN);
        match self.socket.read_buf(&mut self.buffer).await? {
            0 => Err(End::Left),
            _ => Ok(()),
        }
    }

    /// Resolves when the client disconnects. Reads ahead to detect this while the buffer has space.
    pub async fn gone(&mut self) -> End {
        while self.buffer.len() < AHEAD_BYTES_MAX {
            if let Err(end) = self.fill().await {
                return end;
            }
        }
        std::future::pending().await
    }
}

fn decode_context() -> DecodeContext {
    let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
    context.awaiting_frontend_ssl = false;
    context.awaiting_frontend_startup = false;
    context
}
