//! The tokens of a text, one after the other, each with its place.

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use crate::SourceError;

pub(crate) struct Cursor<'s> {
    text: &'s str,
    /// Without spaces and comments.
    tokens: Vec<TokenWithSpan>,
    next: usize,
}

impl<'s> Cursor<'s> {
    pub fn new(text: &'s str) -> Result<Self, SourceError> {
        let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location().map_err(|error| {
            SourceError::new(format!("syntax error: {}", error.message)).at(character(text, error.location))
        })?;
        let tokens = tokens.into_iter().filter(|token| !matches!(token.token, Token::Whitespace(_) | Token::EOF));
        Ok(Self { text, tokens: tokens.collect(), next: 0 })
    }

    pub fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next).map(|token| &token.token)
    }

    /// The character at which the next token stands, or the text ends.
    pub fn at(&self) -> usize {
        match self.tokens.get(self.next) {
            Some(token) => character(self.text, token.span.start),
            None => self.text.chars().count(),
        }
    }

    pub fn is_end(&self) -> bool {
        self.next >= self.tokens.len()
    }

    pub fn take(&mut self, token: &Token) -> bool {
        let is_it = self.peek() == Some(token);
        self.next += usize::from(is_it);
        is_it
    }

    /// All of these words, in any case and unquoted, or none.
    pub fn take_words(&mut self, words: &[&str]) -> bool {
        let ahead = self.tokens[self.next.min(self.tokens.len())..].iter();
        let is_it = ahead.zip(words).filter(|(token, word)| is_word(&token.token, word)).count() == words.len();
        self.next += if is_it { words.len() } else { 0 };
        is_it
    }

    pub fn expect(&mut self, token: &Token) -> Result<(), SourceError> {
        if self.take(token) { Ok(()) } else { Err(self.unexpected(&token.to_string())) }
    }

    pub fn expect_words(&mut self, words: &[&str]) -> Result<(), SourceError> {
        if self.take_words(words) { Ok(()) } else { Err(self.unexpected(&words.join(" "))) }
    }

    pub fn expect_end(&self) -> Result<(), SourceError> {
        if self.is_end() { Ok(()) } else { Err(self.unexpected("the end")) }
    }

    /// A name; in small letters unless it is quoted.
    pub fn identifier(&mut self) -> Result<String, SourceError> {
        let Some(Token::Word(word)) = self.peek() else { return Err(self.unexpected("a name")) };
        let name = if word.quote_style.is_some() { word.value.clone() } else { word.value.to_lowercase() };
        self.next += 1;
        Ok(name)
    }

    /// A text in quotes, a number, or a word as it stands.
    pub fn value(&mut self) -> Result<String, SourceError> {
        let value = match self.peek() {
            Some(Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text)) => text.clone(),
            Some(Token::DollarQuotedString(text)) => text.value.clone(),
            Some(Token::Number(number, _)) => number.clone(),
            Some(Token::Word(word)) if word.quote_style.is_none() => word.value.clone(),
            _ => return Err(self.unexpected("a value")),
        };
        self.next += 1;
        Ok(value)
    }

    /// What stands between this parenthesis and the one that closes it, as written.
    pub fn parenthesized(&mut self) -> Result<&'s str, SourceError> {
        let open_at = self.at();
        self.expect(&Token::LParen)?;
        let start = self.at();
        let mut depth = 1;
        while let Some(token) = self.peek() {
            match token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                let (start, end) = (byte(self.text, start), byte(self.text, self.at()));
                self.next += 1;
                return Ok(self.text[start..end].trim());
            }
            self.next += 1;
        }
        Err(SourceError::new("a parenthesis is not closed").at(open_at))
    }

    pub fn unexpected(&self, expected: &str) -> SourceError {
        let what = match self.peek() {
            None => format!("syntax error at end of input: expected {expected}"),
            Some(found) => format!("syntax error at or near \"{found}\": expected {expected}"),
        };
        SourceError::new(what).at(self.at())
    }
}

/// Whether a name would be read as itself without quotes.
pub(crate) fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase() || first == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}

/// A name as SQL has it, in quotes if it needs them.
pub(crate) fn quoted(name: &str) -> String {
    if is_plain(name) { name.to_owned() } else { quote_identifier(name) }
}

/// A name in quotes, which any SQL reads as this name.
pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn is_word(token: &Token, word: &str) -> bool {
    matches!(token, Token::Word(found) if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}

/// Lines and columns are counted from 1, columns in characters.
fn character(text: &str, location: Location) -> usize {
    let lines = (location.line as usize).saturating_sub(1);
    let before: usize = text.split_inclusive('\n').take(lines).map(|line| line.chars().count()).sum();
    before + (location.column as usize).saturating_sub(1)
}

fn byte(text: &str, character: usize) -> usize {
    text.char_indices().nth(character).map_or(text.len(), |(byte, _)| byte)
}
