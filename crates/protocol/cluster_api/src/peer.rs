//! The connections between the members of a cluster (`proto/peer.proto`).
//!
//! A member opens a separate connection to each other member for control messages, for the log, and for each snapshot or
//! request, so a heartbeat never waits behind data. Every connection starts with a handshake that compares the cluster
//! ids and proves that both sides have the cluster's secret. With TLS, both sides also verify certificates.
//!
//! This module does not interpret consensus messages, and passes all other requests to a [`Host`].
//!
//! Where to look:
//!
//! - The member port: `listener.rs`, `handshake.rs`.
//! - Refusing a copy of a member: `identity.rs`.
//! - The queues of consensus messages: `network.rs`.
//! - Framing and typed messages: `stream.rs`, `member_stream.rs`.

mod error;
mod handshake;
mod identity;
mod listener;
mod member_stream;
mod network;
mod stream;

/// The generated messages.
pub mod wire {
    include!(concat!(env!("OUT_DIR"), "/daybook.peer.rs"));
}

pub use error::PeerError;
pub use handshake::{Credentials, Secret};
pub use listener::{Host, Incoming, PeerPort};
pub use member_stream::MemberStream;
pub use network::Network;
pub use stream::PeerStream;

#[cfg(test)]
mod tests;
