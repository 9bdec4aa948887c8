//! Why a text defines no table.

use thiserror::Error;

/// What is wrong with a definition, where, and what to do about it.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{message}")]
pub struct DefinitionError {
    pub message: String,
    pub hint: Option<String>,
    /// The character of the text, counted from 0.
    pub position: Option<usize>,
}

impl DefinitionError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None, position: None }
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub(crate) fn at(mut self, position: usize) -> Self {
        self.position.get_or_insert(position);
        self
    }
}
