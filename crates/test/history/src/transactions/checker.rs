//! Runs all checks in order.

use thiserror::Error;

use crate::transactions::history::{Ending, FoundRecord, History, Isolation, Plan, RecordId};
use crate::transactions::{consumed, fate, moments, stored};

/// A rule that was broken.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Violation {
    #[error("partition {partition}: offset {offset} comes after {after}")]
    Offset { partition: usize, offset: i64, after: i64 },
    #[error("partition {partition}: no client sent this record to this partition: {record:?}")]
    NeverSent { partition: usize, record: FoundRecord },
    #[error("{id:?} appears at {first} and again at {second}")]
    Doubled { id: RecordId, first: i64, second: i64 },
    #[error("partition {partition}: {after:?} comes after {before:?}")]
    Order { partition: usize, before: RecordId, after: RecordId },
    #[error("{id:?} was acknowledged at {answered}; read_uncommitted finds it at {stored_at:?}")]
    Missing { id: RecordId, answered: i64, stored_at: Option<i64> },
    #[error("partition {partition}: read_committed returns a record that read_uncommitted does not: {record:?}")]
    OnlyCommitted { partition: usize, record: FoundRecord },
    #[error("partition {partition}: a {isolation:?} follower got {polled:?}, expected {expected:?}")]
    Followed { isolation: Isolation, partition: usize, polled: FoundRecord, expected: Option<FoundRecord> },
    #[error("transaction {transaction} ended {ending:?}; read_committed shows {shown} of its records")]
    AbortedShown { transaction: usize, ending: Ending, shown: usize },
    #[error("transaction {transaction} ended {ending:?}; read_committed shows nothing of it")]
    Lost { transaction: usize, ending: Ending },
    #[error("transaction {transaction} ended {ending:?}; read_committed shows {shown} of {sent} records")]
    Torn { transaction: usize, ending: Ending, shown: usize, sent: usize },
    #[error("transaction {transaction} had ended by {ended_by} ({ended:?}) and was open at {open_at} ({open:?})")]
    Moments { transaction: usize, open_at: u64, open: Evidence, ended_by: u64, ended: Evidence },
    #[error("partition {partition}: no transaction left the group at {offset:?}, as it was seen at {begin}")]
    GroupOffset { partition: usize, offset: Option<i64>, begin: u64 },
    #[error("transaction {transaction} consumed {found} of partition {partition}, where {expected:?} was next")]
    Consumed { transaction: usize, partition: usize, found: i64, expected: Option<i64> },
    #[error("transaction {transaction} consumed {offset} of partition {partition}, which isn't committed")]
    Input { transaction: usize, partition: usize, offset: i64 },
    #[error("partition {partition}: the group is at {found:?}, its transactions left it at {expected:?}")]
    GroupEnd { partition: usize, found: Option<i64>, expected: Option<i64> },
}

/// Evidence that a transaction was open or had ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Its commit was requested at that time.
    CommitRequest,
    /// Its end was answered.
    Answer,
    /// Another instance had the transactional id.
    Fence,
    Poll {
        partition: usize,
    },
    StableOffset {
        partition: usize,
    },
    GroupOffset {
        partition: usize,
    },
}

/// Transactions by how they ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kinds {
    pub committed: usize,
    pub aborted: usize,
    pub timed_out: usize,
    pub fenced: usize,
    pub left: usize,
    pub unknown: usize,
}

/// Statistics of a valid history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub kinds: Kinds,
    /// Transactions that are visible although their commit was unanswered.
    pub unknown_shown: usize,
    pub records: usize,
    pub records_shown: usize,
    /// Committed transactions that consumed records.
    pub transformed: usize,
    pub polled: usize,
    pub looks: usize,
}

/// Checks whether a log with atomic transactions could have produced this history.
pub fn check_history(history: &History) -> Result<Summary, Violation> {
    let stored = stored::locate(history)?;
    let is_visible = fate::decide(history, &stored)?;
    consumed::check(history, &is_visible)?;
    moments::check(history, &stored, &is_visible)?;
    Ok(count(history, &is_visible))
}

impl Kinds {
    pub fn of(history: &History) -> Self {
        let mut kinds = Self::default();
        for transaction in &history.transactions {
            let kind = match (transaction.ending, transaction.plan) {
                (Ending::Committed { .. }, _) => &mut kinds.committed,
                (Ending::Aborted { .. }, _) => &mut kinds.aborted,
                (Ending::Refused { .. }, Plan::TimeOut) => &mut kinds.timed_out,
                (Ending::Refused { .. }, Plan::Fence) => &mut kinds.fenced,
                (Ending::Refused { .. }, _) => continue,
                (Ending::Left, _) => &mut kinds.left,
                (Ending::Unknown { .. }, _) => &mut kinds.unknown,
            };
            *kind += 1;
        }
        kinds
    }

    /// Whether there is one of each.
    pub fn are_all(self) -> bool {
        let Self { committed, aborted, timed_out, fenced, left, unknown } = self;
        [committed, aborted, timed_out, fenced, left, unknown].iter().all(|count| *count > 0)
    }
}

fn count(history: &History, is_visible: &[bool]) -> Summary {
    let sum = |found: &[Vec<FoundRecord>]| found.iter().map(Vec::len).sum();
    let there = || history.transactions.iter().zip(is_visible).filter(|(_, is_visible)| **is_visible);
    Summary {
        kinds: Kinds::of(history),
        unknown_shown: there().filter(|(found, _)| matches!(found.ending, Ending::Unknown { .. })).count(),
        records: sum(&history.found.uncommitted),
        records_shown: sum(&history.found.committed),
        transformed: there().filter(|(found, _)| found.consumed.is_some()).count(),
        polled: history.followers.iter().map(|follower| follower.polled.len()).sum(),
        looks: history.looks.len(),
    }
}
