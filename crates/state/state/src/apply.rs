//! Apply: committed entries change the state in order, and nothing else changes it.
//!
//! Deterministic: given the same entries from the same state, every member decides alike. No clock, no randomness, no
//! disk, no order of a hash map influences it. `digest` is how that is tested.
//!
//! `ShardState` is the writer, on the shard's thread. `DerivedState` is what readers share.
//!
//! Files:
//! - `dispatch.rs`: applies an entry, and finds the handler of each command.
//! - `state.rs`, `derived.rs`, `change_counters.rs`: the state of the writer, and what readers see.
//! - `topics.rs`, `partitions.rs`, `events.rs`, `transactions.rs`: topics, appends, trims, commits and aborts.
//! - `definitions.rs`, `sql_commit.rs`, `recent_keys.rs`, `row_locks.rs`: SQL definitions, and whether concurrent SQL transactions
//!   conflict.
//! - `sources.rs`, `mirrors.rs`: the steps of sources, and who may write to a captured or mirrored topic.
//! - `sinks.rs`, `leases.rs`: the progress of sinks, and the fencing of members that no longer run them.
//! - `advisory_locks.rs`: the locks of SQL sessions, and the fencing of sessions that have lost them.
//! - `offsets_topic.rs`, `dead_letters.rs`: `__consumer_offsets`, and the dead letters of share groups.
//! - `access.rs`, `schemas.rs`, `schema_marks.rs`: users and rules, and the schema registry.
//! - `time.rs`, `watermarks.rs`, `clock_jumps.rs`: the clock of the log, watermarks, and expiry after a jump of the
//!   clock.
//! - `steps.rs`, `as_of_history.rs`: which records are visible at an LSN, and how far back `AS OF` reads.
//! - `append_lsns.rs`: the order of records in different partitions.
//! - `kept_steps.rs`: the commits of tables that keep all versions of their rows.
//! - `data_shards.rs`: spreading topics, ordering and placing their batches, and recovering data shards.
//! - `timelines.rs`, `lost_epochs.rs`, `offset_jump.rs`, `promotion.rs`: a new history after entries were lost.
//! - `kind.rs`, `kinds.rs`, `stored.rs`, `checkpoint.rs`, `digest.rs`: what checkpoints store and what members compare.

mod access;
mod advisory_locks;
mod append_lsns;
mod as_of_history;
mod change_counters;
mod checkpoint;
mod clock_jumps;
mod data_shards;
mod dead_letters;
mod definitions;
mod derived;
mod digest;
mod dispatch;
mod events;
mod kept_steps;
mod kind;
mod kinds;
mod leases;
mod lost_epochs;
mod mirrors;
mod offset_jump;
mod offsets_topic;
mod partitions;
mod promotion;
mod recent_keys;
mod restore_error;
mod row_locks;
mod schema_marks;
mod schemas;
mod sinks;
mod sources;
mod sql_commit;
mod state;
mod steps;
mod stored;
mod time;
mod timelines;
mod topics;
mod transactions;
mod watermarks;

pub use crate::partition::{OrderProgress, PartitionLog, TransactionOutcome};
pub use advisory_locks::StoredLockHolder;
pub use append_lsns::APPEND_LSNS_MAX;
pub use as_of_history::{ALL_EVENT_TOPICS, History, PastCut, Removal};
pub use change_counters::{CLOCK_TOPIC, ChangeCounters, Metadata};
pub use data_shards::{Mismatch, MismatchKind, RecoveryPlan, SKIPPED_BATCHES, ShardOutline, StageProgress};
pub use derived::{DerivedState, leader_epoch};
pub use digest::Digest;
pub use kept_steps::{KeptStep, KeptSteps};
pub use kinds::members::MEMBERS_KEY;
pub use lost_epochs::LostEpochs;
pub use restore_error::RestoreError;
pub use state::ShardState;
pub use steps::{Cuts, STEPS_MAX, StepChanges, Steps, StepsUpdate};
pub use timelines::NewTimeline;
pub use watermarks::Watermarks;
