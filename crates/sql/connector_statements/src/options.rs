//! The options of sources, sinks and connections: their syntax, their values, and the secrets and local files that they may use.
//!
//! The log stores the name of a variable or file that holds a secret, and never its content. A secret that is written in
//! a statement is stored encrypted.
//!
//! - Lists of options: `syntax`, `values`
//! - Connections, and the targets that they allow: `connection`, `statement`
//! - How addresses and secrets are shown, and when a secret is needed again: `address`, `hide_secrets`
//! - How secrets are stored: `encrypt_secrets`, `secret_keys`
//! - What a node allows on its machine: `allowed_local_access`
//! - When a connection uses TLS, and what it verifies: `tls_rule`
//! - PostgreSQL's connection strings: `postgres`

mod address;
mod allowed_local_access;
mod connection;
mod encrypt_secrets;
mod hide_secrets;
mod postgres;
mod secret_keys;
mod statement;
mod syntax;
mod tls_rule;
mod values;

pub use allowed_local_access::{ConnectorPolicy, SecretReference, secret_names};
pub use connection::{ConnectionDefinition, ConnectionKind, USING_OPTION, unknown_connection, written_kind};
pub(crate) use encrypt_secrets::refuse_encrypted;
pub use encrypt_secrets::{MISSING_KEY_REMEDY, needed_keys};
pub use hide_secrets::{
    has_stored_secret, refuse_redirected_secrets, secrets_in_files, shown_option, without_credentials,
};
pub use postgres::PostgresConnection;
pub use secret_keys::{SecretKey, SecretKeys};
pub use statement::{ConnectionAction, ConnectionStatement};
pub use syntax::{read_connector_options, read_option_names, read_options, written_options};
pub use tls_rule::{TLS_OPTIONS, asked_verification, is_loopback, tls_remedy};
pub use values::ConnectorOptions;

#[cfg(test)]
mod tests;

/// The option of a source or a sink from which it derives its names in other systems, instead of from its own name. A rename
/// sets it, so that these names stay the same.
pub const FIRST_NAME_OPTION: &str = "first_name";
