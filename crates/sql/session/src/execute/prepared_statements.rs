//! The statements that a session has stored with SQL's `PREPARE`, by name, until `DEALLOCATE` removes them. `EXECUTE`
//! looks them up here. The prepared statements that drivers create with protocol messages are separate, and belong to
//! the protocol crate.

use std::collections::BTreeMap;

use daybook_query::SqlError;
use daybook_statement::Statement;
use daybook_text::sqlstate;

use crate::execute::answer::{Answer, done};

/// Maximum statements per session prepared with SQL PREPARE.
const PREPARED_MAX: usize = 10_000;

/// The statements that a session has prepared with PREPARE.
#[derive(Default)]
pub(crate) struct PreparedStatements {
    by_name: BTreeMap<String, Statement>,
}

impl PreparedStatements {
    pub fn by_name(&self) -> &BTreeMap<String, Statement> {
        &self.by_name
    }

    pub fn clear(&mut self) {
        self.by_name.clear();
    }

    pub fn prepare(&mut self, name: &str, statement: &Statement) -> Result<Answer, SqlError> {
        if self.by_name.contains_key(name) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            ));
        }
        if self.by_name.len() >= PREPARED_MAX {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("the limit of {PREPARED_MAX} prepared statements has been reached"),
            )
            .with_hint("DEALLOCATE unused statements"));
        }
        self.by_name.insert(name.to_owned(), statement.clone());
        Ok(done("PREPARE"))
    }

    pub fn statement(&self, name: &str) -> Result<Statement, SqlError> {
        let found = self.by_name.get(name).cloned();
        found.ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_SQL_STATEMENT_NAME, format!("prepared statement \"{name}\" does not exist"))
        })
    }

    pub fn deallocate(&mut self, name: Option<&str>) -> Result<Answer, SqlError> {
        match name {
            None => {
                self.by_name.clear();
                Ok(done("DEALLOCATE ALL"))
            }
            Some(name) => match self.by_name.remove(name) {
                Some(_) => Ok(done("DEALLOCATE")),
                None => Err(SqlError::new(
                    sqlstate::INVALID_SQL_STATEMENT_NAME,
                    format!("prepared statement \"{name}\" does not exist"),
                )),
            },
        }
    }
}
