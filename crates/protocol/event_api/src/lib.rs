//! The event APIs: the event store over KurrentDB's and UmaDB's gRPC protocols and over HTTP/JSON.
//! `docs/design/events.md` explains the design.
//!
//! Each protocol is a thin translation to `daybook_event_store`. This crate makes no decisions and has no persistent
//! state.
//!
//! Where to look:
//!
//! - The protocols: `kurrent/`, `umadb/`, `http/`.
//! - The `$ce-` and `$et-` streams: `kurrent/category_and_type_streams.rs`.
//! - Who may call what: `grpc_methods.rs`, `caller_rights.rs`.
//! - The memory of requests: `uploads.rs`, `grpc_codec.rs`.
//! - Generated messages: `proto.rs`.
//! - Categories as Linked Data Event Streams: `ldes/`.

pub mod ldes;

mod caller_rights;
mod grpc_codec;
mod grpc_methods;
pub mod http;
pub mod kurrent;
pub mod proto;
pub mod umadb;
mod uploads;

pub use grpc_methods::grpc_methods;
