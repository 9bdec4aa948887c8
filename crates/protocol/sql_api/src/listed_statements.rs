//! Enforces the claim `daybook_statements` of a JWT, which lists the only SQL texts that its holder may send.
//!
//! Privileges decide which data a statement reaches, but not what it costs. With this claim, the end users of an
//! application choose only the values of parameters.

use daybook_auth::Identity;
use daybook_session::SqlError;
use daybook_text::sqlstate;
use serde_json::Value;

const CLAIM: &str = "daybook_statements";

/// Fails if the client's token has the claim, and it is not a list that contains exactly `text`.
pub(crate) fn authorize(client: &Identity, text: &str) -> Result<(), SqlError> {
    match claim(client) {
        None => Ok(()),
        Some(Value::Array(listed)) if listed.iter().any(|each| each.as_str() == Some(text)) => Ok(()),
        Some(_) => {
            let message = format!("permission denied: this statement is not in the claim {CLAIM} of the token");
            Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
                .with_hint("send exactly a listed text, or let the issuer of the token list this one"))
        }
    }
}

/// Fails if the client's token has the claim, because reading a statement in the past can replay the log.
pub(crate) fn authorize_history(client: &Identity) -> Result<(), SqlError> {
    if claim(client).is_none() {
        return Ok(());
    }
    let message = format!("permission denied: a token with the claim {CLAIM} cannot run a statement in the past");
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("omit as_of_lsn, as_of_time_ms and rebuild"))
}

/// Fails if the client's token has the claim, because only the HTTP routes check it.
pub(crate) fn authorize_connection(client: &Identity) -> Result<(), SqlError> {
    if claim(client).is_none() {
        return Ok(());
    }
    let message = format!("a token with the claim {CLAIM} cannot use the SQL port");
    Err(SqlError::new(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, message)
        .with_hint("use POST /sql on the HTTP port"))
}

/// Claims that cannot be read allow no statement.
fn claim(client: &Identity) -> Option<Value> {
    match serde_json::from_str::<Value>(client.claims()?) {
        Ok(mut claims) => claims.get_mut(CLAIM).map(Value::take),
        Err(_) => Some(Value::Null),
    }
}
