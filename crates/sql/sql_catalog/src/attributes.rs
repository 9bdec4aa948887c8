//! What the log stores about a definition besides its statement (decision 165).
//!
//! The attributes are a comment on the first line of the stored text. A statement begins with a keyword, so a user cannot
//! write that line. It is omitted while all attributes have their defaults.

use std::fmt;

use daybook_text::Scope;
use daybook_types::Lsn;
use serde::{Deserialize, Serialize};

/// Precedes the JSON.
const MARKER: &str = "-- attributes: ";

/// The fields are part of the disk format. A new one needs a default, and then survives every change of the statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attributes {
    /// The name with which the definition was created, if it has been renamed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_name: Option<String>,
    #[serde(skip_serializing_if = "Scope::is_empty")]
    pub scope: Scope,
}

/// Identifies a definition through renames and replacements. A later definition with the same name has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DefinitionId {
    created: Lsn,
    /// Distinguishes the definitions that one entry has created.
    first_name_hash: u64,
}

/// The text to store for a new definition.
pub fn stored_text(statement: &str, scope: &Scope) -> String {
    Attributes { scope: scope.clone(), ..Attributes::default() }.text(statement)
}

impl Attributes {
    /// `rest` is the statement, with the binding if it has one.
    pub fn text(&self, rest: &str) -> String {
        if *self == Self::default() {
            return rest.to_owned();
        }
        format!("{MARKER}{}\n{rest}", serde_json::to_string(self).expect("plain values become JSON"))
    }

    /// The reverse of [`Self::text`]. If the attributes cannot be read, the rest is empty, because its meaning is unknown.
    pub fn split(text: &str) -> (Self, &str) {
        let Some(marked) = text.strip_prefix(MARKER) else { return (Self::default(), text) };
        let parts = marked.split_once('\n').and_then(|(json, rest)| Some((serde_json::from_str(json).ok()?, rest)));
        parts.unwrap_or_default()
    }
}

impl DefinitionId {
    pub(crate) fn new(created: Lsn, first_name: &str) -> Self {
        Self { created, first_name_hash: xxhash_rust::xxh3::xxh3_64(first_name.as_bytes()) }
    }
}

impl fmt::Display for DefinitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.created, self.first_name_hash)
    }
}

#[cfg(test)]
mod tests;
