//! Parses the texts that consist of names, such as the value of an option or the argument of a function.

use std::collections::BTreeSet;

use crate::{QualifiedName, SqlError, Token, TokenCursor, tokenize};

/// Parses a text that consists only of `[[database.]schema.]name`.
pub fn parse_name(text: &str) -> Result<QualifiedName, SqlError> {
    let tokens = tokenize(text)?;
    let mut words = TokenCursor::new(text, &tokens);
    words.name().and_then(|name| words.expect_end().map(|()| name))
}

/// Parses the identifiers with periods between them at the start of `text`.
pub fn parse_dotted(text: &str) -> Result<String, SqlError> {
    TokenCursor::new(text, &tokenize(text)?).dotted()
}

/// Parses one or more identifiers that are separated by commas.
pub fn parse_identifiers(text: &str) -> Result<Vec<String>, SqlError> {
    let tokens = tokenize(text)?;
    let mut words = TokenCursor::new(text, &tokens);

    let mut names = vec![words.identifier()?];
    while words.accept_token(&Token::Comma) {
        names.push(words.identifier()?);
    }
    words.expect_end().map(|()| names)
}

/// All words of a statement, which include the names that it has. Empty if the statement is invalid.
pub fn words_of(statement: &str) -> BTreeSet<String> {
    let words = tokenize(statement).unwrap_or_default().into_iter().filter_map(|spanned| match spanned.token {
        Token::Word(word) if word.quote_style.is_some() => Some(word.value),
        Token::Word(word) => Some(word.value.to_ascii_lowercase()),
        _ => None,
    });
    words.collect()
}
