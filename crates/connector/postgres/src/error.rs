//! Capture errors, with hints for the user.

use pg_walstream::ReplicationError;
use thiserror::Error;

/// The SQLSTATEs and their classes whose messages describe connections, rights, objects and resources, but no rows.
const WITHOUT_VALUES: [&str; 14] =
    ["08", "0A", "25", "28", "3D", "3F", "40", "425", "427", "42P", "53", "55", "57", "58"];

#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{what}")]
pub struct CaptureError {
    pub what: String,
    pub remedy: Option<String>,
    /// Retrying cannot succeed until the user intervenes.
    pub stops: bool,
}

impl CaptureError {
    /// The text for the server's log, without a message of PostgreSQL that can quote a row.
    pub fn for_log(&self) -> String {
        let codes = [("SQLSTATE ", ')'), ("[", ']')].into_iter().flat_map(|(start, end)| {
            self.what.split(start).skip(1).filter_map(move |rest| Some(rest.split_once(end)?.0))
        });
        let is_code = |code: &&str| code.len() == 5 && code.bytes().all(|byte| byte.is_ascii_alphanumeric());

        if codes.filter(is_code).all(|code| WITHOUT_VALUES.iter().any(|class| code.starts_with(class))) {
            self.what.clone()
        } else {
            "PostgreSQL reported an error that can quote a row; daybook.sources has the reason".to_owned()
        }
    }

    /// Trying again may help.
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: None, stops: false }
    }

    /// Changes were lost, or would be lost if the capture continued.
    pub(crate) fn lost(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: Some(remedy.into()), stops: true }
    }

    #[must_use]
    pub(crate) fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }

    /// Whether PostgreSQL refused with this SQLSTATE.
    pub(crate) fn is(&self, sqlstate: &str) -> bool {
        let written = [format!("SQLSTATE {sqlstate}"), format!("[{sqlstate}]")];
        written.iter().any(|written| self.what.contains(written))
    }
}

impl From<ReplicationError> for CaptureError {
    fn from(error: ReplicationError) -> Self {
        Self::new(match error {
            ReplicationError::TransientConnection(text)
            | ReplicationError::PermanentConnection(text)
            | ReplicationError::ReplicationConnection(text)
            | ReplicationError::Authentication(text)
            | ReplicationError::ReplicationSlot(text)
            | ReplicationError::Protocol(text)
            | ReplicationError::Config(text)
            | ReplicationError::Timeout(text)
            | ReplicationError::Backend(text) => text,
            other => other.to_string(),
        })
    }
}

/// Describes invalid JSON without the value that the parser quotes.
pub(crate) fn json_problem(error: &serde_json::Error) -> String {
    let message = error.to_string();
    if !error.is_data() || message.starts_with("missing field") {
        message
    } else {
        format!("unexpected value at line {} column {}", error.line(), error.column())
    }
}

#[cfg(test)]
mod tests;
