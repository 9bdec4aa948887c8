//! The tokens of a statement, one after the other, each with its place in the text.

use datafusion::sql::sqlparser::ast::DataType;
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Location, Token, Tokenizer};

use crate::error::DefinitionError;

pub(super) struct Cursor<'s> {
    sql: &'s str,
    parser: Parser<'static>,
}

static DIALECT: PostgreSqlDialect = PostgreSqlDialect {};

impl<'s> Cursor<'s> {
    pub fn new(sql: &'s str) -> Result<Self, DefinitionError> {
        let tokens = Tokenizer::new(&DIALECT, sql).tokenize_with_location().map_err(|error| {
            DefinitionError::new(format!("syntax error: {}", error.message)).at(position(sql, error.location))
        })?;
        Ok(Self { sql, parser: Parser::new(&DIALECT).with_tokens_with_locations(tokens) })
    }

    /// Where the next token stands: a character of the text.
    pub fn position(&self) -> usize {
        match &self.parser.peek_token_ref().token {
            Token::EOF => self.sql.chars().count(),
            _ => position(self.sql, self.parser.peek_token_ref().span.start),
        }
    }

    pub fn take(&mut self, token: &Token) -> bool {
        self.parser.consume_token(token)
    }

    pub fn expect(&mut self, token: &Token) -> Result<(), DefinitionError> {
        if self.take(token) { Ok(()) } else { Err(self.unexpected(&token.to_string())) }
    }

    pub fn take_word(&mut self, word: &str) -> bool {
        let is_it = is_word(&self.parser.peek_token_ref().token, word);
        if is_it {
            self.parser.next_token();
        }
        is_it
    }

    /// All of them, or none.
    pub fn take_words(&mut self, words: &[&str]) -> bool {
        for (taken, word) in words.iter().enumerate() {
            if !self.take_word(word) {
                (0..taken).for_each(|_| self.parser.prev_token());
                return false;
            }
        }
        true
    }

    pub fn expect_words(&mut self, words: &[&str]) -> Result<(), DefinitionError> {
        words.iter().try_for_each(|word| if self.take_word(word) { Ok(()) } else { Err(self.unexpected(word)) })
    }

    /// A name; in small letters unless it is quoted.
    pub fn identifier(&mut self) -> Result<String, DefinitionError> {
        match &self.parser.peek_token_ref().token {
            Token::Word(word) => {
                let name = match word.quote_style {
                    Some(_) => word.value.clone(),
                    None => word.value.to_lowercase(),
                };
                self.parser.next_token();
                Ok(name)
            }
            _ => Err(self.unexpected("a name")),
        }
    }

    pub fn is_text(&self) -> bool {
        text_of(&self.parser.peek_token_ref().token).is_some()
    }

    pub fn take_text(&mut self) -> Option<String> {
        let text = text_of(&self.parser.peek_token_ref().token)?.to_owned();
        self.parser.next_token();
        Some(text)
    }

    pub fn text(&mut self) -> Result<String, DefinitionError> {
        self.take_text().ok_or_else(|| self.unexpected("a quoted string"))
    }

    pub fn data_type(&mut self) -> Result<DataType, DefinitionError> {
        let at = self.position();
        self.parser.parse_data_type().map_err(|error| {
            let what = error.to_string();
            DefinitionError::new(format!("syntax error: {}", what.trim_start_matches("sql parser error: "))).at(at)
        })
    }

    pub fn expect_end(&mut self) -> Result<(), DefinitionError> {
        if self.parser.peek_token_ref().token == Token::EOF {
            Ok(())
        } else {
            Err(self.unexpected("the end of the statement"))
        }
    }

    fn unexpected(&self, expected: &str) -> DefinitionError {
        let what = match &self.parser.peek_token_ref().token {
            Token::EOF => format!("syntax error at end of input: expected {expected}"),
            found => format!("syntax error at or near \"{found}\": expected {expected}"),
        };
        DefinitionError::new(what).at(self.position())
    }
}

fn is_word(token: &Token, word: &str) -> bool {
    matches!(token, Token::Word(found) if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}

fn text_of(token: &Token) -> Option<&str> {
    match token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Some(text),
        Token::DollarQuotedString(text) => Some(&text.value),
        _ => None,
    }
}

/// Lines and columns are counted from 1, columns in characters.
fn position(sql: &str, location: Location) -> usize {
    let lines = (location.line as usize).saturating_sub(1);
    let before: usize = sql.split_inclusive('\n').take(lines).map(|line| line.chars().count()).sum();
    before + (location.column as usize).saturating_sub(1)
}
