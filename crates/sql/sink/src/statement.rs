//! Reads the statements about sinks.
//!
//! ```sql
//! CREATE SINK [IF NOT EXISTS] name FROM relation | TOPIC t | (query) INTO kind [CONNECTION c] [(option = value, …)];
//! ALTER SINK name PAUSE | RESUME | RELOAD | SET [CONNECTION c] (option = value, …) | RESET (option, …);
//! ALTER SINK name RETRY [id | ALL] | SKIP id | SKIP ALL;
//! DROP SINK [IF EXISTS] name;
//! VERIFY SINK name [REPAIR];
//! WAIT FOR SINK name [TOKEN 'token' | TOKEN $1] [TIMEOUT milliseconds];
//! ```

use std::str::FromStr;
use std::time::Duration;

use daybook_options::{read_connector_options, read_option_names};
use daybook_text::{QualifiedName, SqlError, Token, TokenCursor, tokenize};

use crate::{SinkDefinition, SinkInput, SinkOptions};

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
        /// The name after `FROM`, if the input is a relation.
        relation: Option<QualifiedName>,
    },
    Alter(SinkAlteration),
    Drop {
        if_exists: bool,
    },
    /// The id of a parked row, or `None` for all.
    Retry(Option<u64>),
    Skip(Option<u64>),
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
    /// Returns `None` if the words begin another kind of statement.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        let (name, action) = if words.accept(&["CREATE", "SINK"]) {
            let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
            let mut input = words.clone();
            let definition = Box::new(read_definition(&mut words)?);

            input.identifier().and_then(|_| input.expect("FROM"))?;
            let relation = matches!(definition.input, SinkInput::Relation(_)).then(|| input.name()).transpose()?;
            (definition.name.clone(), SinkAction::Create { definition, if_not_exists, relation })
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
        words.expect_end().map(|()| sink)
    }
}

/// What follows `FROM`, and nothing else.
pub(crate) fn parse_input(text: &str) -> Result<SinkInput, SqlError> {
    let tokens = tokenize(text)?;
    let mut words = TokenCursor::new(text, &tokens);
    read_input(&mut words).and_then(|input| words.expect_end().map(|()| input))
}

fn read_definition(words: &mut TokenCursor<'_>) -> Result<SinkDefinition, SqlError> {
    let name = words.identifier()?;
    words.expect("FROM").map_err(|error| error.with_hint("write CREATE SINK name FROM …; the name has no schema"))?;
    let input = read_input(words)?;
    words.expect("INTO").map_err(|error| error.with_hint("write FROM name, FROM TOPIC name, or FROM (SELECT …)"))?;
    let kind = words.identifier()?;

    let with_form =
        |error: SqlError| error.with_hint("write INTO kind (option = 'value', …), as in INTO TOPIC (topic = 't')");
    let options = if words.is_end() { Vec::new() } else { read_connector_options(words).map_err(with_form)? };
    let options = options.into_iter().map(|(name, value, _)| (name, value));
    SinkDefinition::new(name, input, &kind, options.collect())
}

fn read_input(words: &mut TokenCursor<'_>) -> Result<SinkInput, SqlError> {
    if words.peek().is_some_and(|word| word.token == Token::LParen) {
        return Ok(SinkInput::Query(words.parenthesized()?.0.to_owned()));
    }
    if !words.sees(&["TOPIC", "INTO"]) && words.accept(&["TOPIC"]) {
        return if words.peek_string().is_some() { words.string() } else { words.dotted() }.map(SinkInput::Topic);
    }
    words.relation_name().map(SinkInput::Relation)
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
    } else {
        return Err(words.unexpected("PAUSE, RESUME, RELOAD, SET, RESET, RENAME TO, RETRY or SKIP"));
    };
    Ok(SinkAction::Alter(alteration))
}

fn read_wait(words: &mut TokenCursor<'_>) -> Result<SinkAction, SqlError> {
    let token = match words.accept(&["TOKEN"]) {
        false => WaitToken::Latest,
        true if words.accept_token(&Token::Placeholder("$1".to_owned())) => WaitToken::Parameter,
        true => WaitToken::Literal(words.string()?),
    };

    let timeout_ms = words.accept(&["TIMEOUT"]).then(|| read_number::<u32>(words, "milliseconds")).transpose()?;
    Ok(SinkAction::Wait { token, timeout: timeout_ms.map(|ms| Duration::from_millis(ms.into())) })
}

fn read_parked_row(words: &mut TokenCursor<'_>) -> Result<Option<u64>, SqlError> {
    (!words.accept(&["ALL"])).then(|| read_number(words, "the id of a parked row, or ALL")).transpose()
}

fn read_number<T: FromStr>(words: &mut TokenCursor<'_>, expected: &str) -> Result<T, SqlError> {
    let error = words.unexpected(expected);
    words.literal().ok().and_then(|text| text.parse().ok()).ok_or(error)
}
