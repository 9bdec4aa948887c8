//! Capture errors, with hints for the user.

use pg_walstream::ReplicationError;
use thiserror::Error;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{what}")]
pub struct CaptureError {
    pub what: String,
    pub remedy: Option<String>,
    /// Retrying cannot succeed until the user intervenes.
    pub stops: bool,
}

impl CaptureError {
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
