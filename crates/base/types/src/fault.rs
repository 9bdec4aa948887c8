//! The classification of errors by what the caller should do next.
//!
//! Each layer has its own error types. A protocol or a retry loop cannot know all their variants, so it asks for the
//! `FaultKind`, and then refuses the request, redirects it, retries or stops.

use std::fmt;

/// Every error enum in the project returns one of these from `kind()`. It tells the caller what to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FaultKind {
    /// The request is wrong; repeating it won't help.
    Reject,
    /// Ask another node.
    Redirect,
    /// The request had no effect, or its outcome is unknown; retry later.
    RetryLater,
    /// A newer owner exists; stop.
    Fenced,
    /// Stored data is damaged; an operator must investigate.
    Corrupt,
    /// The component is shutting down.
    Closed,
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reject => "reject",
            Self::Redirect => "redirect",
            Self::RetryLater => "retry later",
            Self::Fenced => "fenced",
            Self::Corrupt => "corrupt",
            Self::Closed => "closed",
        })
    }
}
