//! Parses `SET`, `SHOW` and `RESET` for the settings of a session, including PostgreSQL's special forms such as
//! `SET TIME ZONE`. The result has the name and the value as text. The session checks whether that setting exists and
//! accepts the value.

use daybook_query::SqlError;
use daybook_text::{Token, TokenCursor, quoted};

use super::{Kind, Modes, TransactionStatement};
use crate::ROLE;

/// A statement about settings or other session state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingStatement {
    /// `None` as value: the default. `local`: until the transaction ends.
    Set {
        name: String,
        value: Option<String>,
        local: bool,
    },
    Reset(Option<String>),
    Show(String),
    ShowAll,
    Deallocate(Option<String>),
    DiscardAll,
}

pub fn parse(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    if words.accept(&["SHOW"]) {
        return show(words).map(Kind::Setting);
    }
    if words.accept(&["RESET", "SESSION", "AUTHORIZATION"]) {
        return words.expect_end().map(|()| Kind::SetSessionUser("default".to_owned()));
    }
    if words.accept(&["RESET"]) {
        let name = if words.accept(&["ALL"]) { None } else { Some(name(&mut words)?) };
        words.expect_end()?;
        return Ok(Kind::Setting(SettingStatement::Reset(name)));
    }
    words.expect("SET")?;
    set(words)
}

fn show(mut words: TokenCursor<'_>) -> Result<SettingStatement, SqlError> {
    if words.accept(&["ALL"]) {
        words.expect_end()?;
        return Ok(SettingStatement::ShowAll);
    }
    let name = name(&mut words)?;
    words.expect_end()?;
    Ok(SettingStatement::Show(name))
}

/// A setting's name, some of which are several words.
fn name(words: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    if words.accept(&["TIME", "ZONE"]) {
        return Ok("timezone".to_owned());
    }
    if words.accept(&["TRANSACTION", "ISOLATION", "LEVEL"]) {
        return Ok("transaction_isolation".to_owned());
    }
    if words.accept(&["SESSION", "AUTHORIZATION"]) {
        return Ok("session_authorization".to_owned());
    }
    words.dotted()
}

fn set(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    if words.accept(&["SESSION", "CHARACTERISTICS", "AS", "TRANSACTION"]) {
        return Ok(Kind::Transaction(TransactionStatement::SetDefault(Modes::parse(words)?)));
    }
    if words.accept(&["TRANSACTION"]) && !words.sees(&["SNAPSHOT"]) {
        return Ok(Kind::Transaction(TransactionStatement::Set(Modes::parse(words)?)));
    }
    if words.sees(&["SNAPSHOT"]) {
        return Err(SqlError::unsupported("SET TRANSACTION SNAPSHOT is not supported")
            .with_hint("to read the same state in several sessions, use the same AS OF LSN in each query"));
    }
    if words.sees(&["CONSTRAINTS"]) {
        return Ok(Kind::Nothing { tag: "SET" });
    }
    if words.accept(&["SESSION", "AUTHORIZATION"]) {
        let _ = words.accept(&["TO"]) || words.accept_token(&Token::Eq);
        return Ok(Kind::SetSessionUser(super::grant::name(&mut words)?));
    }
    let local = words.accept(&["LOCAL"]);
    if !local {
        words.accept(&["SESSION"]);
    }
    // A name with a period, as in `SET role.x = 1`, is a setting of the application, and not `SET ROLE`.
    let is_of_application = words.remaining().get(1).is_some_and(|word| word.token == Token::Period);
    if !is_of_application && words.accept(&["ROLE"]) {
        let _ = words.accept(&["TO"]) || words.accept_token(&Token::Eq);
        let value = if words.accept(&["DEFAULT"]) { None } else { Some(super::grant::name(&mut words)?) };
        words.expect_end()?;
        return Ok(Kind::Setting(SettingStatement::Set { name: ROLE.to_owned(), value, local }));
    }
    if words.accept(&["NAMES"]) {
        let value = Some(words.value()?);
        return Ok(Kind::Setting(SettingStatement::Set { name: "client_encoding".to_owned(), value, local }));
    }
    if words.accept(&["SCHEMA"]) || words.accept(&["search_path"]) {
        let _ = words.accept(&["TO"]) || words.accept_token(&Token::Eq);
        let value = if words.accept(&["DEFAULT"]) { None } else { Some(schemas(&mut words)?) };
        words.expect_end()?;
        return Ok(Kind::Setting(SettingStatement::Set { name: "search_path".to_owned(), value, local }));
    }
    let is_zone = words.sees(&["TIME", "ZONE"]);
    let name = name(&mut words)?;
    if !(is_zone || words.accept_token(&Token::Eq) || words.accept(&["TO"])) {
        return Err(words.unexpected("TO or ="));
    }
    let value = value(&mut words)?;
    words.expect_end()?;
    Ok(Kind::Setting(SettingStatement::Set { name, value, local }))
}

/// A string can also contain the whole list, as it does in the parameters of a connection.
fn schemas(words: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    let mut schemas = Vec::new();
    while schemas.is_empty() || words.accept_token(&Token::Comma) {
        let is_list = words.peek_string().is_some_and(|text| text.contains([',', '"']));
        schemas.push(if is_list { words.string()? } else { quoted(&super::grant::name(words)?) });
    }
    Ok(schemas.join(", "))
}

fn value(words: &mut TokenCursor<'_>) -> Result<Option<String>, SqlError> {
    if words.accept(&["DEFAULT"]) || words.accept(&["LOCAL"]) {
        return Ok(None);
    }
    if words.accept(&["INTERVAL"]) {
        let value = words.value()?;
        // INTERVAL '+02:00' HOUR TO MINUTE
        while words.accept_any(&["HOUR", "TO", "MINUTE"]) {}
        return Ok(Some(value));
    }
    let mut value = words.value()?;
    while words.accept_token(&Token::Comma) {
        value.push_str(", ");
        value.push_str(&words.value()?);
    }
    Ok(Some(value))
}
