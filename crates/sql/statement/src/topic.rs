//! `CREATE TOPIC [IF NOT EXISTS] name [WITH (partitions = n, config = value, …)]`.

use std::collections::BTreeMap;

use daybook_query::{SqlError, view_options};
use daybook_text::TokenCursor;

#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: String,
    pub if_not_exists: bool,
    /// `partitions`, and the configs.
    pub options: BTreeMap<String, String>,
}

impl NewTopic {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect_all(&["CREATE", "TOPIC"])?;
        let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
        let name = if words.peek_string().is_some() { words.string() } else { words.dotted() }?;
        let options = if words.accept(&["WITH"]) { view_options(&mut words)? } else { BTreeMap::new() };
        words.expect_end().map(|()| Self { name, if_not_exists, options })
    }
}
