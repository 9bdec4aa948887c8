//! Parses two parts of `CREATE TABLE`: the clause `WITH (…)`, and the expression after `DEFAULT`.
//!
//! A table without `FROM TOPIC` *owns* its topic, which is created and deleted with it. Its `WITH` can set the name,
//! the partitions and the configs of that topic, as in `WITH (partitions = 4, retention.ms = 86400000)`. By default,
//! the topic is named after the table. Options such as `retain` concern the rows instead, so any table can have them.

use std::collections::BTreeMap;

use daybook_text::{SqlError, Token, TokenCursor, is_keyword};

use super::create_table::Parts;
use crate::definition::OwnTopic;

/// The options that concern the rows of the table, and not its topic: how long it keeps earlier rows, which members of
/// the cluster store it, and whether it skips invalid records.
const ROW_OPTIONS: [&str; 5] = ["retain", "history", "before_capture", "members", "on_error"];
/// The most partitions of a table's own topic. The commit of a transaction names each partition of its topics, and must
/// stay small.
const PARTITIONS_MAX: i32 = 1000;
/// The longest topic name that is derived from a table's name. It leaves room within Kafka's limit for a number that
/// makes the name unique.
const DERIVED_NAME_BYTES_MAX: usize = 240;
/// The words that begin the next clause of a column, and so end the expression after `DEFAULT`.
const AFTER_DEFAULT: [&str; 13] = [
    "COLLATE",
    "NOT",
    "NULL",
    "PRIMARY",
    "CONSTRAINT",
    "CHECK",
    "UNIQUE",
    "REFERENCES",
    "FROM",
    "PATH",
    "UNIT",
    "GENERATED",
    "MISSING",
];

/// Reads the optional `WITH (…)` into `parts`, and returns the name of the topic too.
pub(super) fn read(
    cursor: &mut TokenCursor<'_>,
    table: &str,
    parts: &mut Parts,
) -> Result<(String, Option<Box<OwnTopic>>), SqlError> {
    let at = cursor.position();
    let mut configs = BTreeMap::new();
    if cursor.accept(&["WITH"]) {
        let mut whole = cursor.clone();
        let mut of_topic = Vec::new();
        cursor.expect_token(&Token::LParen)?;
        while configs.is_empty() || cursor.accept_token(&Token::Comma) {
            let start = cursor.byte();
            let name = cursor.dotted()?;
            cursor.expect_token(&Token::Eq)?;
            let is_of_topic = !ROW_OPTIONS.contains(&name.as_str());
            configs.insert(name, cursor.value()?);
            of_topic.extend(is_of_topic.then(|| cursor.text_since(start)));
        }
        cursor.expect_token(&Token::RParen)?;

        parts.row_options = ROW_OPTIONS.into_iter().filter_map(|name| configs.remove_entry(name)).collect();
        parts.options = match parts.row_options.is_empty() {
            false => (!of_topic.is_empty()).then(|| of_topic.join(", ")),
            true => Some(whole.parenthesized()?.0.to_owned()),
        };
    }

    let Ok(partitions @ 1..=PARTITIONS_MAX) = configs.remove("partitions").map_or(Ok(1), |count| count.parse()) else {
        return Err(
            SqlError::invalid_parameter(format!("partitions must be a number from 1 to {PARTITIONS_MAX}")).at(at)
        );
    };

    let legal = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '.' | '-') { c } else { '_' };
    let named = configs.remove("topic");
    let topic = OwnTopic { is_named: named.is_some(), partitions, configs };
    let name = named.unwrap_or_else(|| table.chars().map(legal).take(DERIVED_NAME_BYTES_MAX).collect());
    Ok((name, Some(Box::new(topic))))
}

/// Reads the list after a `WITH` that does not describe a topic.
pub(super) fn row_options(cursor: &mut TokenCursor<'_>) -> Result<BTreeMap<String, String>, SqlError> {
    cursor.expect_token(&Token::LParen)?;
    let mut options = BTreeMap::new();
    while options.is_empty() || cursor.accept_token(&Token::Comma) {
        let Some(name) = ROW_OPTIONS.into_iter().find(|name| cursor.accept(&[&name.to_ascii_uppercase()])) else {
            return Err(cursor
                .unexpected("retain, history, before_capture, members or on_error")
                .with_hint("set the configs of a topic with `daybook topic alter`"));
        };
        cursor.expect_token(&Token::Eq)?;
        options.insert(name.to_owned(), cursor.value()?);
    }
    cursor.expect_token(&Token::RParen).map(|()| options)
}

/// Reads the text of the expression after `DEFAULT`.
pub fn read_default(cursor: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    let start = cursor.byte();
    let mut end = None;
    let mut depth = 0_usize;
    while let Some(word) = cursor.peek() {
        let is_any = |keywords: &[&str]| keywords.iter().any(|keyword| is_keyword(&word.token, keyword));
        match word.token {
            Token::Comma | Token::RParen | Token::RBracket if depth == 0 => break,
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth -= 1,
            _ if depth == 0 && end.is_some() && is_any(&AFTER_DEFAULT) => break,
            // A subquery would run with the rights of the user who inserts.
            _ if is_any(&["SELECT", "TABLE"]) || matches!(word.token, Token::Placeholder(_)) => {
                return Err(
                    SqlError::unsupported("DEFAULT cannot have a subquery or a parameter").at(cursor.position())
                );
            }
            _ => {}
        }
        end = cursor.advance().map(|word| word.end);
    }
    Ok(cursor.text[start..end.ok_or_else(|| cursor.unexpected("an expression"))?].to_owned())
}
