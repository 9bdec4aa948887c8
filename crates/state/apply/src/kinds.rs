//! The kinds of state. Each kind is declared in one file in `kinds/` and listed in [`KINDS`]; restore, checkpoint and
//! digest iterate over that list. A kind that is declared but not listed is reported by the compiler as dead code.

mod access;
pub(crate) mod clock_jumps;
mod committed_offsets;
mod configs;
mod counters;
mod data_shards;
mod definitions;
mod erasures;
mod group_configs;
mod history;
mod jobs;
pub(crate) mod leases;
pub(crate) mod members;
mod memberships;
pub(crate) mod partitions;
mod pending_offsets;
pub(crate) mod recent_keys;
mod rules_version;
pub(crate) mod schema_marks;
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

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_kv::{Space, Store};
use daybook_state_machine::CheckpointContent;

use crate::RestoreError;
use crate::digest::KindHasher;
use crate::state::ShardState;
use crate::stored::{Key, put_or_remove, scan};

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
    &erasures::ErasuresKind,
    &sequences::SequencesKind,
    &leases::LeasesKind,
];

/// A part of the state that checkpoints store. Most kinds implement [`MapKind`] instead.
pub(crate) trait Kind {
    /// The label in the digest.
    fn name(&self) -> &'static str;
    /// Loads this kind from the last checkpoint.
    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError>;
    /// Adds what changed since the last call to `content`.
    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent);
    /// Hashes all of this kind, in a deterministic order.
    fn digest(&self, state: &ShardState, out: &mut KindHasher);
}

/// A kind that maps keys to independent values and has one space of the index store to itself.
pub(crate) trait MapKind {
    /// The label in the digest.
    const NAME: &'static str;
    const SPACE: Space;
    type Key: Key;

    /// Decodes one value and inserts it, without marking it as changed.
    fn restore_value(state: &mut ShardState, key: Self::Key, value: Bytes) -> Result<(), DecodeError>;
    /// The keys that changed since the last call, with their encoded values; `None` for a deleted key.
    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)>;
    /// Visits every key with its encoded value, in a deterministic order.
    fn for_each(state: &ShardState, visit: impl FnMut(Self::Key, Bytes));
}

impl<M: MapKind> Kind for M {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        scan(kv, M::SPACE, |key, value| M::restore_value(state, key, value))
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        for (key, value) in M::take_changes(state) {
            content.ops.push(put_or_remove(M::SPACE, &key, value));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        M::for_each(state, |key, value| (key.encode(), value).hash(out));
    }
}
