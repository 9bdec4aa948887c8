//! The forms of `CREATE TABLE`.
//!
//! The columns and clauses are read when the statement runs, because `IF NOT EXISTS` can make them irrelevant.

use daybook_query::SqlError;
use daybook_text::{QualifiedName, TokenCursor};

use super::query::QueryStatement;
use super::write::{column_names, parsed, until};

/// A table that does not follow a source.
#[derive(Clone, Debug)]
pub(crate) struct NewTable {
    pub name: String,
    pub written_name: QualifiedName,
    pub if_not_exists: bool,
    pub form: TableForm,
}

#[derive(Clone, Debug)]
pub(crate) enum TableForm {
    /// It has the clause `FROM TOPIC`.
    OverTopic,
    /// Its topic is created with it.
    OwnTopic,
    /// Its topic is created with it, and gets the result of a query.
    Result(TableOfQuery),
}

/// `CREATE TABLE name [(names)] [clauses] AS query [WITH [NO] DATA]`.
#[derive(Clone, Debug)]
pub(crate) struct TableOfQuery {
    /// The words up to and including the name of the table.
    pub head: String,
    /// Those of the first columns.
    pub names: Vec<String>,
    pub clauses: String,
    pub query: QueryStatement,
    pub has_data: bool,
}

impl NewTable {
    /// Parses the tokens after `CREATE TABLE`.
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
        let written_name = words.name()?;
        Ok(Self { name: written_name.stored(), written_name, if_not_exists, form: form(words)? })
    }
}

fn form(mut words: TokenCursor<'_>) -> Result<TableForm, SqlError> {
    let head = words.text_since(0).to_owned();
    let names = column_names(&mut words).unwrap_or_default();

    let start = words.byte();
    until(&mut words, &[&["FROM"], &["AS"]]);
    let clauses = words.text_since(start).to_owned();
    if !words.accept(&["AS"]) {
        return Ok(if words.sees(&["FROM"]) { TableForm::OverTopic } else { TableForm::OwnTopic });
    }

    // The query can begin with a WITH query whose name is `data`.
    let all = words.remaining();
    words.accept(&["WITH"]);
    until(&mut words, &[&["WITH", "DATA"], &["WITH", "NO", "DATA"]]);
    let query = parsed(&words, &all[..all.len() - words.remaining().len()], QueryStatement::from_text)?;
    Ok(TableForm::Result(TableOfQuery { head, names, clauses, query, has_data: !words.sees(&["WITH", "NO"]) }))
}
