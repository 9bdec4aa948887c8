//! Parses the statements about connections. A *connection* is a named object with the address and the credentials of
//! another system, to which sources and sinks can refer. The log stores it as the text of its statement, which is
//! parsed here too.
//!
//! ```sql
//! CREATE CONNECTION [IF NOT EXISTS] name TO kind (option = value, …);
//! ALTER CONNECTION name [SET (option = value, …)] [RESET (option, …)];
//! ALTER CONNECTION name RENAME TO new_name;
//! DROP CONNECTION [IF EXISTS] name [RESTRICT | CASCADE];
//! ```
//!
//! `ConnectionDefinition` (in `connection.rs`) has the name, the kind of system and the options. In the stored text,
//! secrets are encrypted. A user's statement must not contain such values (`refuse_encrypted`), or a reader of a backup
//! could have a password sent to another address. `read_options` returns the name, the value and the position of each
//! option.

use daybook_text::{SqlError, Token, TokenCursor, tokenize};

use crate::options::{ConnectionDefinition, ConnectorOptions, read_option_names, read_options, refuse_encrypted};

/// A statement about the connection `name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStatement {
    pub name: String,
    pub action: ConnectionAction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionAction {
    Create { definition: ConnectionDefinition, if_not_exists: bool },
    Alter { set: ConnectorOptions, reset: Vec<String> },
    Rename { to: String },
    Drop { if_exists: bool, cascade: bool },
}

impl ConnectionStatement {
    /// Parses `CREATE`, `ALTER` or `DROP CONNECTION`. Returns `None` for other statements, and for `OWNER TO`, which
    /// one parser reads for all kinds of definitions.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        let (name, action) = if words.accept(&["CREATE", "CONNECTION"]) {
            let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
            let definition = read_definition(&mut words)?;
            refuse_encrypted(definition.options.values())?;
            (definition.name.clone(), ConnectionAction::Create { definition, if_not_exists })
        } else if words.accept(&["ALTER", "CONNECTION"]) {
            let name = words.identifier()?;
            if words.sees(&["OWNER"]) {
                return Ok(None);
            }
            (name, read_alteration(&mut words)?)
        } else if words.accept(&["DROP", "CONNECTION"]) {
            let if_exists = words.accept(&["IF", "EXISTS"]);
            let name = words.identifier()?;
            let cascade = !words.accept(&["RESTRICT"]) && words.accept(&["CASCADE"]);
            (name, ConnectionAction::Drop { if_exists, cascade })
        } else {
            return Ok(None);
        };

        words.expect_end()?;
        Ok(Some(Self { name, action }))
    }
}

impl ConnectionDefinition {
    /// Parses the output of [`Self::text`].
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let tokens = tokenize(text)?;
        let mut words = TokenCursor::new(text, &tokens);
        words.expect_all(&["CREATE", "CONNECTION"])?;
        read_definition(&mut words).and_then(|definition| words.expect_end().map(|()| definition))
    }
}

fn read_definition(words: &mut TokenCursor<'_>) -> Result<ConnectionDefinition, SqlError> {
    let with_form = |error: SqlError| error.with_hint("write CREATE CONNECTION name TO kind (option = 'value', …)");
    let name = words.identifier()?;
    words.expect("TO").map_err(with_form)?;
    let kind = words.identifier()?.to_ascii_lowercase();

    let options = read_options(words).map_err(with_form)?.into_iter().map(|(name, value, _)| (name, value));
    Ok(ConnectionDefinition { name, kind, options: options.collect() })
}

fn read_alteration(words: &mut TokenCursor<'_>) -> Result<ConnectionAction, SqlError> {
    if words.accept(&["RENAME", "TO"]) {
        return Ok(ConnectionAction::Rename { to: words.identifier()? });
    }
    if !words.sees(&["SET"]) && !words.sees(&["RESET"]) {
        return Err(words.unexpected("SET, RESET, RENAME TO or OWNER TO"));
    }

    let set = if words.accept(&["SET"]) { read_options(words)? } else { Vec::new() };
    refuse_encrypted(set.iter().map(|(_, value, _)| value))?;
    let reset = if words.accept(&["RESET"]) { read_option_names(words)? } else { Vec::new() };
    Ok(ConnectionAction::Alter { set: set.into_iter().map(|(name, value, _)| (name, value)).collect(), reset })
}

/// The options in the stored text of a connection, a source or a sink, in the form of [`read_options`].
pub(super) fn stored_options(definition: &str) -> Option<Vec<(String, String, usize)>> {
    // The options are the last list. The query of a sink comes before them.
    let tokens = tokenize(definition).ok()?;
    let start = tokens.iter().rposition(|word| word.token == Token::LParen)?;
    read_options(&mut TokenCursor::new(definition, &tokens[start..])).ok()
}
