//! Reduces a `.proto` text to its package, messages and enums before protox parses it.
//!
//! protox has no depth limit, and its lexer can recurse for each character of a token. So it receives only short tokens
//! at a limited depth. Imports, options, services and extensions are removed: they do not affect decoding, and they refer
//! to files that are not available. The result is in syntax 3, because protox does not support editions.

use crate::NAME_BYTES_MAX;

/// Allows 32 levels of messages in a top-level message, and an enum or oneof in the innermost one.
pub(super) const DEPTH_MAX: usize = 34;

pub(super) struct Reduced {
    /// Has the same line numbers as the original.
    pub text: String,
    /// Whether the original is in syntax 3.
    pub is_proto3: bool,
}

pub(super) fn reduce(original: &str) -> Result<Reduced, String> {
    let mut tokens = Tokens { rest: original, newlines: 0 };
    let mut text = String::from("syntax = \"proto3\";");
    let (mut depth, mut is_proto3) = (0_usize, false);

    while let Some(mut token) = tokens.next()? {
        // An enum value can have the name of a keyword.
        let is_keyword = text.ends_with([';', '{', '}'])
            && token.starts_with(is_word)
            && (depth == 0 || tokens.clone().next()? != Some("="));
        let is_unused = match depth {
            0 => !matches!(token, "package" | "message" | "enum"),
            _ => matches!(token, "option" | "reserved" | "extensions" | "extend"),
        };
        if token == "[" || is_keyword && is_unused {
            let last = tokens.skip(token)?;
            is_proto3 |= token == "syntax" && last.trim_matches(['"', '\'']) == "proto3";
            continue;
        }

        match token {
            "{" if depth == DEPTH_MAX => {
                return Err(format!("definitions are nested more than {DEPTH_MAX} levels deep"));
            }
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            "required" if is_keyword => token = "optional",
            _ if token.len() > NAME_BYTES_MAX => return Err(format!("a name is longer than {NAME_BYTES_MAX} bytes")),
            _ if token.starts_with(is_word) || ";=<>,-".contains(token) => {}
            _ => return Err(format!("unexpected {token} in a definition")),
        }

        text.extend(std::iter::repeat_n('\n', std::mem::take(&mut tokens.newlines)));
        text.extend([" ", token]);
    }
    Ok(Reduced { text, is_proto3 })
}

#[derive(Clone)]
struct Tokens<'t> {
    rest: &'t str,
    /// The line ends that were read but not yet written.
    newlines: usize,
}

impl<'t> Tokens<'t> {
    /// Skips the statement or list of options that `first` began. Returns the token before its end.
    fn skip(&mut self, first: &'t str) -> Result<&'t str, String> {
        let (mut open, mut last) = (usize::from(first == "["), first);
        loop {
            let token = self.next()?.ok_or("unexpected end of input in a statement")?;
            match (token, open) {
                (";", 0) | ("}" | "]", 1) => return Ok(last),
                ("{" | "[", _) => open += 1,
                ("}" | "]", 2..) => open -= 1,
                _ => {}
            }
            last = token;
        }
    }

    /// The next word, string or symbol.
    fn next(&mut self) -> Result<Option<&'t str>, String> {
        while let Some(first) = self.rest.chars().next() {
            let rest = self.rest;
            let (length, is_blank) = match first {
                '/' if rest.starts_with("//") => (rest.find('\n').unwrap_or(rest.len()), true),
                '/' if rest.starts_with("/*") => (rest[2..].find("*/").ok_or("unterminated comment")? + 4, true),
                '"' | '\'' => (string_length(rest, first).ok_or("unterminated string")?, false),
                _ if is_word(first) => (rest.find(|c| !is_word(c)).unwrap_or(rest.len()), false),
                _ => (first.len_utf8(), first.is_whitespace()),
            };

            let (token, after) = rest.split_at(length);
            self.rest = after;
            self.newlines += token.matches('\n').count();
            if !is_blank {
                return Ok(Some(token));
            }
        }
        Ok(None)
    }
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '.')
}

/// The length of the string at the start of `text`, with its quotes.
fn string_length(text: &str, quote: char) -> Option<usize> {
    let mut characters = text.char_indices().skip(1);
    loop {
        let (at, character) = characters.next()?;
        if character == quote {
            return Some(at + 1);
        }
        if character == '\\' {
            characters.next();
        }
    }
}
