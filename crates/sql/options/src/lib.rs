//! The options of sources and sinks: their syntax, their values, and the secrets and local files that they may use.
//!
//! The log stores the name of a variable or file that holds a secret, and never its content.

mod address;
mod hide;
mod policy;
mod postgres;
mod syntax;
mod values;

pub use hide::{has_stored_secret, refuse_redirected_secrets, shown_option, without_credentials};
pub use policy::{ConnectorPolicy, SecretReference, secret_names};
pub use postgres::PostgresConnection;
pub use syntax::{read_options, written_options};
pub use values::ConnectorOptions;

#[cfg(test)]
mod tests;
