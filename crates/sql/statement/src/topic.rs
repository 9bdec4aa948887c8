//! Parses the statements that create and change Kafka topics in SQL. They exist so that a dump, or a folder of SQL
//! files that `daybook apply` deploys, can contain the topics that its tables read.
//!
//! ```text
//! CREATE TOPIC [IF NOT EXISTS] name [WITH (partitions = n, config = value, …)]
//! ALTER TOPIC {name | OF TABLE table} [SET (partitions = n, config = value, …)] [RESET (config, …)]
//! ```

use std::collections::BTreeMap;

use daybook_query::{SqlError, view_options};
use daybook_text::{QualifiedName, Token, TokenCursor};

#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: String,
    pub if_not_exists: bool,
    /// `partitions`, and the configs.
    pub options: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub struct AlterTopic {
    pub target: TopicTarget,
    /// `partitions`, and the configs. `None` restores the default.
    pub options: BTreeMap<String, Option<String>>,
}

#[derive(Clone, Debug)]
pub enum TopicTarget {
    Name(String),
    OfTable(QualifiedName),
}

impl NewTopic {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect_all(&["CREATE", "TOPIC"])?;
        let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
        let name = topic_name(&mut words)?;
        let options = if words.accept(&["WITH"]) { view_options(&mut words)? } else { BTreeMap::new() };
        words.expect_end().map(|()| Self { name, if_not_exists, options })
    }
}

impl AlterTopic {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect_all(&["ALTER", "TOPIC"])?;
        let target = match words.accept(&["OF", "TABLE"]) {
            true => TopicTarget::OfTable(words.name()?),
            false => TopicTarget::Name(topic_name(&mut words)?),
        };

        let mut options = BTreeMap::new();
        if words.accept(&["SET"]) {
            options.extend(view_options(&mut words)?.into_iter().map(|(name, value)| (name, Some(value))));
        }
        if words.accept(&["RESET"]) {
            words.expect_token(&Token::LParen)?;
            options.insert(words.dotted()?, None);
            while words.accept_token(&Token::Comma) {
                options.insert(words.dotted()?, None);
            }
            words.expect_token(&Token::RParen)?;
        }

        if options.is_empty() {
            return Err(words.unexpected("SET or RESET"));
        }
        words.expect_end().map(|()| Self { target, options })
    }
}

fn topic_name(words: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    if words.peek_string().is_some() { words.string() } else { words.dotted() }
}
