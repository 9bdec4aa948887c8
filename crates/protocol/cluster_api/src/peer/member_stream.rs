//! A connection to another member, for a request that exchanges several messages, such as a snapshot.
//!
//! The table in `requests.rs` declares the message types of each request. This wrapper carries them as type parameters,
//! so the compiler checks that the caller and the handler send what the other expects.

use std::marker::PhantomData;

use prost::Message;

use crate::peer::error::PeerError;
use crate::peer::stream::PeerStream;

/// A connection to another member, with typed messages. Dropping it closes the connection. After an error or a
/// cancelled call it must not be used again.
pub struct MemberStream<Sent, Received>(PeerStream, PhantomData<fn(Sent) -> Received>);

impl<Sent, Received> MemberStream<Sent, Received> {
    /// Queues a message, waiting while the other side is not reading.
    pub async fn send(&mut self, message: &Sent) -> Result<(), PeerError>
    where
        Sent: Message,
    {
        self.0.send(message).await
    }

    /// Waits for the next message, for as long as the other side answers pings.
    pub async fn receive(&mut self) -> Result<Received, PeerError>
    where
        Received: Message + Default,
    {
        self.0.receive().await
    }
}

impl MemberStream<(), ()> {
    /// Copies bytes in both directions between this connection and `socket`, until one of them is closed.
    pub async fn relay(self, socket: tokio::net::UnixStream) -> Result<(), PeerError> {
        self.0.relay(socket).await
    }
}

impl PeerStream {
    /// Gives the connection the message types that the row of its request declares.
    pub fn into_stream<Sent, Received>(self) -> MemberStream<Sent, Received> {
        MemberStream(self, PhantomData)
    }
}
