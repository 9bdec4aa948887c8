//! The position in the log at which a statement asks to read. It follows from `AS OF`, from the token of an earlier
//! write, and from the setting `daybook.stale_reads`. `read/choose_read_lsn.rs` turns this request into an actual LSN.
//!
//! An LSN is the number of an entry in the log. A *token* names the LSN of a write, and a client passes it on so that a
//! read includes that write. Materialized views follow the log with a delay, and with `daybook.stale_reads` a query
//! does not wait for them.

use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};

/// The position that a statement requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RequestedPosition {
    /// This LSN or a later one.
    AtLeast(Lsn),
    /// The position that views can serve without waiting.
    Available,
    Exactly(Lsn),
    /// The state at this time.
    Time(TimestampMs),
}

impl RequestedPosition {
    /// Restricts the request to positions from `lsn` on. A position that `AS OF` has chosen is not changed.
    pub fn not_before(self, lsn: Lsn) -> Self {
        match self {
            Self::AtLeast(least) => Self::AtLeast(least.max(lsn)),
            Self::Available if lsn > Lsn(0) => Self::AtLeast(lsn),
            other => other,
        }
    }

    /// Whether the statement has AS OF.
    pub fn is_as_of(self) -> bool {
        matches!(self, Self::Exactly(_) | Self::Time(_))
    }
}
