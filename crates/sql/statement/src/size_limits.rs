//! Refuses a statement with too many entries in a list of columns, or with a new name that is too long.
//!
//! The time to plan a list grows faster than its length, and a name is copied into many rows and messages. The limits
//! apply to the tokens of a client's statement. So they concern neither the definitions that are stored already, nor the
//! queries that the server builds for a write to a wide table.

use daybook_query::SqlError;
use daybook_text::{SpannedToken, Token, is_keyword, sqlstate};

/// The limit of PostgreSQL.
const LIST_COLUMNS_MAX: usize = 1664;
/// It exceeds the names of topics, and those that a source or a Parquet file can have.
const NAME_BYTES_MAX: usize = 1024;

/// `BY` stands for `GROUP BY`, `ORDER BY` and `PARTITION BY`.
const BEFORE_COLUMNS: [&str; 3] = ["select", "returning", "by"];
/// The words that end such a list, and after which another kind of list can follow.
const AFTER_COLUMNS: [&str; 4] = ["from", "on", "set", "values"];

/// Fails with SQLSTATE 54011 if a result or a list has too many columns.
pub fn check_column_count(count: usize) -> Result<(), SqlError> {
    if count <= LIST_COLUMNS_MAX {
        return Ok(());
    }
    let message = format!("a result, GROUP BY or ORDER BY can have at most {LIST_COLUMNS_MAX} columns");
    Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message).with_hint("combine some values in an array or in JSON"))
}

pub(crate) fn check(words: &[SpannedToken]) -> Result<(), SqlError> {
    check_new_names(words)?;

    // For each open parenthesis: the number of entries so far, while a list of columns is read in it.
    let mut enclosing = Vec::new();
    let mut entries = None;
    for [previous, word] in words.array_windows().map(|[previous, word]| [&previous.token, &word.token]) {
        let is_any = |word: &Token, keywords: &[&str]| keywords.iter().any(|keyword| is_keyword(word, keyword));
        match previous {
            Token::LParen | Token::LBracket => enclosing.push(entries.take()),
            Token::RParen | Token::RBracket => entries = enclosing.pop().flatten(),
            Token::Comma => entries = entries.map(|count| count + 1),
            _ if is_any(previous, &BEFORE_COLUMNS) => entries = Some(1),
            _ => {}
        }
        entries.map_or(Ok(()), check_column_count)?;

        // In `IS DISTINCT FROM`, `DISTINCT ON`, `AS from` and `t.set`, the list continues.
        if is_any(word, &AFTER_COLUMNS) && !is_any(previous, &["distinct", "as"]) && *previous != Token::Period {
            entries = None;
        }
    }
    Ok(())
}

/// An object with a longer name can still be read, renamed and dropped.
fn check_new_names(words: &[SpannedToken]) -> Result<(), SqlError> {
    let begins_names = |word: &SpannedToken| is_keyword(&word.token, "add") || is_keyword(&word.token, "to");
    let first = match words.first() {
        Some(verb) if is_keyword(&verb.token, "create") => 0,
        Some(verb) if is_keyword(&verb.token, "alter") => words.iter().position(begins_names).unwrap_or(words.len()),
        _ => return Ok(()),
    };

    words[first..].iter().try_for_each(|word| match &word.token {
        Token::Word(name) if name.value.len() > NAME_BYTES_MAX => {
            let message = format!("a name has {} bytes, but the limit is {NAME_BYTES_MAX}", name.value.len());
            Err(SqlError::new(sqlstate::NAME_TOO_LONG, message).with_hint("shorten the name"))
        }
        _ => Ok(()),
    })
}
