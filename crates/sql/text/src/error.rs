//! [`SqlError`]: the error of a SQL statement, which all SQL crates use. It has the fields that a PostgreSQL client
//! receives: the SQLSTATE code, a message, and optionally a detail, a hint and a position in the statement's text.
//! Notices use the same type.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::sqlstate;

/// The error of a SQL statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlError {
    #[serde(deserialize_with = "daybook_types::intern")]
    pub sqlstate: daybook_types::ConstantText,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// The character position of the error in the text, starting at 1.
    pub position: Option<usize>,
    /// Boxed, because many functions return this type.
    pub cause: Option<Box<ErrorCause>>,
}

/// What a row has violated. Applications choose their reaction by these names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    Constraint(String),
    /// The name of the column.
    NotNull(String),
}

/// A cause that callers must recognize, and that shares its SQLSTATE with other causes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorCause {
    /// The statement reads a row that does not fit its table.
    UnfitRow,
    /// The columns of the result have changed since the client prepared the statement.
    ChangedResultType,
    /// A row has violated a rule of the table with this stored name.
    Violation { table: String, rule: Rule },
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message)?;
        if let Some(detail) = &self.detail {
            write!(f, ". {detail}")?;
        }
        if let Some(hint) = &self.hint {
            write!(f, ". {hint}")?;
        }
        Ok(())
    }
}

impl std::error::Error for SqlError {}

impl SqlError {
    pub fn new(sqlstate: &'static str, message: impl Into<String>) -> Self {
        Self { sqlstate, message: message.into(), detail: None, hint: None, position: None, cause: None }
    }

    pub fn syntax(message: impl Into<String>) -> Self {
        Self::new(sqlstate::SYNTAX_ERROR, message)
    }

    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
    }

    pub fn invalid_parameter(message: impl Into<String>) -> Self {
        Self::new(sqlstate::INVALID_PARAMETER_VALUE, message)
    }

    pub fn unknown_relation(name: &str) -> Self {
        Self::new(sqlstate::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"))
    }

    /// `key` has the columns and their values, as in `(id)=(7)`.
    pub fn duplicate_key(table: &str, constraint: &str, key: &str) -> Self {
        let message = format!("duplicate key value violates unique constraint \"{constraint}\"");
        Self::new(sqlstate::UNIQUE_VIOLATION, message)
            .with_detail(format!("Key {key} already exists."))
            .violating(table, Rule::Constraint(constraint.to_owned()))
    }

    /// The error of a query that has exceeded `statement_timeout`.
    pub fn statement_timeout() -> Self {
        Self::new(sqlstate::QUERY_CANCELED, "canceling statement due to statement timeout")
            .with_hint("SET statement_timeout to a higher value, or keep the result up to date as a materialized view")
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(sqlstate::INTERNAL_ERROR, message)
    }

    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub fn with_cause(mut self, cause: ErrorCause) -> Self {
        self.cause = Some(Box::new(cause));
        self
    }

    #[must_use]
    pub fn violating(self, table: &str, rule: Rule) -> Self {
        self.with_cause(ErrorCause::Violation { table: table.to_owned(), rule })
    }

    /// Sets the position, in characters counted from 1, unless the error already has one.
    #[must_use]
    pub fn at(mut self, position: usize) -> Self {
        self.position.get_or_insert(position);
        self
    }

    /// Sets the position from a byte offset in `text`, unless it is already set.
    #[must_use]
    pub fn at_byte(mut self, text: &str, byte: usize) -> Self {
        let before = text.get(..byte).unwrap_or(text);
        self.position.get_or_insert(before.chars().count() + 1);
        self
    }

    /// Sets the position to where `text` has a name that the error is about, unless it is already set.
    #[must_use]
    pub fn located_in(self, text: &str) -> Self {
        if self.position.is_some() {
            return self;
        }
        let Some(name) = self.message.split('"').nth(1).map(str::to_owned) else { return self };
        let name = name.rsplit('.').next().unwrap_or(&name).to_owned();
        match find_word(text, &name) {
            Some(byte) => self.at_byte(text, byte),
            None => self,
        }
    }

    /// Shifts the position by the number of characters before the statement.
    #[must_use]
    pub fn moved_by(mut self, characters: usize) -> Self {
        self.position = self.position.map(|position| position + characters);
        self
    }
}

fn find_word(text: &str, word: &str) -> Option<usize> {
    if word.is_empty() {
        return None;
    }
    let lower = text.to_ascii_lowercase();
    let word = word.to_ascii_lowercase();
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    lower.match_indices(&word).map(|(at, _)| at).find(|at| {
        let before = lower[..*at].chars().next_back();
        let after = lower[at + word.len()..].chars().next();
        !before.is_some_and(is_part) && !after.is_some_and(is_part)
    })
}
