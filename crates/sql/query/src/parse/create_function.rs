//! Parses and prints CREATE FUNCTION and CREATE AGGREGATE.

use std::ops::Range;

use datafusion::sql::sqlparser::ast::DataType;
use daybook_text::{PUBLIC, QualifiedName, Scope, Token, TokenCursor, sqlstate, stored_name, tokenize, written_name};

use crate::{SchemaSearch, SqlError, StoredQuery};

/// As in PostgreSQL.
const PARAMETERS_MAX: usize = 100;

/// A function or an aggregate that a user defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateFunction {
    pub name: String,
    pub written_name: QualifiedName,
    pub or_replace: bool,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) returns: DataType,
    pub(crate) body: Body,
    scope: Scope,
    parts: Parts,
}

/// The whole text, in order, as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Parts {
    head: String,
    name: String,
    before_body: String,
    /// The clause with the expression, or the name of the SFUNC of an aggregate.
    body: String,
    after_body: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parameter {
    pub name: Option<String>,
    pub data_type: DataType,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// A strict function returns NULL if an argument is NULL.
    Scalar { select: StoredQuery, is_strict: bool },
    Aggregate {
        /// The stored name of the SFUNC.
        step: String,
        written_step: QualifiedName,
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

        let written_name = words.name()?;
        let name_text = words.text_since(written_name.byte);
        let parameters = parameters(&mut words)?;
        if is_aggregate && parameters.is_empty() {
            return Err(invalid("an aggregate needs at least one parameter"));
        }

        let text = words.text;
        let (returns, body, bytes) = if is_aggregate { aggregate(words)? } else { scalar(words)? };
        let parts = Parts {
            head: text[..written_name.byte].to_owned(),
            name: name_text.to_owned(),
            before_body: text[written_name.byte + name_text.len()..bytes.start].to_owned(),
            after_body: text[bytes.end..].to_owned(),
            body: text[bytes].to_owned(),
        };
        let name = written_name.stored();
        let scope = Scope::default();
        Ok(Self { name, written_name, or_replace, parameters, returns, body, scope, parts })
    }

    /// The statement. Its names need [`Self::scope`].
    pub fn text(&self) -> String {
        self.parts.printed()
    }

    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The scope that a client's statement has with the search path of its session.
    pub fn scope_in(&self, path: &dyn SchemaSearch) -> Scope {
        match &self.body {
            Body::Scalar { select, .. } => select.scope_in(path),
            Body::Aggregate { written_step: QualifiedName { schema, name, .. }, .. } => {
                let found = path.schema_of_function(name).filter(|found| schema.is_none() && *found != PUBLIC);
                let functions = found.map(|found| (name.clone(), found.to_owned())).into_iter().collect();
                Scope { functions, ..Scope::default() }
            }
        }
    }

    #[must_use]
    pub fn with_scope(mut self, scope: Scope) -> Self {
        match &mut self.body {
            Body::Scalar { select, .. } => *select = select.with_scope(scope.clone()),
            Body::Aggregate { step, written_step: QualifiedName { schema, name, .. }, .. } => {
                *step = match scope.function(schema.as_deref(), name) {
                    Some((schema, name)) => stored_name(Some(&schema), &name),
                    None => stored_name(schema.as_deref(), name),
                };
            }
        }
        Self { scope, ..self }
    }

    /// The same function with another name. `name` is a schema and a name in it.
    pub fn with_name(&self, name: (&str, &str)) -> Result<Self, SqlError> {
        if stored_name(Some(name.0), name.1) == self.name {
            return Ok(self.clone());
        }
        Ok(Parts { name: written_name(name), ..self.parts.clone() }.parsed()?.with_scope(self.scope.clone()))
    }

    /// The function as it is shown: with the current names of the functions that it calls, and so without a scope.
    pub fn spelled(&self) -> Result<Self, SqlError> {
        let body = match &self.body {
            _ if self.scope.is_empty() => return Ok(self.clone()),
            Body::Scalar { select, .. } => format!("AS '{}'", select.spelled().text().replace('\'', "''")),
            Body::Aggregate { written_step: QualifiedName { schema, name, .. }, .. } => {
                match self.scope.function(schema.as_deref(), name) {
                    Some((schema, name)) => written_name((&schema, &name)),
                    None => self.parts.body.clone(),
                }
            }
        };
        Parts { body, ..self.parts.clone() }.parsed()
    }

    /// Whether a call of either has the same result, because they differ only in how they are written.
    pub fn has_same_meaning(&self, other: &Self) -> bool {
        let body = |function: &Self| match &function.body {
            Body::Scalar { select, is_strict } => (Some(*is_strict), select.spelled().text().to_owned(), None),
            Body::Aggregate { step, initial_value, .. } => (None, step.clone(), initial_value.clone()),
        };
        (&self.name, &self.parameters, &self.returns) == (&other.name, &other.parameters, &other.returns)
            && body(self) == body(other)
    }

    pub(crate) fn name_in_schema(&self) -> &str {
        self.name.split_once('.').map_or(&self.name, |(_, name)| name)
    }

    /// The name under which a function is stored and authorized, so that a table can have the same name.
    pub fn definition_name(function: &str) -> String {
        format!("{function}()")
    }

    /// Reads `name [(types)]` and returns the name of the definition. Functions are not overloaded, so the types are ignored.
    pub fn parse_reference(words: &mut TokenCursor<'_>) -> Result<QualifiedName, SqlError> {
        let written = words.name()?;
        if words.peek().is_some_and(|word| word.token == Token::LParen) {
            parameters(words)?;
        }
        Ok(QualifiedName { name: Self::definition_name(&written.name), ..written })
    }

    pub fn is_aggregate(&self) -> bool {
        matches!(self.body, Body::Aggregate { .. })
    }
}

impl Parts {
    fn printed(&self) -> String {
        [&self.head, &self.name, &self.before_body, &self.body, &self.after_body].map(String::as_str).concat()
    }

    fn parsed(&self) -> Result<CreateFunction, SqlError> {
        CreateFunction::parse(&self.printed()).map_err(|error| SqlError { position: None, ..error })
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

/// Also returns the bytes of [`Parts::body`].
fn scalar(mut words: TokenCursor<'_>) -> Result<(DataType, Body, Range<usize>), SqlError> {
    words.expect("RETURNS")?;
    if words.accept_any(&["TABLE", "SETOF"]) {
        return Err(SqlError::unsupported("a function cannot return rows").with_hint("use CREATE VIEW"));
    }
    let returns = words.data_type()?;

    let mut select = None;
    let mut is_strict = false;
    while !words.is_end() {
        let start = words.byte();
        if select.is_none() && words.accept(&["RETURN"]) {
            select = Some((format!("SELECT {}", words.rest()), start..words.text.len()));
            break;
        } else if select.is_none() && words.accept(&["AS"]) {
            let body = words.string()?.trim_end().trim_end_matches(';').to_owned();
            select = Some((body, start..start + words.text_since(start).len()));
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

    let (select, bytes) = select.ok_or_else(|| words.unexpected("AS or RETURN"))?;
    // A rename changes the names in the body by its tokens.
    tokenize(&select).map_err(|error| SqlError { position: None, ..error })?;
    Ok((returns, Body::Scalar { select: StoredQuery::new(&select), is_strict }, bytes))
}

/// Volatility follows from the body, whatever is declared.
fn accept_option_without_effect(words: &mut TokenCursor<'_>) -> bool {
    words.accept_any(&["IMMUTABLE", "STABLE", "VOLATILE"])
        || words.accept(&["PARALLEL", "SAFE"])
        || words.accept(&["CALLED", "ON", "NULL", "INPUT"])
}

/// Also returns the bytes of [`Parts::body`].
fn aggregate(mut words: TokenCursor<'_>) -> Result<(DataType, Body, Range<usize>), SqlError> {
    let mut step = None;
    let mut state = None;
    let mut initial_value = None;
    words.expect_token(&Token::LParen)?;
    loop {
        let option = words.identifier()?;
        words.expect_token(&Token::Eq)?;
        match option.as_str() {
            "sfunc" => {
                let name = words.name()?;
                let bytes = name.byte..name.byte + words.text_since(name.byte).len();
                step = Some((name, bytes));
            }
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

    let ((written_step, bytes), state) =
        step.zip(state).ok_or_else(|| invalid("an aggregate needs SFUNC and STYPE"))?;
    Ok((state, Body::Aggregate { step: written_step.stored(), written_step, initial_value }, bytes))
}
