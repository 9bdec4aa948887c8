//! SELECT, VALUES and WITH, with the position in the log that they are to be read at.

use datafusion::sql::sqlparser::ast::Query;
use daybook_query::{AsOf, SqlError, cut_as_of, parse_query};
use daybook_text::{TokenCursor, tokenize};

/// A query with its optional AS OF clause.
#[derive(Debug)]
pub(crate) struct QueryStatement {
    pub query: Box<Query>,
    /// The text with AS OF replaced by spaces, so that error positions stay valid.
    pub text: String,
    pub as_of: Option<AsOf>,
}

impl QueryStatement {
    pub fn parse(words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let mut text = words.text.to_owned();
        let as_of = cut_as_of(&mut text, words.remaining())?;
        Ok(Self { query: Box::new(parse_query(&text)?), text, as_of })
    }

    pub fn from_text(text: &str) -> Result<Self, SqlError> {
        Self::parse(TokenCursor::new(text, &tokenize(text)?))
    }
}
