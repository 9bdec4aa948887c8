//! A checker for transactional histories: producer actions, responses and consumer results.
//!
//! [`History`] is written down by the tests, which let producers and consumers loose on a server that is killed; [`check_history`] says whether
//! a log in which every transaction ends at one moment could have looked like that. It knows no server and no network:
//! - every acknowledged record is stored once, at its acknowledged offset and in producer order, regardless of the
//!   transaction's outcome;
//! - `read_committed` returns all of a transaction whose commit was acknowledged, all or none of one whose commit was
//!   unanswered, and none of any other;
//! - all observations (last stable offsets, polled records, group offsets) agree on one moment at which each
//!   transaction ended, across its partitions and offsets;
//! - committed transactions consumed each input record exactly once, up to the group's offset.
//!
//! Files:
//! - `history` is the input, and `checker` runs all checks.
//! - The checks, in the order of the list above: `stored`, `fate`, `moments` and `consumed`.

mod checker;
mod consumed;
mod fate;
mod history;
mod moments;
mod stored;

pub use checker::{Evidence, Kinds, Summary, Violation, check_history};
pub use history::{
    Consumed, Ending, Follower, Found, FoundRecord, History, Instance, Isolation, Observation, Observed, Plan, Polled,
    RecordId, Sent, Transaction,
};

#[cfg(test)]
mod tests;
