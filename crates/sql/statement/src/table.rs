//! Recognizes the form of a `CREATE TABLE` statement. The rows of a table are the records of a topic. With
//! `FROM TOPIC`, the table reads an existing one. Otherwise it gets a topic of its own, and can take its columns from a
//! query (`AS`) or from another table (`LIKE`).
//!
//! The columns and clauses are read when the statement runs, because `IF NOT EXISTS` can make them irrelevant.

use daybook_query::SqlError;
use daybook_text::{QualifiedName, Token, TokenCursor};

use super::query::QueryStatement;
use super::write::{column_names, parsed, take, until};

const LIKE_OPTIONS: [&str; 10] = [
    "ALL",
    "COMMENTS",
    "COMPRESSION",
    "CONSTRAINTS",
    "DEFAULTS",
    "GENERATED",
    "IDENTITY",
    "INDEXES",
    "STATISTICS",
    "STORAGE",
];

/// A `CREATE TABLE` without `FROM SOURCE`. That form, for a table that is copied from another database, is in
/// `source.rs`.
#[derive(Clone, Debug)]
pub struct NewTable {
    pub name: String,
    pub written_name: QualifiedName,
    pub if_not_exists: bool,
    pub form: TableForm,
}

#[derive(Clone, Debug)]
pub enum TableForm {
    /// It has the clause `FROM TOPIC`.
    OverTopic,
    /// Its topic is created with it.
    OwnTopic,
    /// Its topic is created with it, and gets the result of a query.
    Result(TableOfQuery),
    /// Its topic is created with it, and its list of columns has `LIKE`.
    Like(TableLike),
}

/// `CREATE TABLE name (element, …) [clauses]`.
#[derive(Clone, Debug)]
pub struct TableLike {
    /// The words up to and including the name of the table.
    pub head: String,
    pub elements: Vec<TableElement>,
    pub clauses: String,
}

#[derive(Clone, Debug)]
pub enum TableElement {
    /// A column or a constraint.
    Written(String),
    Like(Like),
}

/// `LIKE source [INCLUDING | EXCLUDING option …]`.
#[derive(Clone, Debug)]
pub struct Like {
    pub source: QualifiedName,
    /// The options in their written order, each with whether it is included.
    options: Vec<(&'static str, bool)>,
}

/// `CREATE TABLE name [(names)] [clauses] AS query [WITH [NO] DATA]`.
#[derive(Clone, Debug)]
pub struct TableOfQuery {
    /// The words up to and including the name of the table.
    pub head: String,
    /// The names for the first columns of the query.
    pub names: Vec<String>,
    pub clauses: String,
    pub query: QueryStatement,
    pub has_data: bool,
}

impl NewTable {
    /// Parses the tokens after `CREATE [TEMPORARY] TABLE`.
    pub fn parse(mut words: TokenCursor<'_>, is_temporary: bool) -> Result<Self, SqlError> {
        let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
        let written_name = if is_temporary { words.temporary_name()? } else { words.name()? };
        Ok(Self { name: written_name.stored(), written_name, if_not_exists, form: form(words)? })
    }
}

impl Like {
    /// Whether the clause copies `option`, such as `DEFAULTS`. The last mention of it or of `ALL` decides.
    pub fn includes(&self, option: &str) -> bool {
        self.options.iter().rfind(|(name, _)| *name == option || *name == "ALL").is_some_and(|(_, included)| *included)
    }

    fn parse(words: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        let source = words.name()?;
        let mut options = Vec::new();
        while words.sees(&["INCLUDING"]) || words.sees(&["EXCLUDING"]) {
            let is_included = words.sees(&["INCLUDING"]);
            words.advance();
            let option = LIKE_OPTIONS.into_iter().find(|option| words.accept(&[option]));
            options.push((
                option.ok_or_else(|| words.unexpected("ALL, DEFAULTS, INDEXES or another option"))?,
                is_included,
            ));
        }
        Ok(Self { source, options })
    }
}

/// `None` unless the list of columns has `LIKE`.
fn like(head: &str, mut words: TokenCursor<'_>) -> Result<Option<TableLike>, SqlError> {
    let mut elements = Vec::new();
    while words.accept_token(if elements.is_empty() { &Token::LParen } else { &Token::Comma }) {
        let start = words.byte();
        if words.accept(&["LIKE"]) {
            elements.push(TableElement::Like(Like::parse(&mut words)?));
        } else {
            take(&mut words, |words| words.peek().is_some_and(|word| word.token == Token::Comma));
            elements.push(TableElement::Written(words.text_since(start).to_owned()));
        }
    }

    if !elements.iter().any(|element| matches!(element, TableElement::Like(_))) {
        return Ok(None);
    }
    words.expect_token(&Token::RParen)?;
    let start = words.byte();
    until(&mut words, &[&["FROM"], &["AS"]]);
    let clauses = words.text_since(start).to_owned();
    words.expect_end().map(|()| Some(TableLike { head: head.to_owned(), elements, clauses }))
}

fn form(mut words: TokenCursor<'_>) -> Result<TableForm, SqlError> {
    let head = words.text_since(0).to_owned();
    if let Some(like) = like(&head, words.clone())? {
        return Ok(TableForm::Like(like));
    }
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
