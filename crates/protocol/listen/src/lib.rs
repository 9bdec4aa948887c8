//! The accept loop that all protocols share: connection limits, a pause after accept errors, and graceful shutdown.
//!
//! A server implements [`Protocol`], binds a [`Listener`] and calls [`Listener::accept_until`]. When that returns, the port is
//! closed. The server then asks its connections to finish and calls [`OpenConnections::drain`].
//!
//! This crate does not read from or write to a connection, and it defines no metrics.

mod accept_loop;
mod protocol;

pub use accept_loop::{Limits, Listener, OpenConnections};
pub use protocol::{Connection, Protocol, Task};
