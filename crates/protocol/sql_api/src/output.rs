//! The buffer for the messages to a PostgreSQL client.
//!
//! A result consists of many small messages, which are collected here so that they need few system calls. The
//! connection flushes the buffer when it is full, and before it waits for anything, so the client never waits for a
//! message that is still here.

use bytes::BytesMut;
use pgwire::messages::PgWireBackendMessage;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::termination::{End, Failure};

/// The buffer is flushed at this size.
const FULL_BYTES: usize = 64 * 1024;
/// An empty buffer larger than this is freed.
const KEPT_BYTES_MAX: usize = 256 * 1024;

/// The writing half of a connection.
#[derive(Debug)]
pub struct Output<W> {
    socket: W,
    buffer: BytesMut,
    /// A cancelled flush may have left bytes in the buffer of TLS.
    is_flushing: bool,
}

impl<W: AsyncWrite + Unpin> Output<W> {
    pub fn new(socket: W) -> Self {
        Self { socket, buffer: BytesMut::new(), is_flushing: false }
    }

    /// Adds a message.
    pub fn push(&mut self, message: &PgWireBackendMessage) -> Result<(), Failure> {
        message.encode(&mut self.buffer).map_err(|error| End::protocol(error.to_string()).into())
    }

    /// Direct access to the buffer. The caller must write complete messages.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    pub fn is_full(&self) -> bool {
        self.buffer.len() >= FULL_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty() && !self.is_flushing
    }

    /// Sends the buffer. Cancel safe: unsent bytes stay buffered.
    pub async fn flush(&mut self) -> Result<(), End> {
        self.is_flushing = true;
        self.socket.write_all_buf(&mut self.buffer).await?;
        self.socket.flush().await?;
        self.is_flushing = false;
        if self.buffer.capacity() > KEPT_BYTES_MAX {
            self.buffer = BytesMut::new();
        }
        Ok(())
    }
}
