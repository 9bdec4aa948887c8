//! Parses `SUBSCRIBE`, which returns the rows of a query and then each change of that result, without an end.
//!
//! ```text
//! SUBSCRIBE [TO] (SELECT …) | name [WITH (SNAPSHOT, PROGRESS, RESUME ['position'])] [AS OF LSN n]
//! ```
//!
//! With `RESUME`, the client receives positions from which it can continue after a disconnect.

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_query::{AsOf, SqlError};
use daybook_text::{Token, TokenCursor};

use super::query::{QueryStatement, parameter_index};

/// A request for the changes of a query's answer.
#[derive(Debug)]
pub struct Subscribe {
    pub query: QueryStatement,
    /// The query as it was written, without parentheses.
    pub select: String,
    /// Changes after this LSN instead of a snapshot first.
    pub as_of: Option<AsOf>,
    pub options: SubscribeOptions,
    pub resume: Option<Resume>,
}

/// The value of the option RESUME.
#[derive(Debug)]
pub enum Resume {
    /// Empty for a first subscription.
    Position(String),
    /// The index of the parameter that has the position.
    Parameter(usize),
}

/// Options that add output besides changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// Start with the existing rows.
    pub snapshot: bool,
    /// Report the current LSN even when nothing changed.
    pub progress: bool,
}

impl Subscribe {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect("SUBSCRIBE")?;
        words.accept(&["TO"]);
        let select = if words.peek().is_some_and(|word| word.token == Token::LParen) {
            let (text, shift) = words.parenthesized()?;
            let before = words.text[..shift].chars().count();
            (text.to_owned(), before)
        } else if words.sees(&["SELECT"]) || words.sees(&["WITH"]) {
            let error = SqlError::syntax("the query of a SUBSCRIBE must be in parentheses");
            return Err(error.with_hint("SUBSCRIBE (SELECT …)").at_byte(words.text, words.byte()));
        } else {
            let start = words.byte();
            words.dotted()?;
            (format!("SELECT * FROM {}", words.text[start..words.byte()].trim()), 0)
        };
        let mut options = SubscribeOptions { snapshot: true, progress: false };
        let mut as_of = None;
        let mut resume = None;
        while !words.is_end() {
            if words.accept(&["WITH"]) {
                options = parse_options(&mut words, &mut resume)?;
            } else if words.accept(&["AS", "OF"]) {
                as_of = Some(from(&mut words)?);
            } else {
                return Err(words.unexpected("WITH (…) or AS OF LSN"));
            }
        }
        let query = QueryStatement::from_text(&select.0).map_err(|error| error.moved_by(select.1))?;
        Ok(Self { select: query.text.clone(), as_of: as_of.or_else(|| query.as_of.clone()), query, options, resume })
    }

    /// The position from which the client wants to continue.
    pub fn position<'a>(&'a self, parameters: &'a [ScalarValue]) -> Option<&'a str> {
        let position = match self.resume.as_ref()? {
            Resume::Position(text) => text.as_str(),
            Resume::Parameter(index) => parameters.get(*index)?.try_as_str()??,
        };
        Some(position).filter(|position| !position.is_empty())
    }

    /// The types with which the query is planned for these parameters.
    pub fn types_of(&self, parameters: &[ScalarValue]) -> Vec<Option<DataType>> {
        self.with_option_types(super::query::types_of(parameters))
    }

    /// Adds the types of the parameters outside the query to those that the client has given.
    pub fn with_option_types(&self, mut given: Vec<Option<DataType>>) -> Vec<Option<DataType>> {
        super::query::give_position(self.as_of.as_ref(), &mut given);
        if let Some(Resume::Parameter(index)) = self.resume {
            given.resize(given.len().max(index + 1), None);
            given[index] = Some(DataType::Utf8);
        }
        given
    }
}

fn resume_value(words: &mut TokenCursor<'_>) -> Resume {
    let value = words.peek().and_then(|word| match &word.token {
        Token::SingleQuotedString(text) => Some(Resume::Position(text.clone())),
        Token::Placeholder(name) => parameter_index(name).map(Resume::Parameter),
        _ => None,
    });
    if value.is_some() {
        words.advance();
    } else {
        words.accept(&["NULL"]);
    }
    value.unwrap_or(Resume::Position(String::new()))
}

fn from(words: &mut TokenCursor<'_>) -> Result<AsOf, SqlError> {
    let is_lsn = words.accept(&["LSN"]);
    if !is_lsn {
        words.expect("TIMESTAMP")?;
    }
    let start = words.byte();
    let mut end = start;
    while !words.is_end() && !words.sees(&["WITH"]) {
        end = words.advance().map_or(end, |word| word.end);
    }
    if end == start {
        return Err(words.unexpected("an LSN"));
    }
    let expression = words.text[start..end].trim().to_owned();
    Ok(if is_lsn { AsOf::Lsn(expression) } else { AsOf::Timestamp(expression) })
}

fn parse_options(words: &mut TokenCursor<'_>, resume: &mut Option<Resume>) -> Result<SubscribeOptions, SqlError> {
    let mut options = SubscribeOptions { snapshot: true, progress: false };
    words.expect_token(&Token::LParen)?;
    loop {
        let start = words.byte();
        let name = words.identifier()?;
        words.accept_token(&Token::Eq);
        let on = if words.accept_any(&["FALSE", "OFF"]) {
            false
        } else {
            let _ = words.accept_any(&["TRUE", "ON"]);
            true
        };
        match name.as_str() {
            "snapshot" => options.snapshot = on,
            "progress" => options.progress = on,
            "resume" => *resume = on.then(|| resume_value(words)),
            _ => {
                let error = SqlError::invalid_parameter(format!("SUBSCRIBE has no option \"{name}\""));
                return Err(error
                    .with_hint("the options are SNAPSHOT, PROGRESS and RESUME")
                    .at_byte(words.text, start));
            }
        }
        if !words.accept_token(&Token::Comma) {
            break;
        }
    }
    words.expect_token(&Token::RParen)?;
    Ok(options)
}
