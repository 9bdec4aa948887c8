//! The background work on stored records: retention, compaction, erasure and transaction timeouts.
//!
//! The design is in `docs/design/storage.md` and `docs/design/erasure.md`.
//!
//! Visibility changes through commands: `TrimPartition` advances the start of a partition, and `CompactedTo` sets the
//! offset below which only the latest record of each key must be kept. This crate proposes them based on the clock and
//! the contents of the files; apply decides. Disk space is freed afterwards: whole files by the checkpoint that
//! includes the new start, and superseded records by rewriting their segments.
//!
//! The rules are those of Apache Kafka's `UnifiedLog` and `LogCleaner`. `retention`, `compaction_plan` and `key_map`
//! do no I/O. [`Cleaner`] drives them on its own thread, one partition at a time.
//!
//! Where to look:
//!
//! - The thread: `cleaner.rs`.
//! - Retention: `retention.rs`, `propose_trims.rs`.
//! - Compaction: `compaction_plan.rs`, `compaction_filter.rs`, `compact.rs`, `key_ranges.rs`, `forget_appends.rs`.
//! - Keeping the topics of tables small: `early_compaction.rs`, `small_batches.rs`.
//! - Records that tables, views and sinks still need: `holds.rs`, `hold_limits.rs`, `needed_tombstones.rs`, `removal_guard.rs`.
//! - Rewriting segments, also for scavenges and erasures: `rewrite/`.
//! - Transaction timeouts: `transaction_timeout.rs`.
//! - Erasing records or their fields on request: `erasure/`.

pub mod erasure;

mod cleaner;
mod compact;
mod compaction_filter;
mod compaction_plan;
mod early_compaction;
mod error;
mod forget_appends;
mod hold_limits;
mod holds;
mod key_map;
mod key_ranges;
mod needed_tombstones;
mod omitted_values;
mod propose_trims;
mod removal_guard;
mod retention;
pub mod rewrite;
mod small_batches;
mod transaction_timeout;

pub use cleaner::{Cleaner, Options, Worker};
pub use compact::Compacted;
pub use compaction_plan::{Compactable, Dirty, Plan, groups, plan};
pub use error::CleanerError;
pub use holds::{HeldRecords, Holds};
pub use key_map::{BYTES_PER_KEY_MAX, KeyMap};
pub use needed_tombstones::IdentifyRows;
pub use removal_guard::{NotOnVoters, Removal, RemovalGuard};
pub use retention::{Limits, start_kept};
pub use transaction_timeout::TransactionTimeout;
