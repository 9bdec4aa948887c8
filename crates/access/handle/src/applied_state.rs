//! The methods of `ShardHandle` that read metadata: topics, the ends of partitions, users, groups, transactions,
//! streams and definitions.
//!
//! Protocols and services do not access the state directly. Most of these methods only pass a call on to the state that
//! apply shares with readers. They return what this member has applied, so a caller that needs the latest writes of the
//! cluster first calls `catch_up`.
//!
//! A `ShardHandle` (`handle.rs`) is a member's access to one *shard*, which is a replicated log with the state that is
//! derived from it. `derived` is that state, and *apply* is the step that changes it by executing committed entries.
//! `files` has the segment files, and the `tail` of a partition has its ends and its newest batches. The *main shard*
//! is the one that every member has. A node that *follows a bucket* is a read-only copy of another cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::{Catalog, MemberRoles, Members};
use daybook_command::SharePartitionState;
use daybook_segment::PartitionStore;
use daybook_state::access::AccessState;
use daybook_state::consumer_group::{ConfigsOfGroup, GroupOffsets, Memberships, SharePartitions};
use daybook_state::definition::{Definitions, StoredSource};
use daybook_state::event_stream::StreamIndex;
use daybook_state::partition::{PartitionLog, ProducerWindow};
use daybook_state::subject::Subjects;
use daybook_state::transaction::Transactions;
use daybook_types::{
    GroupId, LeaderEpoch, Lsn, NodeRole, Offset, PartitionId, ProducerId, RegisteredSchema, RulesVersion, SchemaKey,
    TopicId,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::handle::ShardHandle;
use crate::watch::Watch;

/// Where a partition begins and ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionEnds {
    /// First offset that may be read.
    pub start_offset: Offset,
    /// Offset of the next record: high watermark.
    pub end_offset: Offset,
    /// Below it every transaction has ended: last stable offset.
    pub stable_offset: Offset,
}

impl ShardHandle {
    /// The first record of a partition that a sink has not delivered yet.
    pub fn needed_by_sinks(&self, partition: PartitionId) -> Option<Offset> {
        self.derived.inspect_sinks(|all| all.needed_from(partition))
    }

    /// The stored state of a sink, or the default value if the sink has not run yet.
    pub fn sink(&self, name: &str) -> crate::StoredSink {
        self.derived.inspect_sinks(|all| all.get(name))
    }

    /// The topics as they are now.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.derived.catalog()
    }

    /// The users, tokens and rules as they are now.
    pub fn access(&self) -> Arc<AccessState> {
        self.derived.access()
    }

    /// Watches the users, tokens and rules.
    pub fn watch_access(&self) -> watch::Receiver<Arc<AccessState>> {
        self.derived.watch_access()
    }

    /// The addresses and versions of the cluster members. Empty on a node that no other node has ever joined.
    pub fn member_infos(&self) -> Arc<Members> {
        // The stored members belong to the followed cluster, and must not be contacted or shown to clients.
        if self.follows_bucket() { Arc::default() } else { self.derived.members() }
    }

    /// The LSN of the last request for a *scavenge*, which removes deleted events from the disk, or 0.
    pub fn scavenge_requested(&self) -> Lsn {
        self.derived.members().scavenge_requested
    }

    /// The roles, regions and labels of the members. Only the main shard has them.
    pub fn member_roles(&self) -> Arc<MemberRoles> {
        Arc::clone(self.member_infos().roles())
    }

    /// The role that this member has now.
    pub fn own_role(&self) -> NodeRole {
        self.member_roles().role(self.node())
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.derived.leader_epoch()
    }

    /// The version of the apply rules that is in force.
    pub fn rules(&self) -> RulesVersion {
        self.derived.rules()
    }

    /// Watches the result of the last `TakeDigest` that this process has applied.
    pub fn watch_digest(&self) -> watch::Receiver<Option<crate::Digest>> {
        self.derived.digest()
    }

    /// A watch that is notified after each entry that concerns the reader in another process.
    pub fn wake_ups(&self) -> watch::Receiver<()> {
        self.derived.wake_ups()
    }

    /// Keeps `counters` current from now on, for a reader in another process.
    pub fn publish_changes(&self, counters: daybook_state::apply::ChangeCounters) {
        self.derived.publish_changes(counters);
    }

    /// The last entry that reads see.
    pub fn applied(&self) -> Lsn {
        *self.derived.applied().borrow()
    }

    /// Waits until reads see `lsn`.
    pub async fn wait_applied(&self, lsn: Lsn) {
        // An error means that nothing more will be applied. Callers have their own timeouts.
        if self.derived.applied().wait_for(|applied| *applied >= lsn).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Calls `look` with the schema registry. Its changes are blocked meanwhile, so keep it short.
    pub fn inspect_schemas<T>(&self, look: impl FnOnce(&Subjects) -> T) -> T {
        self.derived.inspect_schemas(look)
    }

    /// A schema with its references. The result for an id or a GUID never changes, even if the schema is deleted.
    pub fn schema(&self, key: SchemaKey) -> Option<RegisteredSchema> {
        self.inspect_schemas(|all| all.registered(all.id_of(&key)?))
    }

    /// The current SQL definitions.
    pub fn definitions(&self) -> Arc<Definitions> {
        Arc::clone(&self.derived.definitions().borrow())
    }

    /// Watches the SQL definitions.
    pub fn watch_definitions(&self) -> watch::Receiver<Arc<Definitions>> {
        self.derived.definitions()
    }

    /// Watches the LSN of the last entry visible to reads.
    pub fn watch_applied(&self) -> watch::Receiver<Lsn> {
        self.derived.applied()
    }

    pub fn partition(&self, id: PartitionId) -> Option<PartitionEnds> {
        let log = self.derived.log(id)?;
        Some(log.look(|tail| PartitionEnds {
            start_offset: tail.start,
            end_offset: tail.end,
            stable_offset: tail.stable,
        }))
    }

    /// Increases whenever compaction or a scavenge replaces segments of the partition on this member.
    pub fn rewrite_count(&self, id: PartitionId) -> u64 {
        self.files.get(id).map_or(0, |files| files.rewrite_count())
    }

    /// The partition's shared state, for services that maintain its files.
    pub fn log(&self, id: PartitionId) -> Option<Arc<PartitionLog>> {
        self.derived.log(id)
    }

    /// Creates a watch for changes of `partitions`. Create it before reading and await it afterwards, so that no change
    /// is missed.
    pub fn watch(&self, partitions: &[PartitionId]) -> Watch {
        Watch::new(partitions.iter().filter_map(|id| self.derived.log(*id)))
    }

    pub fn group_offsets(&self, group: &GroupId) -> Option<GroupOffsets> {
        self.derived.group_offsets(group)
    }

    /// Partitions for which open transactions wait to commit an offset of the group.
    pub fn unstable_offsets(&self, group: &GroupId) -> BTreeSet<PartitionId> {
        self.derived.unstable_offsets(group)
    }

    /// Calls `look` with the transactional ids. Writes are blocked meanwhile, so keep it short.
    pub fn inspect_transactions<T>(&self, look: impl FnOnce(&Transactions) -> T) -> T {
        self.derived.inspect_transactions(look)
    }

    /// The partition's known producers, with their latest batches.
    pub fn producers(&self, id: PartitionId) -> Option<Vec<(ProducerId, ProducerWindow)>> {
        Some(self.derived.log(id)?.producers())
    }

    /// Every group that has committed something, with its protocol type.
    pub fn groups(&self) -> Vec<(GroupId, String)> {
        self.derived.groups()
    }

    /// The names of the consumer groups and share groups that have a position in `topic`.
    pub fn groups_of_topic(&self, topic: TopicId) -> Vec<String> {
        let has_offset = |group: &GroupId| {
            self.group_offsets(group).is_some_and(|found| found.offsets.keys().any(|id| id.topic == topic))
        };
        let has_state =
            |group: &GroupId| self.share_group(group).is_some_and(|found| found.keys().any(|id| id.topic == topic));

        let consumer_groups = self.groups().into_iter().map(|(group, _)| group).filter(has_offset);
        let share_groups = self.share_groups().into_iter().filter(has_state);
        consumer_groups.chain(share_groups).map(|group| group.0.to_string()).collect()
    }

    /// The stored state of a share group for one partition.
    pub fn share_partition(&self, group: &GroupId, partition: PartitionId) -> Option<SharePartitionState> {
        self.derived.share_partition(group, partition)
    }

    /// The stored state of a share group, by partition.
    pub fn share_group(&self, group: &GroupId) -> Option<SharePartitions> {
        self.derived.share_group(group)
    }

    /// Every share group with stored state.
    pub fn share_groups(&self) -> Vec<GroupId> {
        self.derived.share_groups()
    }

    /// The configs that were set for a group, of any kind.
    pub fn group_configs(&self, group: &GroupId) -> ConfigsOfGroup {
        self.derived.group_configs(group)
    }

    /// Calls `look` with the stored membership of all groups. Writes are blocked meanwhile, so keep it short.
    pub fn inspect_memberships<T>(&self, look: impl FnOnce(&Memberships) -> T) -> T {
        self.derived.inspect_memberships(look)
    }

    /// The groups that have configs.
    pub fn groups_with_configs(&self) -> Vec<GroupId> {
        self.derived.groups_with_configs()
    }

    /// The partition files, for services that maintain them.
    pub fn files(&self) -> &Arc<PartitionStore> {
        &self.files
    }

    /// The index of streams.
    pub fn streams(&self) -> &Arc<StreamIndex> {
        self.derived.streams()
    }

    /// Every persistent subscription by name, as its engine stored it.
    pub fn subscriptions(&self) -> Vec<(String, Bytes)> {
        self.derived.subscriptions()
    }

    /// The source that captures a table into the topic with this name. Apply refuses all other writers.
    pub fn capturing_source(&self, topic: &str) -> Option<String> {
        self.derived.inspect_sources(|all| all.capturing(topic).map(str::to_owned))
    }

    /// The progress of a source; step 0 if it has none yet.
    pub fn source_progress(&self, source: &str) -> StoredSource {
        self.derived.source_progress(source)
    }
}
