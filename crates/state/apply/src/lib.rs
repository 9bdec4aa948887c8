//! Apply: committed entries change the state in order, and nothing else changes it.
//!
//! Deterministic: given the same entries from the same state, every member decides alike. No clock, no randomness, no
//! disk, no order of a hash map influences it. `digest` is how that is tested.
//!
//! `ShardState` is the writer, on the shard's thread. `DerivedState` is what readers share.

mod access;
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
mod history;
mod kind;
mod kinds;
mod leases;
mod mirrors;
mod offsets_topic;
mod partitions;
mod promotion;
mod recent_keys;
mod restore_error;
mod schema_marks;
mod schemas;
mod sinks;
mod sources;
mod state;
mod steps;
mod stored;
mod time;
mod timelines;
mod topics;
mod transactions;
mod watermarks;
mod writes;

pub use change_counters::{CLOCK_TOPIC, ChangeCounters, Metadata};
pub use data_shards::{Mismatch, MismatchKind, RecoveryPlan, SKIPPED_BATCHES, ShardOutline, StageProgress};
pub use daybook_partition::{OrderProgress, PartitionLog, TransactionOutcome};
pub use derived::{DerivedState, leader_epoch};
pub use digest::Digest;
pub use history::{ALL_EVENT_TOPICS, History, PastCut, Removal};
pub use kinds::members::MEMBERS_KEY;
pub use restore_error::RestoreError;
pub use state::ShardState;
pub use steps::{Cuts, STEPS_MAX, StepChanges, Steps};
pub use timelines::NewTimeline;
pub use watermarks::Watermarks;
