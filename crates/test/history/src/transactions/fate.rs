//! The outcome of each transaction. The response to its producer determines which records may be visible.

use crate::transactions::checker::Violation;
use crate::transactions::history::{Ending, History};
use crate::transactions::stored::StoredRecords;

/// The possible outcomes of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Committed,
    Aborted,
    Either,
}

/// Determines whether each transaction is visible under `read_committed`.
pub fn decide(history: &History, stored: &StoredRecords) -> Result<Vec<bool>, Violation> {
    let decide = |transaction| decide_one(history, stored, transaction);
    (0..history.transactions.len()).map(decide).collect()
}

fn decide_one(history: &History, stored: &StoredRecords, transaction: usize) -> Result<bool, Violation> {
    let shown = stored.shown[transaction];
    let sent = history.transactions[transaction].records.len();
    let ending = history.transactions[transaction].ending;
    match (fate(history, transaction), shown) {
        (Fate::Aborted, 1..) => Err(Violation::AbortedShown { transaction, ending, shown }),
        (Fate::Committed, 0) if sent > 0 => Err(Violation::Lost { transaction, ending }),
        (_, shown) if shown > 0 && shown < sent => Err(Violation::Torn { transaction, ending, shown, sent }),
        (_, shown) => Ok(shown > 0),
    }
}

fn fate(history: &History, transaction: usize) -> Fate {
    match history.transactions[transaction].ending {
        Ending::Left | Ending::Aborted { .. } => Fate::Aborted,
        Ending::Committed { .. } => Fate::Committed,
        Ending::Unknown { .. } => Fate::Either,
        // A refused commit may be a retry: the first attempt committed, its response was lost, and the producer was
        // then fenced.
        Ending::Refused { asked, answered } if is_contended(history, transaction, asked, answered) => Fate::Either,
        Ending::Refused { .. } => Fate::Aborted,
    }
}

/// Whether another producer took the transactional id between request and response.
fn is_contended(history: &History, transaction: usize, asked: u64, answered: u64) -> bool {
    let instance = history.transactions[transaction].instance;
    let transactional_id = history.instances[instance].transactional_id;
    history.instances[instance + 1..].iter().any(|other| {
        let is_between = other.init_begin < answered && other.init_end.is_none_or(|end| end > asked);
        other.transactional_id == transactional_id && is_between
    })
}
