//! Why a request cannot be answered at all. Other errors are codes in a response; see `error_code.rs`.

use thiserror::Error;

use crate::frame::FrameError;
use crate::wire::EncodeError;

/// An error that closes the connection without a response.
#[derive(Debug, Error)]
pub(crate) enum RequestError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
}
