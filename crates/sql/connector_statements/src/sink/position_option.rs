//! Refuses a change of options after which a sink would not find its *position*, the record of how far it has written.
//!
//! Some kinds of sinks store the position apart from their rows, for example in another topic, and have an option that
//! names that place. If only this option changed, the sink would find no position, and would write its rows to the same
//! target a second time. The option can belong to the sink or to its *connection*, the named object with the address of
//! the other system.

use std::collections::BTreeMap;

use daybook_text::SqlError;

use crate::sink::{ConnectionDefinition, SecretReference, SinkDefinition};

/// The option that says where a kind of sink stores its position.
#[derive(Clone, Copy, Debug)]
pub struct PositionOption {
    pub name: &'static str,
    /// The option that names the target of the rows.
    pub target: &'static str,
    /// The option that names the server.
    pub address: &'static str,
}

/// A sink with its connection, if it has one.
type ConnectedSink<'a> = (&'a SinkDefinition, Option<&'a ConnectionDefinition>);

impl PositionOption {
    /// Fails if `new` has the same target as `old`, but stores its position elsewhere.
    pub fn check_change(&self, old: ConnectedSink<'_>, new: ConnectedSink<'_>) -> Result<(), SqlError> {
        let is_changed = |option: &str| forms_of(option, old) != forms_of(option, new);
        // Another address alone can be another node of the same system, so it counts only with another connection.
        let has_other_server = old.0.connection != new.0.connection && is_changed(self.address);
        if !is_changed(self.name) || is_changed(self.target) || has_other_server {
            return Ok(());
        }

        let message = format!("the option {} of sink \"{}\" cannot be changed", self.name, old.0.name);
        Err(SqlError::invalid_parameter(message)
            .with_detail("the sink would no longer know which rows it has already written")
            .with_hint("keep the value, or drop the sink and create it again"))
    }
}

/// The values of `option` in all its forms, which include those that name a variable or a file, such as `topic_env`.
fn forms_of<'a>(option: &str, (sink, connection): ConnectedSink<'a>) -> BTreeMap<&'a String, &'a String> {
    let all = sink.options.iter().chain(connection.into_iter().flat_map(|connection| &connection.options));
    all.filter(|(name, _)| SecretReference::plain_name(name) == option).collect()
}
