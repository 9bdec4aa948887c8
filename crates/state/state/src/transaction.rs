//! Transactional ids, each with its producer and open transaction.
//!
//! Decides which producer may begin, extend, write in and end a transaction, and which is fenced. The effects of an end
//! (partition markers, group offsets) are returned as an [`Ending`], which the caller carries out in the same apply.
//! There is no intermediate state, so nothing needs completing after a restart. The rules are those of Apache Kafka 4.x
//! (`TransactionCoordinator`, `TransactionMetadata`; KIP-98, KIP-360, KIP-890), without the steps that multiple logs
//! require.
//!
//! Invariants: a producer id belongs to one transactional id at most; `open` holds exactly the open transactions.
//!
//! Files:
//! - `decide.rs`: the rules of each step.
//! - `ending.rs`: the effects of a commit or an abort.
//! - `transactional.rs`, `transactions.rs`: the state of one id, and of all.

mod decide;
mod ending;
mod transactional;
mod transactions;

pub use ending::Ending;
pub use transactional::{Open, Phase, Transactional};
pub use transactions::{GROUPS_MAX, TRANSACTIONAL_IDS_MAX, Transactions};

#[cfg(test)]
mod tests;
