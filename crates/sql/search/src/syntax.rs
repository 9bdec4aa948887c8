//! Reads and writes a lexeme in the text of a `tsvector` or a `tsquery`. It can be in single quotes, and a backslash protects
//! the next character.

use std::borrow::Cow;
use std::fmt::{self, Write};

use daybook_text::{SqlError, sqlstate};

use crate::Result;
use crate::vector::LEXEME_BYTES_MAX;

pub(crate) struct Reader<'t> {
    type_name: &'static str,
    whole: &'t str,
    pub rest: &'t str,
}

impl<'t> Reader<'t> {
    pub fn new(type_name: &'static str, text: &'t str) -> Self {
        Self { type_name, whole: text, rest: text }
    }

    pub fn error(&self) -> SqlError {
        SqlError::syntax(format!("syntax error in {}: \"{:.80}\"", self.type_name, self.whole))
    }

    /// Returns whether anything follows the spaces.
    pub fn skip_spaces(&mut self) -> bool {
        self.rest = self.rest.trim_start();
        !self.rest.is_empty()
    }

    pub fn accept(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    /// The longest beginning whose characters pass the test.
    pub fn take(&mut self, test: impl Fn(char) -> bool) -> &'t str {
        let taken;
        (taken, self.rest) = self.rest.split_at(self.rest.find(|char| !test(char)).unwrap_or(self.rest.len()));
        taken
    }

    /// Without quotes, it ends at a space, a colon or one of `ends`.
    pub fn lexeme(&mut self, ends: &str) -> Result<Cow<'t, str>> {
        let is_quoted = self.accept("'");
        let mut lexeme = Cow::Borrowed(if !is_quoted && self.accept(":") { ":" } else { "" });
        loop {
            let plain = self.take(|char| match is_quoted {
                true => char != '\\' && char != '\'',
                false => char != '\\' && char != ':' && !char.is_whitespace() && !ends.contains(char),
            });
            lexeme += plain;

            if is_quoted && self.accept("''") {
                lexeme += "'";
            } else if self.accept("\\") {
                if self.rest.is_empty() {
                    return Err(self.error());
                }
                let escaped;
                (escaped, self.rest) = self.rest.split_at(self.rest.ceil_char_boundary(1));
                lexeme += escaped;
            } else if lexeme.is_empty() || is_quoted && !self.accept("'") {
                return Err(self.error());
            } else {
                return Ok(lexeme);
            }
        }
    }
}

pub(crate) fn check_length(lexeme: &str) -> Result<()> {
    if lexeme.len() <= LEXEME_BYTES_MAX {
        return Ok(());
    }
    let message = format!("word is too long ({} bytes, max {LEXEME_BYTES_MAX} bytes)", lexeme.len());
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message))
}

pub(crate) fn write_lexeme(out: &mut fmt::Formatter<'_>, lexeme: &str) -> fmt::Result {
    out.write_char('\'')?;
    for piece in lexeme.split_inclusive(['\'', '\\']) {
        out.write_str(piece)?;
        piece
            .chars()
            .next_back()
            .filter(|last| matches!(last, '\'' | '\\'))
            .map_or(Ok(()), |last| out.write_char(last))?;
    }
    out.write_char('\'')
}
