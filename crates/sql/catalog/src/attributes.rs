//! Stores facts about a definition that its statement does not express, such as the schemas in which its names were
//! found. The log has only one text for each definition, so these *attributes* are a part of that text.
//!
//! The attributes are a comment on the first line of the stored text. A statement begins with a keyword, so a user cannot
//! write that line. It is omitted while all attributes have their defaults.
//!
//! A *definition* is the stored form of a SQL object, such as a table or a view, and its text is the `CREATE`
//! statement. That of a materialized view also has a *binding*, which records all that is needed to plan it again in
//! the same way.

use daybook_text::Scope;
use serde::{Deserialize, Serialize};

use crate::ResultTable;

/// Precedes the JSON.
const MARKER: &str = "-- attributes: ";

/// The fields are part of the disk format. A new one needs a default, and then survives every change of the statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attributes {
    /// What the names in the statement meant when it was written, so that it survives later renames.
    #[serde(skip_serializing_if = "Scope::is_empty")]
    pub scope: Scope,
    /// Set for a materialized view that is computed on a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<ResultTable>,
}

/// The text to store for a new definition.
pub fn stored_text(statement: &str, scope: &Scope) -> String {
    Attributes { scope: scope.clone(), result: None }.text(statement)
}

/// A stored text as it is shown to a person: without the line of its attributes.
pub fn without_attributes(text: &str) -> &str {
    Attributes::split(text).1
}

impl Attributes {
    /// The text to store: a line with the attributes unless they are the defaults, and then `rest`. `rest` is the
    /// statement, with the binding if it has one.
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

#[cfg(test)]
mod tests;
