//! The options of sources and sinks: their syntax, their values, and the secrets and local files that they may use.
//!
//! The log stores the name of a variable or file that holds a secret, and never its content.

mod hide;
mod policy;
mod syntax;
mod values;

pub use hide::shown_option;
pub use policy::{ConnectorPolicy, SecretReference};
pub use syntax::{read_options, written_options};
pub use values::ConnectorOptions;

#[cfg(test)]
mod tests;
