//! Limits the memory that decoding a Protobuf message from a client can take.
//!
//! The size of a message does not limit that, because an empty item has two bytes on the wire and can need hundreds in
//! memory. [`CountedMessage`] wraps the input of the decoder, and counts each key, length and value that is read as one
//! *token*. When the tokens are used up, it makes the decoding fail.

use bytes::{Buf, Bytes};

/// Not a valid varint, and therefore not the start of any field.
const INVALID: &[u8] = &[0xff; 16];

/// Counts the reads of the decoder. A buffer cannot return an error, so it ends the decoding with invalid bytes.
pub struct CountedMessage<B> {
    pub message: B,
    /// If this is 0 afterwards, the result of the decoder is invalid.
    pub tokens_left: usize,
}

impl<B: Buf> Buf for CountedMessage<B> {
    fn remaining(&self) -> usize {
        self.message.remaining()
    }

    fn chunk(&self) -> &[u8] {
        if self.tokens_left > 0 { self.message.chunk() } else { &INVALID[..self.remaining().min(INVALID.len())] }
    }

    fn advance(&mut self, bytes: usize) {
        self.tokens_left = self.tokens_left.saturating_sub(1);
        self.message.advance(bytes);
    }

    fn copy_to_bytes(&mut self, bytes: usize) -> Bytes {
        self.message.copy_to_bytes(bytes)
    }
}
