//! What is wrong with a statement about sources, and where.

use thiserror::Error;

/// A fault in a definition. `Display` gives what is wrong; the hint, if any, says what to write instead.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{what}")]
pub struct SourceError {
    pub what: String,
    pub hint: Option<String>,
    /// The character of the statement it is about, counted from 0.
    pub at: Option<usize>,
}

impl SourceError {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), hint: None, at: None }
    }

    #[must_use]
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// The first place said stays.
    #[must_use]
    pub(crate) fn at(mut self, at: usize) -> Self {
        self.at.get_or_insert(at);
        self
    }
}
