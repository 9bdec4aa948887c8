//! The REST API of Confluent's schema registry (`docs/reference/schema-registry.md`).
//!
//! Every member serves it. A read sees all confirmed changes. A known id is answered without a leader, because its schema never
//! changes.
//!
//! Where to look:
//!
//! - The routes, and what their handlers share: `routes.rs`, `call.rs`.
//! - The handlers: `schemas.rs`, `subjects.rs`, `config_and_mode.rs`.
//! - JSON documents and error codes: `documents.rs`, `error_code.rs`.

mod call;
mod config_and_mode;
mod documents;
mod error_code;
mod routes;
mod schemas;
mod subjects;

pub use routes::routes;

#[cfg(test)]
mod tests;
