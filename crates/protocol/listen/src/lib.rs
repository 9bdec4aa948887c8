//! The listener layer that all protocols share: the accept loop, connection limits, TLS, and graceful shutdown.
//! `docs/design/security.md` explains its limits, and `docs/design/monitoring.md` explains the HTTP routes.
//!
//! A server implements [`Protocol`], binds a [`Listener`] and calls [`Listener::accept_until`]. When that returns, the port is
//! closed. The server then asks its connections to finish and calls [`OpenConnections::drain`].
//!
//! [`Connection::open`] performs the TLS handshake and returns a [`Stream`] and a description of the client. This crate reads a
//! user name from a client certificate, but does not decide what that user may do.
//!
//! Where to look:
//!
//! - Accepting connections: `accept_loop.rs`, `connection.rs`, `protocol.rs`.
//! - The file descriptors that clients may use: `descriptor_limit.rs`.
//! - The address of a client behind a proxy: `trusted_proxies.rs`.
//! - TLS, and reloading certificates: `tls.rs`, `tls/server.rs`.
//! - Limits for clients that have not signed in or misbehave: `unauthenticated_limit.rs`, `logging_rate_limit.rs`.
//! - The memory and the threads of large requests: `upload_budget.rs`, `counted_message.rs`, `long_work.rs`.
//! - The memory of responses: `unread_responses.rs`.
//! - Declaring HTTP routes, with OpenAPI, paging and problem documents: `route/`.

pub mod route;

mod accept_loop;
mod connection;
mod counted_message;
mod descriptor_limit;
mod logging_rate_limit;
mod long_work;
mod protocol;
mod tls;
mod trusted_proxies;
mod unauthenticated_limit;
mod unread_responses;
mod upload_budget;

pub use accept_loop::{Limits, Listener, OpenConnections};
pub use connection::{Connection, Remote, Transport};
pub use counted_message::CountedMessage;
pub use daybook_net::{Stream, TlsError};
pub use descriptor_limit::{Callers, DescriptorPermit, NoDescriptor};
pub use logging_rate_limit::LogLimit;
pub use long_work::{poll_sized, run_sized};
pub use protocol::{Protocol, Task};
pub use tls::{InvalidRule, ServerTls, TlsOptions, UserRules, write_dev_certificates};
pub use trusted_proxies::{InvalidProxy, TrustedProxies};
pub use unauthenticated_limit::network_of;
pub use unread_responses::{count_unread, hold_unread};
pub use upload_budget::{Upload, UploadBudget, UploadsFull};
