//! A statement's tokens with the bytes they stand at, and how a parser walks over them.

use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, TokenizerError};

use crate::{SqlError, byte_of};

/// A token and where it stands.
#[derive(Clone, Debug)]
pub struct Word {
    pub token: Token,
    pub start: usize,
    pub end: usize,
}

/// The tokens of `text` without spaces and comments.
pub fn tokenize(text: &str) -> Result<Vec<Word>, SqlError> {
    let tokens =
        Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location().map_err(|error| failed(text, &error))?;
    let mut place = Place { text, byte: 0, line: 1, column: 1 };
    let starts: Vec<usize> = tokens.iter().map(|token| place.advance_to(token)).collect();
    let ends = starts.iter().skip(1).copied().chain([text.len()]);
    let words = tokens.into_iter().zip(starts.iter().copied().zip(ends.collect::<Vec<_>>()));
    Ok(words
        .filter(|(token, _)| !matches!(token.token, Token::Whitespace(_) | Token::EOF))
        .map(|(token, (start, end))| Word { token: token.token, start, end })
        .collect())
}

fn failed(text: &str, error: &TokenizerError) -> SqlError {
    let at = byte_of(text, error.location.line, error.location.column);
    SqlError::syntax(error.message.clone()).at_byte(text, at)
}

/// Turns the tokenizer's lines and columns into bytes, forwards only.
struct Place<'a> {
    text: &'a str,
    byte: usize,
    line: u64,
    column: u64,
}

impl Place<'_> {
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

/// A parser's place in the words of one statement.
#[derive(Clone, Debug)]
pub struct Words<'a> {
    pub text: &'a str,
    words: &'a [Word],
    at: usize,
}

impl<'a> Words<'a> {
    pub fn new(text: &'a str, words: &'a [Word]) -> Self {
        Self { text, words, at: 0 }
    }

    pub fn is_end(&self) -> bool {
        self.at >= self.words.len()
    }

    pub fn peek(&self) -> Option<&'a Word> {
        self.words.get(self.at)
    }

    pub fn advance(&mut self) -> Option<&'a Word> {
        let word = self.words.get(self.at)?;
        self.at += 1;
        Some(word)
    }

    /// The byte at which the next word begins, or the text ends.
    pub fn byte(&self) -> usize {
        self.peek().map_or(self.text.len(), |word| word.start)
    }

    /// What stands from here to the end.
    pub fn rest(&self) -> &'a str {
        &self.text[self.byte()..]
    }

    pub fn remaining(&self) -> &'a [Word] {
        &self.words[self.at.min(self.words.len())..]
    }

    /// Whether the next words are these, in any case, unquoted.
    pub fn sees(&self, keywords: &[&str]) -> bool {
        keywords.len() <= self.remaining().len()
            && self.remaining().iter().zip(keywords).all(|(word, keyword)| is_keyword(&word.token, keyword))
    }

    /// Takes the next words if they are these.
    pub fn accept(&mut self, keywords: &[&str]) -> bool {
        let sees = self.sees(keywords);
        if sees {
            self.at += keywords.len();
        }
        sees
    }

    pub fn accept_any(&mut self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.accept(&[keyword]))
    }

    pub fn accept_token(&mut self, token: &Token) -> bool {
        let is_next = self.peek().is_some_and(|word| word.token == *token);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    pub fn expect(&mut self, keyword: &str) -> Result<(), SqlError> {
        if self.accept(&[keyword]) { Ok(()) } else { Err(self.unexpected(keyword)) }
    }

    pub fn expect_token(&mut self, token: &Token) -> Result<(), SqlError> {
        if self.accept_token(token) { Ok(()) } else { Err(self.unexpected(&token.to_string())) }
    }

    pub fn expect_end(&self) -> Result<(), SqlError> {
        if self.is_end() { Ok(()) } else { Err(self.unexpected("the end of the statement")) }
    }

    /// An identifier; unquoted ones in lower case.
    pub fn identifier(&mut self) -> Result<String, SqlError> {
        match self.peek().map(|word| &word.token) {
            Some(Token::Word(word)) => {
                self.at += 1;
                Ok(if word.quote_style.is_some() { word.value.clone() } else { word.value.to_lowercase() })
            }
            _ => Err(self.unexpected("a name")),
        }
    }

    /// A name of a relation of the schema `public`, which may be named in front of it.
    pub fn relation_name(&mut self) -> Result<String, SqlError> {
        let start = self.byte();
        let mut parts = vec![self.identifier()?];
        while self.accept_token(&Token::Period) {
            parts.push(self.identifier()?);
        }
        match parts.as_slice() {
            [name] => Ok(name.clone()),
            [schema, name] if schema == "public" => Ok(name.clone()),
            [database, schema, name] if database == "daybook" && schema == "public" => Ok(name.clone()),
            [.., schema, _] => Err(SqlError::new("3F000", format!("cannot create objects in schema \"{schema}\""))
                .with_hint("tables and views belong to the schema public")
                .at_byte(self.text, start)),
            [] => Err(self.unexpected("a name")),
        }
    }

    /// A name with dots in it, as of a setting.
    pub fn dotted(&mut self) -> Result<String, SqlError> {
        let mut name = self.identifier()?;
        while self.accept_token(&Token::Period) {
            name.push('.');
            name.push_str(&self.identifier()?);
        }
        Ok(name)
    }

    /// The text in parentheses that comes next, without them, and the byte it begins at.
    pub fn parenthesized(&mut self) -> Result<(&'a str, usize), SqlError> {
        let open = self.byte();
        self.expect_token(&Token::LParen)?;
        let start = open + 1;
        let mut depth = 1;
        while let Some(word) = self.advance() {
            match word.token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return Ok((&self.text[start..word.start], start));
            }
        }
        Err(SqlError::syntax("a parenthesis is not closed").at_byte(self.text, open))
    }

    /// A whole number that may have a sign.
    pub fn integer(&mut self) -> Option<i64> {
        let before = self.at;
        let negative = self.accept_token(&Token::Minus);
        if let Some(Token::Number(number, _)) = self.peek().map(|word| &word.token)
            && let Ok(number) = number.parse::<i64>()
        {
            self.at += 1;
            return Some(if negative { -number } else { number });
        }
        self.at = before;
        None
    }

    /// A value of a setting or an option: a string, a number, a word.
    pub fn value(&mut self) -> Result<String, SqlError> {
        if self.accept_token(&Token::Minus) {
            return Ok(format!("-{}", self.value()?));
        }
        let value = match self.peek().map(|word| &word.token) {
            Some(
                Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::DoubleQuotedString(text),
            ) => text.clone(),
            Some(Token::DollarQuotedString(text)) => text.value.clone(),
            Some(Token::Number(number, _)) => number.clone(),
            Some(Token::Word(word)) => word.value.clone(),
            _ => return Err(self.unexpected("a value")),
        };
        self.at += 1;
        Ok(value)
    }

    pub fn unexpected(&self, expected: &str) -> SqlError {
        let error = match self.peek() {
            Some(word) => SqlError::syntax(format!("syntax error at or near \"{}\"", word.token)),
            None => SqlError::syntax("syntax error at end of input"),
        };
        error.with_detail(format!("expected {expected}")).at_byte(self.text, self.byte())
    }
}

pub fn is_keyword(token: &Token, keyword: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword))
}
