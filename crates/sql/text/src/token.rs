//! Splits SQL text into tokens with their byte offsets.

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, TokenizerError};

use crate::SqlError;

/// A token and its position.
#[derive(Clone, Debug)]
pub struct SpannedToken {
    pub token: Token,
    pub start: usize,
    pub end: usize,
}

/// The tokens of `text` without spaces and comments.
pub fn tokenize(text: &str) -> Result<Vec<SpannedToken>, SqlError> {
    let tokens =
        Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location().map_err(|error| failed(text, &error))?;
    let mut position = TextPosition { text, byte: 0, line: 1, column: 1 };
    let starts: Vec<usize> = tokens.iter().map(|token| position.advance_to(token)).collect();
    let ends = starts.iter().skip(1).copied().chain([text.len()]);
    let words = tokens.into_iter().zip(starts.iter().copied().zip(ends.collect::<Vec<_>>()));
    Ok(words
        .filter(|(token, _)| !matches!(token.token, Token::Whitespace(_) | Token::EOF))
        .map(|(token, (start, end))| SpannedToken { token: token.token, start, end })
        .collect())
}

fn failed(text: &str, error: &TokenizerError) -> SqlError {
    let at = byte_of(text, error.location.line, error.location.column);
    SqlError::syntax(error.message.clone()).at_byte(text, at)
}

/// Turns the tokenizer's lines and columns into bytes, forwards only.
struct TextPosition<'a> {
    text: &'a str,
    byte: usize,
    line: u64,
    column: u64,
}

impl TextPosition<'_> {
    fn advance_to(&mut self, token: &TokenWithSpan) -> usize {
        let wanted = (token.span.start.line, token.span.start.column);
        while (self.line, self.column) < wanted {
            let Some(character) = self.text[self.byte..].chars().next() else { break };
            self.byte += character.len_utf8();
            if character == '\n' {
                self.line += 1;
                self.column = 1;
            } else {
                self.column += 1;
            }
        }
        self.byte
    }
}

/// Whether `token` is `keyword`, unquoted and in any case.
pub fn is_keyword(token: &Token, keyword: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword))
}

/// The byte in `text` of a line and column as sqlparser counts them: both from 1, columns in characters.
pub fn byte_of(text: &str, line: u64, column: u64) -> usize {
    let line = usize::try_from(line.max(1) - 1).unwrap_or(usize::MAX);
    let column = usize::try_from(column.max(1) - 1).unwrap_or(usize::MAX);
    let start: usize = text.split_inclusive('\n').take(line).map(str::len).sum();
    let rest = &text[start.min(text.len())..];
    start + rest.char_indices().nth(column).map_or(rest.len(), |(byte, _)| byte)
}
