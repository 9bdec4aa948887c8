//! The cursor with which statement parsers read tokens.
//!
//! The `accept` methods consume tokens only if they match. The `expect` methods return a syntax error (42601) otherwise.

use sqlparser::ast::DataType;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use crate::{QualifiedName, SpannedToken, SqlError, TEMPORARY, is_keyword, sqlstate};

/// A cursor over the tokens of one statement.
#[derive(Clone, Debug)]
pub struct TokenCursor<'a> {
    pub text: &'a str,
    words: &'a [SpannedToken],
    at: usize,
}

impl<'a> TokenCursor<'a> {
    pub fn new(text: &'a str, words: &'a [SpannedToken]) -> Self {
        Self { text, words, at: 0 }
    }

    pub fn is_end(&self) -> bool {
        self.at >= self.words.len()
    }

    pub fn peek(&self) -> Option<&'a SpannedToken> {
        self.words.get(self.at)
    }

    fn peek_token(&self) -> Option<&'a Token> {
        self.peek().map(|word| &word.token)
    }

    pub fn advance(&mut self) -> Option<&'a SpannedToken> {
        let word = self.words.get(self.at)?;
        self.at += 1;
        Some(word)
    }

    /// The byte at which the next word begins, or the text ends.
    pub fn byte(&self) -> usize {
        self.peek().map_or(self.text.len(), |word| word.start)
    }

    /// The position of the next token for [`SqlError::at`], in characters counted from 1.
    pub fn position(&self) -> usize {
        self.text[..self.byte()].chars().count() + 1
    }

    /// The remaining text.
    pub fn rest(&self) -> &'a str {
        &self.text[self.byte()..]
    }

    /// The text from the byte `start` to the end of the last token that was consumed.
    pub fn text_since(&self, start: usize) -> &'a str {
        let end = self.words[..self.at.min(self.words.len())].last().map_or(start, |word| word.end);
        &self.text[start..end.max(start)]
    }

    pub fn remaining(&self) -> &'a [SpannedToken] {
        &self.words[self.at.min(self.words.len())..]
    }

    /// Whether the next tokens are these unquoted keywords, ignoring case.
    pub fn sees(&self, keywords: &[&str]) -> bool {
        keywords.len() <= self.remaining().len()
            && self.remaining().iter().zip(keywords).all(|(word, keyword)| is_keyword(&word.token, keyword))
    }

    /// Consumes the next tokens if they are these keywords.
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

    /// Consumes `[GLOBAL | LOCAL] TEMP | TEMPORARY`, and returns whether it was there.
    pub fn accept_temporary(&mut self) -> bool {
        let mut rest = self.clone();
        rest.accept_any(&["GLOBAL", "LOCAL"]);
        let is_next = rest.accept_any(&["TEMP", "TEMPORARY"]);
        if is_next {
            *self = rest;
        }
        is_next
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

    pub fn expect_all(&mut self, keywords: &[&str]) -> Result<(), SqlError> {
        keywords.iter().try_for_each(|keyword| self.expect(keyword))
    }

    pub fn expect_token(&mut self, token: &Token) -> Result<(), SqlError> {
        if self.accept_token(token) { Ok(()) } else { Err(self.unexpected(&token.to_string())) }
    }

    pub fn expect_end(&self) -> Result<(), SqlError> {
        if self.is_end() { Ok(()) } else { Err(self.unexpected("the end of the statement")) }
    }

    /// Reads an identifier. An unquoted one is converted to lower case.
    pub fn identifier(&mut self) -> Result<String, SqlError> {
        match self.peek_token() {
            Some(Token::Word(word)) => {
                self.at += 1;
                Ok(if word.quote_style.is_some() { word.value.clone() } else { word.value.to_lowercase() })
            }
            _ => Err(self.unexpected("a name")),
        }
    }

    /// Reads the name of a relation, and returns its [`crate::stored_name`]. Without a schema, it is in `public`.
    pub fn relation_name(&mut self) -> Result<String, SqlError> {
        self.name().map(|name| name.stored())
    }

    /// Reads a name with an optional schema. If it has none, the caller can apply the search path.
    pub fn name(&mut self) -> Result<QualifiedName, SqlError> {
        let byte = self.byte();
        self.qualified_name().map(|(schema, name)| QualifiedName { schema, name, byte })
    }

    /// Reads the name that follows `CREATE TEMPORARY …`. Its schema is `pg_temp`.
    pub fn temporary_name(&mut self) -> Result<QualifiedName, SqlError> {
        let name = self.name()?;
        if name.schema.as_deref().is_some_and(|schema| schema != TEMPORARY) {
            let message = "cannot create temporary relation in non-temporary schema";
            let error = SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message).with_hint("omit the schema");
            return Err(error.at_byte(self.text, name.byte));
        }
        Ok(QualifiedName { schema: Some(TEMPORARY.to_owned()), ..name })
    }

    /// Reads `[[database.]schema.]name`, and returns the schema and the name.
    pub fn qualified_name(&mut self) -> Result<(Option<String>, String), SqlError> {
        let start = self.byte();
        let mut qualifiers = Vec::new();
        let mut name = self.identifier()?;
        while self.accept_token(&Token::Period) {
            qualifiers.push(std::mem::replace(&mut name, self.identifier()?));
        }

        let schema = qualifiers.pop();
        if qualifiers.is_empty() || qualifiers == ["daybook"] {
            return Ok((schema, name));
        }
        Err(SqlError::new(
            sqlstate::INVALID_SCHEMA_NAME,
            format!("database \"{}\" does not exist", qualifiers.join(".")),
        )
        .with_hint("the only database is daybook")
        .at_byte(self.text, start))
    }

    /// Reads a dotted name, such as that of a setting.
    pub fn dotted(&mut self) -> Result<String, SqlError> {
        let mut name = self.identifier()?;
        while self.accept_token(&Token::Period) {
            name.push('.');
            name.push_str(&self.identifier()?);
        }
        Ok(name)
    }

    /// Returns the text inside the next parentheses and its byte offset.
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

    /// Reads a whole number that may have a sign.
    pub fn integer(&mut self) -> Option<i64> {
        let before = self.at;
        let negative = self.accept_token(&Token::Minus);
        if let Some(Token::Number(number, _)) = self.peek_token()
            && let Ok(number) = number.parse::<i64>()
        {
            self.at += 1;
            return Some(if negative { -number } else { number });
        }
        self.at = before;
        None
    }

    /// Reads the value of a setting or an option: a string, a number or a word.
    pub fn value(&mut self) -> Result<String, SqlError> {
        let mut value = String::new();
        while self.accept_token(&Token::Minus) {
            value.push('-');
        }
        let is_quoted = matches!(self.peek_token(), Some(Token::Word(word)) if word.quote_style.is_some());
        value.push_str(&if is_quoted { self.identifier()? } else { self.literal()? });
        Ok(value)
    }

    /// Reads a string constant, an unsigned number, or an unquoted word with its case preserved.
    pub fn literal(&mut self) -> Result<String, SqlError> {
        let value = match self.peek_token() {
            Some(Token::Number(number, _)) => number.as_str(),
            Some(Token::Word(word)) if word.quote_style.is_none() => &word.value,
            _ => self.peek_string().ok_or_else(|| self.unexpected("a value"))?,
        };
        self.at += 1;
        Ok(value.to_owned())
    }

    /// The content of the next token if it is a string constant: `'…'`, `E'…'` or `$$…$$`.
    pub fn peek_string(&self) -> Option<&'a str> {
        match self.peek_token()? {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Some(text),
            Token::DollarQuotedString(text) => Some(&text.value),
            _ => None,
        }
    }

    /// Reads a string constant and returns its content.
    pub fn string(&mut self) -> Result<String, SqlError> {
        let text = self.peek_string().ok_or_else(|| self.unexpected("a quoted string"))?;
        self.at += 1;
        Ok(text.to_owned())
    }

    /// Reads a type name such as `numeric(10, 2)[]`.
    pub fn data_type(&mut self) -> Result<DataType, SqlError> {
        // Copy only the tokens of this list item, so that a list of columns is read in linear time.
        let mut depth = 0_isize;
        let mut tokens = Vec::new();
        for SpannedToken { token, .. } in self.remaining() {
            tokens.push(token.clone());
            match token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                Token::Comma if depth <= 0 => break,
                _ => {}
            }
        }
        let count = tokens.len();
        let mut parser = Parser::new(&PostgreSqlDialect {}).with_tokens(tokens);
        let data_type = parser.parse_data_type().map_err(|error| {
            let reason = error.to_string();
            let reason = reason.trim_start_matches("sql parser error: ");
            SqlError::syntax(format!("syntax error: {reason}")).at(self.position())
        })?;
        self.at += parser.index().min(count);
        Ok(data_type)
    }

    /// A syntax error at the next token. Its detail names what was `expected`.
    pub fn unexpected(&self, expected: &str) -> SqlError {
        let error = match self.peek() {
            Some(word) => SqlError::syntax(format!("syntax error at or near \"{}\"", word.token)),
            None => SqlError::syntax("syntax error at end of input"),
        };
        error.with_detail(format!("expected {expected}")).at_byte(self.text, self.byte())
    }
}

#[cfg(test)]
mod tests;
