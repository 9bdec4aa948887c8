//! A judge of transactional histories: what producers did in transactions, what they were answered, and what consumers found.
//!
//! [`History`] is written down by the tests, which let producers and consumers loose on a server that is killed; [`check_history`] says whether
//! a log in which every transaction ends at one moment could have looked like that. It knows no server and no network:
//! - what was acknowledged stands where the answer said, once, in the order of its producer, whatever became of its transaction;
//! - `read_committed` shows the transactions whose commit was answered, whole; of one whose commit got no answer all or nothing; of any
//!   other nothing;
//! - every look from outside (a partition's last stable offset, a record that was polled, a group's offset) is before or after the moment
//!   at which the transaction ended, the same moment in all its partitions and for its offsets;
//! - what was consumed in transactions that are there is what stands in the input, each record once, up to the group's offset.

mod checker;
mod consumed;
mod fate;
mod history;
mod moments;
mod placed;

pub use checker::{Evidence, Kinds, Summary, Violation, check_history};
pub use history::{
    Consumed, Ending, Follower, Found, FoundRecord, History, Instance, Isolation, Observation, Observed, Plan, Polled,
    RecordId, Sent, Transaction,
};

#[cfg(test)]
mod tests;
