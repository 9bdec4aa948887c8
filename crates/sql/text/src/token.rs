//! Splits SQL text into tokens with their byte offsets, for the parsers of statements. It uses the tokenizer of the
//! library sqlparser, but refuses the tokens that PostgreSQL would read differently. Users' `CREATE` statements end up
//! in dumps that an administrator runs with psql, so such a difference could hide a command in a string.

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, TokenizerError};

use crate::{SqlError, sqlstate};

/// A token and its position.
#[derive(Clone, Debug)]
pub struct SpannedToken {
    pub token: Token,
    pub start: usize,
    pub end: usize,
}

/// The tokens of `text` without spaces and comments. Fails if PostgreSQL and psql would read one of them differently.
pub fn tokenize(text: &str) -> Result<Vec<SpannedToken>, SqlError> {
    refuse_zero_byte(text)?;

    let tokens =
        Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location().map_err(|error| failed(text, &error))?;
    let mut position = TextPosition { text, byte: 0, line: 1, column: 1 };
    let starts: Vec<usize> = tokens.iter().map(|token| position.advance_to(token)).collect();
    let ends = starts.iter().skip(1).copied().chain([text.len()]);
    let words = tokens.into_iter().zip(starts.iter().copied().zip(ends.collect::<Vec<_>>()));
    words
        .filter(|(token, _)| !matches!(token.token, Token::Whitespace(_) | Token::EOF))
        .map(|(token, (start, end))| refuse_misread(text, SpannedToken { token: token.token, start, end }))
        .collect()
}

/// sqlparser accepts some tokens that PostgreSQL does not have. If a definition had one, psql could take the content of a
/// string in the dump for a command.
fn refuse_misread(text: &str, word: SpannedToken) -> Result<SpannedToken, SqlError> {
    let written = &text[word.start..word.end];
    let hint = match &word.token {
        Token::Backslash => "outside of a string, a backslash begins a command that only a client such as psql can run",
        Token::DollarQuotedString(_) if written.as_bytes().get(1).is_some_and(u8::is_ascii_digit) => {
            "begin the tag of a dollar-quoted string with a letter"
        }
        Token::HexStringLiteral(digits) | Token::SingleQuotedByteStringLiteral(digits)
            if written.contains('\\') || digits.contains('\'') =>
        {
            "write only digits in a bit string"
        }
        _ if written.starts_with(is_operator_character) && !is_only_operator(written.trim_end_matches(' ')) => {
            "write a space after the operator"
        }
        _ => return Ok(word),
    };
    let error = SqlError::syntax(format!("syntax error at or near \"{written}\""));
    Err(error.with_hint(hint).at_byte(text, word.start))
}

/// sqlparser includes the start of a comment in the operator before it. With `&>`, it also consumes the next character.
fn is_only_operator(written: &str) -> bool {
    written.chars().all(is_operator_character) && !written.contains("--") && !written.contains("/*")
}

pub(crate) fn is_operator_character(character: char) -> bool {
    "+-*/<>=~!@#%^&|`?".contains(character)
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

/// Fails with SQLSTATE 22021 if the SQL `text` has the character U+0000, as in PostgreSQL. The names of internal relations
/// begin with it. In a dump, psql would also omit the rest of that line, which can have the end of a string.
pub fn refuse_zero_byte(text: &str) -> Result<(), SqlError> {
    let Some(at) = text.find('\0') else { return Ok(()) };
    let error = SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, "a statement cannot contain the character U+0000");
    Err(error.with_hint("use bytea for binary data").at_byte(text, at))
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
