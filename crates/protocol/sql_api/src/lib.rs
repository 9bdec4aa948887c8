//! The SQL API: the PostgreSQL wire protocol.
//!
//! Each connection is one task that reads a message, executes it in a SQL session, and writes the response. The task
//! flushes its output before it waits. A statement waits for the engine or the socket under an `interrupt`, which
//! ends the wait when the client cancels or disconnects, or the node stops.
//!
//! pgwire has the messages; `message_validation` looks at every frame before pgwire's decoder sees it, because that trusts the lengths in it.
//! Rows are encoded here (`data_row`), straight from Arrow into the buffer that goes to the socket.
//!
//! `http` has statements and subscriptions for HTTP clients.
//!
//! Where to look:
//!
//! - Connecting: `server.rs`, `encryption.rs`, `startup.rs`, `sign_in.rs`.
//! - Messages: `connection.rs`, `simple_query.rs`, `extended_query.rs`, `prepared.rs`, `portal.rs`.
//! - Input of values, and `COPY`: `parameter/`, `copy_in.rs`, `copy_out.rs`.
//! - Cancel requests, and a user's share of connections: `cancel.rs`.
//! - Tokens that allow only some statements: `listed_statements.rs`.
//! - Subscriptions over HTTP: `http/subscribe.rs`.

mod answer;
mod cancel;
mod connection;
mod copy_in;
mod copy_out;
mod data_row;
mod encryption;
mod error_response;
mod extended_query;
mod frame;
pub mod http;
mod interrupt;
mod listed_statements;
mod message_validation;
mod meter;
mod options;
mod output;
mod parameter;
mod portal;
mod prepared;
mod row_description;
mod server;
mod sign_in;
mod simple_query;
mod startup;
mod termination;
#[cfg(test)]
mod tests;

pub use options::Options;
pub use server::Server;
