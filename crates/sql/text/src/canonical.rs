//! Prints a statement for a dump in a form that psql splits into the same tokens as Daybook does.
//!
//! A `CREATE` statement is stored as its user wrote it, and an administrator runs the dump with psql. Outside of
//! strings, psql runs `\! …` in a shell, and replaces `:name` with a variable. So it must agree with us on where each
//! token ends, also in text such as `1e'\''` or `a[1:USER]`.
//!
//! [`tokenize`] refuses the tokens that psql reads differently. This file prints the others by these rules:
//!
//! 1. Comments are omitted. Between tokens there is at most a space, or a line feed with the indentation.
//! 2. Tokens are separated if they could be read as one, and nothing directly follows a colon.
//! 3. A quote in a string is never escaped with a backslash. So a string ends at the same quote with or without its prefix.
//! 4. In `CREATE FUNCTION`, the name `begin` has quotes. Otherwise psql would ignore semicolons until it finds `end`.

use crate::token::is_operator_character;
use crate::{SqlError, Token, TokenCursor, is_keyword, tokenize};

/// The canonical text of `statement`, without a semicolon. Fails unless psql would take it for exactly one statement.
pub fn canonical(statement: &str) -> Result<String, SqlError> {
    let tokens = tokenize(statement)?;
    let words = TokenCursor::new(statement, &tokens);
    let is_function = words.sees(&["CREATE", "FUNCTION"]) || words.sees(&["CREATE", "OR", "REPLACE", "FUNCTION"]);
    expect_one_statement(words)?;

    let mut text = String::with_capacity(statement.len());
    for (at, word) in tokens.iter().enumerate() {
        let written = &statement[word.start..word.end];
        if let Some(previous) = tokens[..at].last() {
            let gap = &statement[previous.end..word.start];
            push_separator(&mut text, &statement[previous.start..previous.end], gap, written);
        }

        match &word.token {
            Token::EscapedStringLiteral(value) => text.push_str(&escaped_string(value)),
            token if is_function && is_keyword(token, "BEGIN") => text.push_str("\"begin\""),
            _ => text.push_str(written),
        }
    }
    Ok(text)
}

/// psql ends a statement at the first semicolon outside of parentheses.
fn expect_one_statement(mut words: TokenCursor<'_>) -> Result<(), SqlError> {
    let mut depth = 0_usize;
    while let Some(word) = words.peek() {
        match word.token {
            Token::LParen => depth += 1,
            Token::RParen if depth > 0 => depth -= 1,
            Token::RParen | Token::SemiColon => return Err(words.unexpected("one statement")),
            _ => {}
        }
        words.advance();
    }
    if depth == 0 { Ok(()) } else { Err(words.unexpected(")")) }
}

/// Appends what replaces `gap`, which has the spaces and comments between the tokens `before` and `after`.
fn push_separator(text: &mut String, before: &str, gap: &str, after: &str) {
    // In PostgreSQL, a string on a new line continues the string before it.
    let could_continue = before.ends_with('\'') && after.starts_with('\'');

    if let Some((_, last_line)) = gap.rsplit_once('\n').filter(|_| !could_continue) {
        text.push('\n');
        text.extend(last_line.chars().take_while(|character| matches!(character, ' ' | '\t')));
    } else if !gap.is_empty() || could_merge(before, after) {
        text.push(' ');
    }
}

fn could_merge(before: &str, after: &str) -> bool {
    let is_punctuation = |token: &str| matches!(token, "(" | ")" | "[" | "]" | "," | "." | ":" | "::");
    let is_operator = |token: &str| token.starts_with(is_operator_character);

    before == ":" || (!is_punctuation(before) && !is_punctuation(after) && is_operator(before) == is_operator(after))
}

fn escaped_string(value: &str) -> String {
    let mut text = "E'".to_owned();
    for character in value.chars() {
        match character {
            '\'' | '\\' => text.extend([character, character]),
            '\n' => text.push_str("\\n"),
            _ if character.is_control() => text.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => text.push(character),
        }
    }
    text + "'"
}

#[cfg(test)]
mod tests;
