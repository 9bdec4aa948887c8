//! Why a request to another member has failed: the connection broke, or the other side refused the handshake.
//!
//! Callers must distinguish the two. A broken connection is retried. A refusal, such as a wrong secret or a removed
//! member, needs an operator, and its message says what to do.
//!
//! A *standby* is a member in a second region. Its *promotion* after a disaster begins a new *timeline*, which is a
//! branch of the log's history. Members on different timelines refuse each other. These two refusals, `Fenced` and
//! `EarlierTimeline`, are retried like a broken connection.

use thiserror::Error;

#[derive(Debug, Error, PartialEq, Eq)]
pub enum PeerError {
    #[error("{cause}")]
    Connection { cause: String },
    #[error("no answer arrived in time")]
    TimedOut,
    #[error("the other side does not use the member protocol; use the address after cluster= in its ready line")]
    Protocol,
    #[error("the cluster secret is missing or wrong; pass the output of `daybook cluster token` to --join")]
    WrongSecret,
    #[error("the two nodes belong to different clusters; a node with an emptied data directory needs --join")]
    OtherCluster,
    #[error("the calling node was removed from the cluster")]
    Removed,
    #[error("another running process has the identity of the calling node; one data directory is a copy of the other")]
    Duplicate,
    #[error("a standby was promoted, and the calling member is not on the new timeline yet")]
    Fenced,
    #[error("it is not on the timeline of the last promotion yet")]
    EarlierTimeline,
    #[error("the other member does not know this request; upgrade it to the release of this member")]
    UnknownRequest,
}

impl PeerError {
    /// Whether a later attempt can succeed without a change by the operator.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Connection { .. } | Self::TimedOut | Self::Fenced | Self::EarlierTimeline)
    }

    pub fn closed() -> Self {
        Self::Connection { cause: "the connection was closed".to_owned() }
    }

    /// Keeps the innermost cause, because the outer ones only name layers of the gRPC library.
    pub(crate) fn connection(mut error: &dyn std::error::Error) -> Self {
        while let Some(source) = error.source() {
            error = source;
        }
        Self::Connection { cause: error.to_string() }
    }
}

impl From<tonic::Status> for PeerError {
    fn from(status: tonic::Status) -> Self {
        if status.code() == tonic::Code::Unimplemented { Self::Protocol } else { Self::connection(&status) }
    }
}

impl From<tokio::time::error::Elapsed> for PeerError {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::TimedOut
    }
}
