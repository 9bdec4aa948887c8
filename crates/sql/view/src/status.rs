//! How a view is doing, for people.

use std::fmt;

use daybook_dataflow::OperatorStatus;
use daybook_types::{Lsn, TimestampMs};

/// What a view is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ViewState {
    /// Opening what it has kept.
    Opening,
    /// Reading its inputs from their beginning.
    Backfilling { done: u64, of: u64 },
    /// Far behind, taking what came meanwhile in chunks. In between it can't be read.
    CatchingUp { done: u64, of: u64 },
    /// Up to date, or a few steps behind.
    Live,
    /// Stopped, for this reason, which says what to do.
    Stalled { reason: String },
    /// Closed with the server.
    Closed,
    /// Dropped; its state is gone.
    Dropped,
}

/// A view at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewStatus {
    pub name: String,
    pub state: ViewState,
    /// As of which the view can be read; 0 before it has been backfilled.
    pub lsn: Lsn,
    /// The oldest LSN as of which it can be read.
    pub oldest: Lsn,
    /// Records of its inputs that are not in it yet, about.
    pub lag_records: u64,
    /// Age of what it shows while there is something it doesn't show yet.
    pub lag_ms: u64,
    /// Rows of the result, each as often as it stands there.
    pub rows: u64,
    /// Bytes of state on disk, about.
    pub state_bytes: u64,
    /// Bytes of the result in memory, about.
    pub memory_bytes: u64,
    pub rejected: u64,
    /// The LSN and the time of the last checkpoint.
    pub checkpoint: Option<(Lsn, TimestampMs)>,
    /// The topic its changes are written to.
    pub topic: Option<String>,
    /// The one that gives the result first, each before its inputs.
    pub operators: Vec<OperatorStatus>,
}

impl fmt::Display for ViewState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Opening => f.write_str("opening"),
            Self::Backfilling { done, of } => write!(f, "backfilling {done} of {of}"),
            Self::CatchingUp { done, of } => write!(f, "catching up {done} of {of}"),
            Self::Live => f.write_str("live"),
            Self::Stalled { reason } => write!(f, "stalled: {reason}"),
            Self::Closed => f.write_str("closed"),
            Self::Dropped => f.write_str("dropped"),
        }
    }
}
