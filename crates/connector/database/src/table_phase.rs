//! The life of a captured table, as a state machine without I/O.
//!
//! A *capture* is the part of a source that reads its database. The sources for PostgreSQL and MySQL only report events
//! to this machine, so both follow the same rules.
//!
//! A database logs only changes, and not all of them. So a capture first copies the rows of a table, and then follows
//! its changes. If the topic can differ from the table, as after `DROP PARTITION`, the capture copies the table a second
//! time, beside the topic, and publishes the difference. A table that cannot be read stops, while the others continue.
//!
//! ```text
//!    NoRecords
//!        │
//!        ▼                                      Outdated, Requested
//!   ┌─────────┐   CopyAdvanced   ┌───────────┐ ────────────────────▶ ┌───────────┐
//!   │ Copying │ ───────────────▶ │ Following │                       │ Comparing │
//!   └─────────┘   (to its end)   └───────────┘ ◀──────────────────── └───────────┘
//!     ▲     │                          │       Compared, ReportEnded    │     ▲
//!     │     │ Stopped                  │ Stopped                Stopped │     │
//!     │     ▼                          ▼                                ▼     │
//!     │   ┌───────────────────────────────────────────────────────────────┐   │
//!     └── │                            Stopped                            │ ──┘
//!         └───────────────────────────────────────────────────────────────┘
//!   Continued, if it never had all rows                 Continued, if it had all rows
//! ```
//!
//! `Outdated` also starts a running copy again. Each database has its own way to reconcile a copy with concurrent
//! changes, so the machine knows a copy only as a [`CopyPosition`].
//!
//! Invariant: a table whose topic can be wrong follows again only after a whole copy that began after that was known.
//!
//! Invariant: the reason of a comparison never becomes weaker. The reasons are ordered: `Report` only counts the
//! differences, and `Request` is a user's repair. All higher ones mean that the topic is out of date, so the table's
//! changes are *held* back until the difference is published. Changes that are held therefore stay held until the end.

use daybook_connector_api::source::ComparisonReply;
use daybook_connector_statements::source::ComparisonReason;
use serde::{Deserialize, Serialize};

/// How far the copy of a table has come. The default is its beginning.
pub trait CopyPosition: Default {
    /// The number of rows that were read.
    fn rows(&self) -> u64;

    /// Whether all rows are read. Changes that the copy already includes may still arrive.
    fn is_read(&self) -> bool;

    /// Whether the copy equals the table at the position of the capture.
    fn is_settled(&self) -> bool;
}

/// What a capture does with a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase<C> {
    /// Its rows are being written to its topic.
    Copying(C),
    /// Its rows are copied, or were not asked for.
    #[default]
    Following,
    /// Its rows are being copied beside its topic.
    Comparing {
        copy: C,
        reason: ComparisonReason,
        /// The requests that wait for the result. They fail if the comparison ends without one.
        #[serde(skip)]
        replies: Vec<ComparisonReply>,
    },
    /// Its changes are omitted, and its rows are not read.
    Stopped(AfterStop),
}

/// How a stopped table gets the changes that it has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterStop {
    Copy,
    Compare,
    /// It needs none: the source copies no rows, and the table had not begun.
    Follow,
}

/// What happens to a captured table.
#[derive(Clone, Debug)]
pub enum TableEvent {
    /// Its rows are needed, and there are no records with which they could be compared.
    NoRecords,
    /// More rows were read, or the changes have come closer to the copy.
    CopyAdvanced,
    /// Its topic, and the rows that were copied until now, can differ from the table.
    Outdated(ComparisonReason),
    /// A user asks for a comparison. The table must be [past its first copy](Phase::is_past_first_copy).
    Requested(ComparisonReason, ComparisonReply),
    /// The next step has the difference.
    Compared,
    /// A comparison that only reports has failed, or no caller waits for it.
    ReportEnded,
    /// It cannot be captured now. `may_copy` is false with `snapshot = 'never'`.
    Stopped { may_copy: bool },
    /// The cause of its stop may be gone.
    Continued,
    /// The capture has restarted. That loses the rows of a second copy, and the callers that wait for reports.
    Restarted,
}

impl<C: CopyPosition> Phase<C> {
    /// The next phase. An event that means nothing in a phase leaves it as it is.
    #[must_use]
    pub fn after(self, event: TableEvent) -> Self {
        match (self, event) {
            (phase, TableEvent::Requested(reason, reply)) => phase.requested(reason, reply),
            (phase, TableEvent::Compared) => {
                assert!(phase.can_finish_comparison(), "only a whole copy is compared");
                Self::Following
            }
            (phase, TableEvent::ReportEnded) => {
                assert_eq!(phase.reason(), Some(ComparisonReason::Report), "only a report ends without a difference");
                Self::Following
            }

            (Self::Stopped(AfterStop::Copy), TableEvent::Continued) => Self::Copying(C::default()),
            (Self::Stopped(AfterStop::Compare), TableEvent::Continued) => {
                Self::comparing(ComparisonReason::MissedChanges, Vec::new())
            }
            (Self::Stopped(AfterStop::Follow), TableEvent::Continued) => Self::Following,
            // It gets a new copy when it continues, whatever happens until then.
            (stopped @ Self::Stopped(_), _) => stopped,

            (Self::Following, TableEvent::Stopped { may_copy: false }) => Self::Stopped(AfterStop::Follow),
            (Self::Copying(copy), TableEvent::Stopped { .. }) if !copy.is_read() => Self::Stopped(AfterStop::Copy),
            (_, TableEvent::Stopped { .. }) => Self::Stopped(AfterStop::Compare),

            (Self::Copying(copy), TableEvent::Outdated(_)) if !copy.is_read() => Self::Copying(C::default()),
            (Self::Comparing { reason: earlier, replies, .. }, TableEvent::Outdated(reason)) => {
                Self::comparing(reason.max(earlier), replies)
            }
            (_, TableEvent::Outdated(reason)) => Self::comparing(reason, Vec::new()),

            (_, TableEvent::NoRecords) => Self::Copying(C::default()),
            (Self::Copying(copy), TableEvent::CopyAdvanced) if copy.is_settled() => Self::Following,

            (Self::Comparing { reason: ComparisonReason::Report, .. }, TableEvent::Restarted) => Self::Following,
            (Self::Comparing { reason, .. }, TableEvent::Restarted) => Self::comparing(reason, Vec::new()),

            (phase, TableEvent::CopyAdvanced | TableEvent::Continued | TableEvent::Restarted) => phase,
        }
    }

    /// Its first or second copy.
    pub fn copy(&self) -> Option<&C> {
        match self {
            Self::Copying(copy) | Self::Comparing { copy, .. } => Some(copy),
            Self::Following | Self::Stopped(_) => None,
        }
    }

    /// After the copy has advanced, the caller must send [`TableEvent::CopyAdvanced`].
    pub fn copy_mut(&mut self) -> Option<&mut C> {
        match self {
            Self::Copying(copy) | Self::Comparing { copy, .. } => Some(copy),
            Self::Following | Self::Stopped(_) => None,
        }
    }

    /// Why it is being compared.
    pub fn reason(&self) -> Option<ComparisonReason> {
        if let Self::Comparing { reason, .. } = self { Some(*reason) } else { None }
    }

    /// Whether its changes wait for the difference of a comparison.
    pub fn holds_changes(&self) -> bool {
        self.reason().is_some_and(ComparisonReason::holds_changes)
    }

    pub fn is_following(&self) -> bool {
        matches!(self, Self::Following)
    }

    pub fn is_stopped(&self) -> bool {
        matches!(self, Self::Stopped(_))
    }

    pub fn has_rows_to_read(&self) -> bool {
        self.copy().is_some_and(|copy| !copy.is_read())
    }

    /// Whether it is running, and no rows remain to be read.
    pub fn is_complete(&self) -> bool {
        !self.is_stopped() && !self.has_rows_to_read()
    }

    /// Whether its topic has all rows, and no difference is pending.
    pub fn has_caught_up(&self) -> bool {
        self.is_complete() && self.reason().is_none()
    }

    /// Whether a user's comparison can begin. Until then, changes can arrive that the first copy includes, and a
    /// comparison that does not hold changes would publish them again.
    pub fn is_past_first_copy(&self) -> bool {
        matches!(self, Self::Following | Self::Comparing { .. })
    }

    pub fn can_finish_comparison(&self) -> bool {
        matches!(self, Self::Comparing { copy, .. } if copy.is_settled())
    }

    /// The number of rows that were read, while the status shows the table as being copied.
    pub fn copied_rows(&self) -> Option<u64> {
        match self {
            Self::Copying(copy) if !copy.is_read() => Some(copy.rows()),
            Self::Comparing { copy, reason, .. } if *reason != ComparisonReason::Report => Some(copy.rows()),
            _ => None,
        }
    }

    pub(crate) fn replies(&self) -> &[ComparisonReply] {
        if let Self::Comparing { replies, .. } = self { replies } else { &[] }
    }

    fn requested(self, reason: ComparisonReason, reply: ComparisonReply) -> Self {
        assert!(self.is_past_first_copy(), "a request waits for the first copy");
        let shares_copy = reason == ComparisonReason::Report && self.reason().is_some();
        let mut next = if shares_copy { self } else { self.after(TableEvent::Outdated(reason)) };

        let Self::Comparing { replies, .. } = &mut next else { unreachable!("a request begins a comparison") };
        replies.push(reply);
        next
    }

    fn comparing(reason: ComparisonReason, replies: Vec<ComparisonReply>) -> Self {
        Self::Comparing { copy: C::default(), reason, replies }
    }
}

#[cfg(test)]
pub(crate) mod tests;
