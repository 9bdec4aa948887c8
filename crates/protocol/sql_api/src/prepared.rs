//! Stores the prepared statements and the portals of one PostgreSQL connection, by name.
//!
//! A *prepared statement* is a parsed text with the types of its parameters and columns. A *portal* is such a statement
//! with values for its parameters, and remembers how many rows were fetched. Their numbers are limited, because a
//! client could otherwise fill the memory.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_session::{Answer, DefinitionsMark, Session, SqlError, Statement};
use daybook_text::sqlstate;
use hashbrown::HashMap;
use parking_lot::Mutex;
use postgres_types::Type;

use crate::data_row::Format;
use crate::portal::Rows;

/// A statement, parsed and described.
#[derive(Debug, Default)]
pub struct Prepared {
    /// `None` if the text contains only whitespace and comments.
    pub statement: Option<Statement>,
    pub parameters: Vec<Parameter>,
    /// `None`: it returns no rows.
    pub schema: Option<SchemaRef>,
    /// The definitions for which `schema` is known to be right.
    pub checked: Mutex<DefinitionsMark>,
}

/// A parameter's type on the wire and in the engine.
#[derive(Clone, Debug)]
pub struct Parameter {
    pub pg_type: Type,
    pub data_type: DataType,
}

/// A prepared statement with its parameters bound.
#[derive(Debug)]
pub struct Portal {
    pub prepared: Arc<Prepared>,
    pub parameters: Vec<ScalarValue>,
    pub formats: Vec<Format>,
    pub state: PortalState,
}

#[derive(Debug)]
pub enum PortalState {
    Ready,
    /// Some rows were fetched.
    Running(Rows),
    /// All rows were fetched.
    Exhausted(Rows),
    /// It was a statement without rows, or it has failed. It cannot run again.
    Done,
}

/// Statements or portals by name. The unnamed one has the empty name and can be replaced without being closed.
#[derive(Debug)]
pub struct Named<T> {
    entries: HashMap<String, T>,
    max: usize,
    words: ErrorTerms,
}

/// The noun and SQLSTATE codes to use in errors.
#[derive(Clone, Copy, Debug)]
struct ErrorTerms {
    noun: &'static str,
    missing: &'static str,
    duplicate: &'static str,
}

impl Named<Arc<Prepared>> {
    pub fn statements(max: usize) -> Self {
        let words = ErrorTerms {
            noun: "prepared statement",
            missing: sqlstate::INVALID_SQL_STATEMENT_NAME,
            duplicate: sqlstate::DUPLICATE_PREPARED_STATEMENT,
        };
        Self { entries: HashMap::new(), max, words }
    }

    /// Runs `statement` if it is a `DEALLOCATE` of one of these. Drivers on an old libpq close their statements in this way.
    pub fn deallocate(&mut self, statement: &Statement, session: &Session) -> Result<Option<Answer>, SqlError> {
        let Some(name) = statement.deallocated().filter(|name| self.contains(name)) else { return Ok(None) };
        session.check_not_aborted()?;
        self.remove(name);
        Ok(Some(Answer::Done { tag: "DEALLOCATE".to_owned(), notice: None }))
    }
}

impl Named<Portal> {
    pub fn portals(max: usize) -> Self {
        let words = ErrorTerms {
            noun: "portal",
            missing: sqlstate::INVALID_CURSOR_NAME,
            duplicate: sqlstate::DUPLICATE_CURSOR,
        };
        Self { entries: HashMap::new(), max, words }
    }
}

impl<T> Named<T> {
    /// Checks that an item with this name can be added, before the cost of creating it. The unnamed item is always
    /// allowed, because drivers need it for ordinary queries, and a connection has only one.
    pub fn check_free(&self, name: &str) -> Result<(), SqlError> {
        if name.is_empty() {
            return Ok(());
        }

        let ErrorTerms { noun, duplicate, .. } = self.words;
        if self.entries.contains_key(name) {
            return Err(SqlError::new(duplicate, format!("{noun} \"{name}\" already exists")));
        }
        let named_count = self.entries.len() - usize::from(self.entries.contains_key(""));
        if named_count >= self.max {
            let max = self.max;
            return Err(SqlError::new(
                sqlstate::CONFIGURATION_LIMIT_EXCEEDED,
                format!("this connection has reached its {noun} limit of {max}"),
            )
            .with_hint("Close the ones that are no longer used."));
        }
        Ok(())
    }

    pub fn insert(&mut self, name: String, entry: T) {
        self.entries.insert(name, entry);
    }

    pub fn contains(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    pub fn get(&mut self, name: &str) -> Result<&mut T, SqlError> {
        let ErrorTerms { noun, missing, .. } = self.words;
        self.entries.get_mut(name).ok_or_else(|| SqlError::new(missing, format!("{noun} \"{name}\" does not exist")))
    }

    pub fn remove(&mut self, name: &str) {
        self.entries.remove(name);
    }

    pub fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests;
