//! Parses the name of a user or a role, as `GRANT … TO`, `OWNER TO` and `CREATE POLICY … TO` have it. It can also be
//! `PUBLIC`, `CURRENT_USER` or `SESSION_USER`. The session replaces the last two when the statement runs.

use daybook_text::{Token, TokenCursor, sqlstate};

use crate::SqlError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// `*` is PUBLIC, as in access rules.
    Named(String),
    Current,
    Session,
}

impl RoleName {
    /// Reads a keyword, an identifier or a string. Fails for a name that is empty or has a control character.
    pub fn parse(words: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        if words.accept_any(&["CURRENT_USER", "CURRENT_ROLE"]) {
            return Ok(Self::Current);
        }
        if words.accept(&["SESSION_USER"]) {
            return Ok(Self::Session);
        }
        if words.accept(&["ANONYMOUS"]) {
            return Ok(Self::Named("ANONYMOUS".to_owned()));
        }

        let name = if words.peek_string().is_some() { words.string()? } else { words.identifier()? };
        if name.is_empty() || name.contains(char::is_control) {
            return Err(SqlError::new(sqlstate::RESERVED_NAME, format!("{name:?} is not a role name")));
        }
        Ok(Self::Named(if name == "public" { "*".to_owned() } else { name }))
    }

    /// Reads one or more names, which commas separate.
    pub fn parse_list(words: &mut TokenCursor<'_>) -> Result<Vec<Self>, SqlError> {
        let mut names = vec![Self::parse(words)?];
        while words.accept_token(&Token::Comma) {
            names.push(Self::parse(words)?);
        }
        Ok(names)
    }
}
