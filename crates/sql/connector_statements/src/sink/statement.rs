//! Parses the statements about sinks. A *sink* continuously sends a table, a view or a topic to another system. Only
//! the syntax and the options of all sinks are checked here; the session executes the statements.
//!
//! ```sql
//! CREATE [OR REPLACE] SINK [IF NOT EXISTS] name FROM relation | TOPIC t | (query) INTO kind [CONNECTION c] [(option = value, …)]
//!   [WITH (members = 'label')];
//! CREATE SINK [IF NOT EXISTS] name FROM SOURCE s | SCHEMA s | (relation, …) INTO …;
//! ALTER SINK name PAUSE | RESUME | RELOAD | SET [CONNECTION c] (option = value, …) | RESET (option, …);
//! ALTER SINK name RETRY [id | ALL] | SKIP id | SKIP ALL;
//! ALTER SINK name FINISH [TIMEOUT milliseconds];
//! DROP SINK [IF EXISTS] name;
//! VERIFY SINK name [REPAIR];
//! WAIT FOR SINK name [TOKEN 'token' | TOKEN $1] [TIMEOUT milliseconds];
//! ```
//!
//! `SinkDefinition` (in `definition.rs`) is the result of `CREATE SINK`. The log stores it as its statement, followed
//! by the clauses `ID`, `RELOADS` and `BOUND`, which only `SinkDefinition::parse` accepts. `RELOAD` sends all rows
//! again. `RETRY` and `SKIP` apply to *parked* rows, which the sink has set aside because it could not deliver them. A
//! *token* identifies a write in the log.

use std::str::FromStr;
use std::time::Duration;

use daybook_text::{QualifiedName, SqlError, Token, TokenCursor, tokenize};

use crate::options::{read_connector_options, read_option_names, refuse_encrypted};
use crate::sink::{ExcludedTable, SinkDefinition, SinkInput, SinkOptions};

/// A statement about the sink `name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkStatement {
    pub name: String,
    pub action: SinkAction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkAction {
    Create {
        definition: Box<SinkDefinition>,
        if_not_exists: bool,
        or_replace: bool,
        /// The names after `FROM`, if the input is a relation or a list.
        relations: Vec<QualifiedName>,
    },
    Alter(SinkAlteration),
    Drop {
        if_exists: bool,
    },
    /// The id of a parked row, or `None` for all.
    Retry(Option<u64>),
    Skip(Option<u64>),
    Finish {
        timeout: Option<Duration>,
    },
    Verify {
        repair: bool,
    },
    Wait {
        token: WaitToken,
        timeout: Option<Duration>,
    },
}

/// A change to the stored definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkAlteration {
    Pause,
    Resume,
    Reload,
    Set(SinkOptions),
    Reset(Vec<String>),
}

/// The write for which `WAIT FOR SINK` waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitToken {
    /// The last one before the statement.
    Latest,
    Literal(String),
    /// `$1`
    Parameter,
}

impl SinkStatement {
    /// Parses a statement about a sink. Returns `None` if the words begin another kind of statement.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        let or_replace = words.accept(&["CREATE", "OR", "REPLACE", "SINK"]);
        let (name, action) = if or_replace || words.accept(&["CREATE", "SINK"]) {
            let if_not_exists = !or_replace && words.accept(&["IF", "NOT", "EXISTS"]);
            // The input is read a second time from this copy, because the definition does not keep its names as they
            // were written.
            let mut input = words.clone();
            let definition = Box::new(read_definition(&mut words)?);

            input.identifier().and_then(|_| input.expect("FROM"))?;
            let relations = match definition.input {
                SinkInput::Relation(_) => vec![input.name()?],
                _ => accept_list(&mut input).unwrap_or_default(),
            };
            (definition.name.clone(), SinkAction::Create { definition, if_not_exists, or_replace, relations })
        } else if words.accept(&["ALTER", "SINK"]) {
            (words.identifier()?, read_alteration(&mut words)?)
        } else if words.accept(&["DROP", "SINK"]) {
            let if_exists = words.accept(&["IF", "EXISTS"]);
            (words.identifier()?, SinkAction::Drop { if_exists })
        } else if words.accept(&["VERIFY", "SINK"]) {
            (words.identifier()?, SinkAction::Verify { repair: words.accept(&["REPAIR"]) })
        } else if words.accept(&["WAIT", "FOR", "SINK"]) {
            (words.identifier()?, read_wait(&mut words)?)
        } else {
            return Ok(None);
        };

        match &action {
            SinkAction::Create { definition, .. } => refuse_encrypted(definition.options.values())?,
            SinkAction::Alter(SinkAlteration::Set(options)) => refuse_encrypted(options.values().values())?,
            _ => {}
        }
        words.expect_end()?;
        Ok(Some(Self { name, action }))
    }

    /// Whether the text of the statement can contain a secret.
    pub fn has_options(&self) -> bool {
        matches!(self.action, SinkAction::Create { .. } | SinkAction::Alter(SinkAlteration::Set(_)))
    }
}

impl SinkDefinition {
    /// Parses the output of [`Self::text`].
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let tokens = tokenize(text)?;
        let mut words = TokenCursor::new(text, &tokens);
        words.expect_all(&["CREATE", "SINK"])?;
        let mut sink = read_definition(&mut words)?;

        if words.accept(&["ID"]) {
            sink.id = words.string()?.parse().map_err(|_| words.unexpected("a UUID"))?;
            words.expect("RELOADS")?;
            sink.reloads = words.literal()?.parse().map_err(|_| words.unexpected("a number"))?;
        }
        if words.accept(&["BOUND"]) {
            sink.bound = serde_json::from_str(&words.string()?).map_err(|_| words.unexpected("a JSON object"))?;
        }
        words.expect_end().map(|()| sink)
    }
}

/// The value of the option `exclude_tables`.
pub(crate) fn parse_excluded_tables(text: &str) -> Result<Vec<ExcludedTable>, SqlError> {
    let invalid = || SqlError::invalid_parameter("exclude_tables must list tables, as in 'sessions, audit.log'");
    let tokens = tokenize(text).map_err(|_| invalid())?;
    let mut words = TokenCursor::new(text, &tokens);

    let names = read_names(&mut words).ok().filter(|_| words.is_end()).ok_or_else(invalid)?;
    Ok(names.into_iter().map(|name| ExcludedTable { schema: name.schema, table: name.name }).collect())
}

fn read_definition(words: &mut TokenCursor<'_>) -> Result<SinkDefinition, SqlError> {
    let name = words.identifier()?;
    words.expect("FROM").map_err(|error| error.with_hint("write CREATE SINK name FROM …; the name has no schema"))?;
    let input = read_input(words)?;
    let inputs = "after FROM, write a name, (name, …), (SELECT …), TOPIC name, SOURCE name or SCHEMA name";
    words.expect("INTO").map_err(|error| error.with_hint(inputs))?;
    let kind = words.identifier()?;

    let with_form =
        |error: SqlError| error.with_hint("write INTO kind (option = 'value', …), as in INTO TOPIC (topic = 't')");
    let has_options = !words.is_end() && !words.sees(&["WITH"]);
    let mut options = if has_options { read_connector_options(words).map_err(with_form)? } else { Vec::new() };
    if words.accept(&["WITH"]) {
        let at = words.position();
        let given = read_connector_options(words).map_err(with_form)?;
        if given.iter().any(|(name, ..)| name != "members") {
            return Err(with_form(SqlError::syntax("only the option members can follow WITH").at(at)));
        }
        options.extend(given);
    }
    let options = options.into_iter().map(|(name, value, _)| (name, value));
    SinkDefinition::new(name, input, &kind, options.collect())
}

fn read_input(words: &mut TokenCursor<'_>) -> Result<SinkInput, SqlError> {
    if let Some(names) = accept_list(words) {
        return Ok(SinkInput::Tables(names.iter().map(QualifiedName::stored).collect()));
    }
    if let Some(name) = accept_named(words, "SOURCE") {
        return Ok(SinkInput::Source(name));
    }
    if let Some(name) = accept_named(words, "SCHEMA") {
        return Ok(SinkInput::Schema(name));
    }
    if words.peek().is_some_and(|word| word.token == Token::LParen) {
        return Ok(SinkInput::Query(words.parenthesized()?.0.to_owned()));
    }
    if !words.sees(&["TOPIC", "INTO"]) && words.accept(&["TOPIC"]) {
        return if words.peek_string().is_some() { words.string() } else { words.dotted() }.map(SinkInput::Topic);
    }
    words.relation_name().map(SinkInput::Relation)
}

/// Consumes `(name, …)`. Anything else in parentheses is a query.
fn accept_list(words: &mut TokenCursor<'_>) -> Option<Vec<QualifiedName>> {
    let mut rest = words.clone();
    rest.expect_token(&Token::LParen).ok()?;
    let names = read_names(&mut rest).ok()?;
    rest.expect_token(&Token::RParen).ok()?;

    *words = rest;
    Some(names)
}

/// Consumes `keyword name`. If no name follows, the keyword is itself the name of a relation or of its schema.
fn accept_named(words: &mut TokenCursor<'_>, keyword: &str) -> Option<String> {
    let mut rest = words.clone();
    if !rest.accept(&[keyword]) || rest.sees(&["INTO"]) {
        return None;
    }
    let name = rest.identifier().ok()?;

    *words = rest;
    Some(name)
}

fn read_names(words: &mut TokenCursor<'_>) -> Result<Vec<QualifiedName>, SqlError> {
    let mut names = vec![words.name()?];
    while words.accept_token(&Token::Comma) {
        names.push(words.name()?);
    }
    Ok(names)
}

fn read_alteration(words: &mut TokenCursor<'_>) -> Result<SinkAction, SqlError> {
    let alteration = if words.accept(&["PAUSE"]) {
        SinkAlteration::Pause
    } else if words.accept(&["RESUME"]) {
        SinkAlteration::Resume
    } else if words.accept(&["RELOAD"]) {
        SinkAlteration::Reload
    } else if words.accept(&["SET"]) {
        SinkAlteration::Set(read_connector_options(words)?.into_iter().map(|(name, value, _)| (name, value)).collect())
    } else if words.accept(&["RESET"]) {
        SinkAlteration::Reset(read_option_names(words)?)
    } else if words.accept(&["RETRY"]) {
        return if words.is_end() { Ok(None) } else { read_parked_row(words) }.map(SinkAction::Retry);
    } else if words.accept(&["SKIP"]) {
        return read_parked_row(words).map(SinkAction::Skip);
    } else if words.accept(&["FINISH"]) {
        return Ok(SinkAction::Finish { timeout: read_timeout(words)? });
    } else {
        return Err(words.unexpected("PAUSE, RESUME, RELOAD, SET, RESET, RENAME TO, RETRY, SKIP or FINISH"));
    };
    Ok(SinkAction::Alter(alteration))
}

fn read_wait(words: &mut TokenCursor<'_>) -> Result<SinkAction, SqlError> {
    let token = match words.accept(&["TOKEN"]) {
        false => WaitToken::Latest,
        true if words.accept_token(&Token::Placeholder("$1".to_owned())) => WaitToken::Parameter,
        true => WaitToken::Literal(words.string()?),
    };
    Ok(SinkAction::Wait { token, timeout: read_timeout(words)? })
}

fn read_timeout(words: &mut TokenCursor<'_>) -> Result<Option<Duration>, SqlError> {
    let timeout_ms = words.accept(&["TIMEOUT"]).then(|| read_number::<u32>(words, "milliseconds")).transpose()?;
    Ok(timeout_ms.map(|ms| Duration::from_millis(ms.into())))
}

fn read_parked_row(words: &mut TokenCursor<'_>) -> Result<Option<u64>, SqlError> {
    (!words.accept(&["ALL"])).then(|| read_number(words, "the id of a parked row, or ALL")).transpose()
}

fn read_number<T: FromStr>(words: &mut TokenCursor<'_>, expected: &str) -> Result<T, SqlError> {
    let error = words.unexpected(expected);
    words.literal().ok().and_then(|text| text.parse().ok()).ok_or(error)
}
