//! Splits a `.proto` text into words, strings, symbols and comments.
//!
//! The parser library can overflow the stack on deep nesting or very long tokens, and clients choose the text. This
//! tokenizer does not recurse, so `limits.rs` can check a text with it first. `standalone.rs` uses it to remove imports
//! and options.

/// A word with its dots, a string with its quotes, a symbol, a comment or one character of white space.
#[derive(Clone, Copy)]
pub(super) struct Token<'t> {
    pub text: &'t str,
    pub first: char,
    /// Whether it is a comment or white space.
    pub is_blank: bool,
}

#[derive(Clone)]
pub(super) struct Tokens<'t> {
    rest: &'t str,
}

impl<'t> Tokens<'t> {
    pub fn new(text: &'t str) -> Self {
        Self { rest: text.trim_start_matches('\u{feff}') }
    }

    pub fn read(&mut self) -> Result<Option<Token<'t>>, String> {
        let rest = self.rest;
        let Some(first) = rest.chars().next() else { return Ok(None) };
        let (length, is_blank) = match first {
            '"' | '\'' => (string_length(rest, first).ok_or("a string has no end")?, false),
            '/' if rest.starts_with("/*") => (rest[2..].find("*/").ok_or("a comment has no end")? + 4, true),
            _ if first == '#' || rest.starts_with("//") => (rest.find('\n').unwrap_or(rest.len()), true),
            _ if is_word(first) => (rest.find(|character| !is_word(character)).unwrap_or(rest.len()), false),
            _ => (first.len_utf8(), first.is_whitespace()),
        };

        self.rest = &rest[length..];
        Ok(Some(Token { text: &rest[..length], first, is_blank }))
    }
}

pub(super) fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '.')
}

/// The length of the string at the start of `text`, with its quotes.
fn string_length(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    for (at, character) in text.char_indices().skip(1).take_while(|(_, character)| !matches!(character, '\n' | '\0')) {
        if character == quote && !is_escaped {
            return Some(at + 1);
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    None
}
