//! The codec with which the gRPC services of the event store decode requests.
//!
//! It replaces tonic's default in order to limit memory. An empty event has two bytes in a message, and more than a
//! hundred in memory, so a limit on the size of the message is not enough. This codec counts the fields while it
//! decodes, and fails when there are too many.

use std::marker::PhantomData;

use bytes::Buf;
use daybook_listen::{CountedMessage, run_sized};
use daybook_record::EXPANDED_BYTES_MAX;
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder};
use tonic_prost::ProstEncoder;

/// What each key, length and value counts. The largest append, of 100,000 events, has about three million.
const TOKEN_BYTES: usize = 32;

/// Encodes `T` and decodes `U`.
pub(crate) struct BoundedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for BoundedCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for BoundedCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::default())
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T, U: Message + Default> Decoder for BoundedCodec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // `run_sized` keeps the work for a large message from delaying other connections.
        run_sized(message.remaining(), || decode_within(message, EXPANDED_BYTES_MAX)).map(Some)
    }
}

fn decode_within<U: Message + Default>(message: impl Buf, bytes_max: usize) -> Result<U, Status> {
    let mut counted = CountedMessage { message, tokens_left: bytes_max / TOKEN_BYTES };
    let decoded = U::decode(&mut counted);

    if counted.tokens_left == 0 {
        return Err(Status::invalid_argument(format!(
            "the message needs more than {bytes_max} bytes after decoding; send it in parts"
        )));
    }
    // gRPC specifies this code for a message that cannot be parsed.
    decoded.map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests;
