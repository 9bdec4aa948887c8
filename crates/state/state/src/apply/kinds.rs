//! The list of all *kinds* of state, such as topics, users and committed offsets.
//!
//! Checkpoints, the restore at a start, and the digest by which members compare their states all iterate over
//! [`KINDS`]. To add a kind, write one file in `kinds/` and list it here. The compiler reports a kind that is not
//! listed as dead code.

mod access;
mod advisory_locks;
mod clock_jumps;
mod committed_offsets;
mod configs;
mod counters;
mod data_shards;
mod definitions;
mod erasures;
mod group_configs;
mod history;
mod jobs;
mod leases;
pub(crate) mod members;
mod memberships;
pub(crate) mod partitions;
mod pending_offsets;
mod recent_keys;
mod row_locks;
mod rules_version;
pub(crate) mod schema_histories;
mod schema_marks;
mod schemas;
mod sequences;
mod share_groups;
mod sink_progress;
mod source_progress;
mod staged;
mod streams;
mod subscriptions;
mod time;
mod timelines;
mod topics;
mod transactions;

use crate::apply::kind::Kind;

/// Every kind, in the order of restore. Topics need the configs for their defaults, and partitions need their topics
/// and data shards, as jobs do. The rules version is first, so that data from a newer program is reported as such.
pub(crate) const KINDS: &[&dyn Kind] = &[
    &rules_version::RulesVersionKind,
    &counters::CountersKind,
    &timelines::TimelinesKind,
    &members::MembersKind,
    &access::AccessKind,
    &configs::ConfigsKind,
    &topics::TopicsKind,
    &data_shards::DataShardsKind,
    &data_shards::DecisionsKind,
    &jobs::JobsKind,
    &staged::StagedKind,
    &partitions::PartitionsKind,
    &streams::StreamsKind,
    &committed_offsets::CommittedOffsetsKind,
    &pending_offsets::PendingOffsetsKind,
    &group_configs::GroupConfigsKind,
    &memberships::MembershipsKind,
    &share_groups::ShareGroupsKind,
    &subscriptions::SubscriptionsKind,
    &transactions::TransactionsKind,
    &definitions::DefinitionsKind,
    &source_progress::SourceProgressKind,
    &time::ClockKind,
    &clock_jumps::ClockJumpsKind,
    &time::WatermarksKind,
    &history::HistoryKind,
    &sink_progress::SinkProgressKind,
    &schemas::SchemasKind,
    &schema_marks::SchemaMarksKind,
    &recent_keys::RecentKeysKind,
    &row_locks::RowLocksKind,
    &erasures::ErasuresKind,
    &sequences::SequencesKind,
    &leases::LeasesKind,
    &advisory_locks::AdvisoryLocksKind,
    &schema_histories::SchemaHistoriesKind,
];
