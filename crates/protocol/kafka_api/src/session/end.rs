//! The reasons for which a Kafka connection ends, such as a disconnect, a timeout or a malformed request. The listener
//! uses them to decide whether to log the end, and whether the fault is the client's or ours.

use std::io;

use daybook_listen::UploadsFull;
use thiserror::Error;

use crate::error_code::ErrorCode;
use crate::frame::FrameError;
use crate::frame_reader::ReadFrameError;
use crate::request_error::RequestError;
use crate::sasl::SaslError;
use crate::wire::EncodeError;

#[derive(Debug, Error)]
pub(crate) enum End {
    #[error("the peer closed it")]
    PeerClosed,
    #[error("this node is stopping")]
    Stopping,
    #[error("this member has no contact with a leader")]
    NoLeader,
    #[error("its transactional producer has continued on another connection")]
    Replaced,
    #[error("its address opens connections faster than its quota allows")]
    TooManyConnections,
    #[error("the connection was idle for too long")]
    Idle,
    #[error("timed out waiting for the rest of a request")]
    SlowRequest,
    #[error("the client took too long or too many requests to sign in")]
    SlowSignIn,
    #[error(transparent)]
    SignIn(SaslError),
    #[error("can't read from the peer: {0}")]
    Read(io::Error),
    #[error("can't write to the peer: {0}")]
    Write(io::Error),
    #[error(transparent)]
    Frame(FrameError),
    #[error(transparent)]
    Encode(EncodeError),
    #[error(transparent)]
    Memory(UploadsFull),
    /// Closing is the only way to report an error to a producer with acks=0.
    #[error("a produce request without acknowledgement failed: {0}")]
    Unacknowledged(ErrorCode),
}

impl End {
    pub fn is_fault_of_ours(&self) -> bool {
        match self {
            Self::Encode(_) => true,
            // A file is shorter than the range that the response announced.
            Self::Write(error) => error.kind() == io::ErrorKind::UnexpectedEof,
            _ => false,
        }
    }

    /// Whether to log this for the operator, because it is more than a normal disconnect.
    pub fn should_be_logged(&self) -> bool {
        match self {
            Self::PeerClosed
            | Self::Stopping
            | Self::NoLeader
            | Self::Replaced
            | Self::TooManyConnections
            | Self::Idle
            | Self::Read(_) => false,
            Self::Write(error) => error.kind() == io::ErrorKind::TimedOut,
            Self::SlowSignIn | Self::SignIn(_) | Self::Memory(_) => true,
            Self::SlowRequest | Self::Frame(_) | Self::Encode(_) | Self::Unacknowledged(_) => true,
        }
    }
}

impl From<FrameError> for End {
    fn from(error: FrameError) -> Self {
        Self::Frame(error)
    }
}

impl From<ReadFrameError> for End {
    fn from(error: ReadFrameError) -> Self {
        match error {
            ReadFrameError::Frame(error) => Self::Frame(error),
            ReadFrameError::Io(error) => Self::Read(error),
            ReadFrameError::Memory(error) => Self::Memory(error),
        }
    }
}

impl From<RequestError> for End {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Frame(error) => Self::Frame(error),
            RequestError::Encode(error) => Self::Encode(error),
        }
    }
}
