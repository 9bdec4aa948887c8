//! The syntax of CREATE FUNCTION and CREATE AGGREGATE.

use datafusion::sql::sqlparser::ast::DataType;
use daybook_text::{Token, TokenCursor, sqlstate, tokenize};

use crate::{SqlError, StoredQuery};

/// As in PostgreSQL.
const PARAMETERS_MAX: usize = 100;

/// A function or an aggregate that a user defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateFunction {
    pub name: String,
    pub or_replace: bool,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) returns: DataType,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parameter {
    pub name: Option<String>,
    pub data_type: DataType,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// A strict function returns NULL if an argument is NULL.
    Scalar {
        select: StoredQuery,
        is_strict: bool,
    },
    Aggregate {
        step: String,
        initial_value: Option<String>,
    },
}

impl CreateFunction {
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        Self::parse_words(TokenCursor::new(text, &tokenize(text)?))
    }

    pub fn parse_words(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect("CREATE")?;
        let or_replace = words.accept(&["OR", "REPLACE"]);
        let is_aggregate = words.accept(&["AGGREGATE"]);
        if !is_aggregate {
            words.expect("FUNCTION")?;
        }

        let (name, parameters) = (words.relation_name()?, parameters(&mut words)?);
        if is_aggregate && parameters.is_empty() {
            return Err(invalid("an aggregate needs at least one parameter"));
        }

        let (returns, body) = if is_aggregate { aggregate(words)? } else { scalar(words)? };
        Ok(Self { name, or_replace, parameters, returns, body })
    }

    pub(crate) fn name_in_schema(&self) -> &str {
        self.name.split_once('.').map_or(&self.name, |(_, name)| name)
    }

    /// The name under which a function is stored and authorized, so that a table can have the same name.
    pub fn definition_name(function: &str) -> String {
        format!("{function}()")
    }

    /// Reads `name [(types)]` and returns the name of the definition. Functions are not overloaded, so the types are ignored.
    pub fn parse_reference(words: &mut TokenCursor<'_>) -> Result<String, SqlError> {
        let name = words.relation_name()?;
        if words.peek().is_some_and(|word| word.token == Token::LParen) {
            parameters(words)?;
        }
        Ok(Self::definition_name(&name))
    }

    pub fn is_aggregate(&self) -> bool {
        matches!(self.body, Body::Aggregate { .. })
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message)
}

fn parameters(words: &mut TokenCursor<'_>) -> Result<Vec<Parameter>, SqlError> {
    words.expect_token(&Token::LParen)?;
    let mut parameters: Vec<Parameter> = Vec::new();
    while !words.accept_token(&Token::RParen) {
        if !parameters.is_empty() {
            words.expect_token(&Token::Comma)?;
        }
        if parameters.len() == PARAMETERS_MAX {
            return Err(invalid(format!("a function can have at most {PARAMETERS_MAX} parameters")));
        }
        if words.sees(&["OUT"]) || words.sees(&["INOUT"]) || words.sees(&["VARIADIC"]) {
            return Err(words.unexpected("an input parameter"));
        }

        words.accept(&["IN"]);
        let mut ahead = words.clone();
        let is_only_type = ahead.data_type().is_ok()
            && ahead.peek().is_some_and(|word| matches!(word.token, Token::Comma | Token::RParen));
        let name = if is_only_type { None } else { Some(words.identifier()?) };
        if let Some(name) = name.as_ref().filter(|_| parameters.iter().any(|other| other.name == name)) {
            return Err(invalid(format!("parameter name \"{name}\" is used more than once")));
        }
        parameters.push(Parameter { name, data_type: words.data_type()? });
    }
    Ok(parameters)
}

fn scalar(mut words: TokenCursor<'_>) -> Result<(DataType, Body), SqlError> {
    words.expect("RETURNS")?;
    if words.accept_any(&["TABLE", "SETOF"]) {
        return Err(SqlError::unsupported("a function cannot return rows").with_hint("use CREATE VIEW"));
    }
    let returns = words.data_type()?;

    let (mut select, mut is_strict) = (None, false);
    while !words.is_end() {
        if select.is_none() && words.accept(&["RETURN"]) {
            select = Some(format!("SELECT {}", words.rest()));
            break;
        } else if select.is_none() && words.accept(&["AS"]) {
            select = Some(words.string()?.trim_end().trim_end_matches(';').to_owned());
        } else if words.accept(&["LANGUAGE"]) {
            let language = words.literal()?;
            if !language.eq_ignore_ascii_case("sql") {
                let error = SqlError::unsupported(format!("language \"{language}\" is not supported"));
                return Err(error.with_hint("use LANGUAGE SQL"));
            }
        } else if words.accept(&["STRICT"]) || words.accept(&["RETURNS", "NULL", "ON", "NULL", "INPUT"]) {
            is_strict = true;
        } else if !accept_option_without_effect(&mut words) {
            return Err(words.unexpected("LANGUAGE SQL, AS or RETURN"));
        }
    }

    let select = select.ok_or_else(|| words.unexpected("AS or RETURN"))?;
    Ok((returns, Body::Scalar { select: StoredQuery::new(&select), is_strict }))
}

/// Volatility follows from the body, whatever is declared.
fn accept_option_without_effect(words: &mut TokenCursor<'_>) -> bool {
    words.accept_any(&["IMMUTABLE", "STABLE", "VOLATILE"])
        || words.accept(&["PARALLEL", "SAFE"])
        || words.accept(&["CALLED", "ON", "NULL", "INPUT"])
}

fn aggregate(mut words: TokenCursor<'_>) -> Result<(DataType, Body), SqlError> {
    let (mut step, mut state, mut initial_value) = (None, None, None);
    words.expect_token(&Token::LParen)?;
    loop {
        let option = words.identifier()?;
        words.expect_token(&Token::Eq)?;
        match option.as_str() {
            "sfunc" => step = Some(words.relation_name()?),
            "stype" => state = Some(words.data_type()?),
            "initcond" => initial_value = Some(words.value()?),
            _ => {
                let error = SqlError::unsupported(format!("the aggregate option \"{option}\" is not supported"));
                return Err(error.with_hint("use SFUNC, STYPE and INITCOND"));
            }
        }
        if !words.accept_token(&Token::Comma) {
            break;
        }
    }
    words.expect_token(&Token::RParen)?;
    words.expect_end()?;

    let (step, state) = step.zip(state).ok_or_else(|| invalid("an aggregate needs SFUNC and STYPE"))?;
    Ok((state, Body::Aggregate { step, initial_value }))
}
