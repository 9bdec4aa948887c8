//! `DerivedState`, the part of a shard's state that readers can see: topics, partitions, groups, users, definitions and
//! more.
//!
//! Only apply changes it, on the shard's thread. Protocols and services read it from any thread, through the shard
//! handle. Each part has its own lock or watch channel, and apply waits while a reader holds a lock, so readers must be
//! short. The state that only apply needs is in `state.rs`.
//!
//! A *shard* is one Raft group with its log, and *apply* is its state machine, which executes the committed entries. A
//! *cut* says where the partitions ended at one LSN. A *lease* is a member's exclusive right to run a sink or similar
//! work. An *erasure* removes selected records, and `removals` has the LSNs at which each topic last lost any. A
//! *digest* is a hash of the state, which members compare. `rules` is the version of apply's behavior, which a cluster
//! raises after an upgrade.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use daybook_catalog::{Catalog, Members, ShardMap};
use daybook_command::SharePartitionState;
use daybook_record::erasure_rule::Erasures;
use daybook_types::{
    BatchNumber, GroupId, LeaderEpoch, Lsn, PartitionId, RulesVersion, SendSync, ShardId, Term, Timelines, TopicId,
};
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::watch;

use crate::access::AccessState;
use crate::apply::advisory_locks::AdvisoryLocks;
use crate::apply::append_lsns::AppendLsns;
use crate::apply::as_of_history::{History, Removal, Removals};
use crate::apply::change_counters::{ChangeCounters, Metadata};
use crate::apply::clock_jumps::ClockJumps;
use crate::apply::data_shards::{StageProgress, Staged};
use crate::apply::digest::Digest;
use crate::apply::kept_steps::StepLists;
use crate::apply::kinds::schema_histories::SchemaHistories;
use crate::apply::leases::Leases;
use crate::apply::schema_marks::SchemaMarks;
use crate::apply::steps::Steps;
use crate::apply::watermarks::Watermarks;
use crate::consumer_group::{
    ConfigsOfGroup, GroupConfigs, GroupOffsets, Groups, Memberships, ShareGroups, SharePartitions, Subscriptions,
};
use crate::definition::{Definitions, Sequences, SinkProgress, SinkRequests, SourceProgress, StoredSource};
use crate::event_stream::StreamIndex;
use crate::partition::{DecisionQueue, PartitionLog};
use crate::subject::Subjects;
use crate::transaction::Transactions;

/// The state that results from the applied entries of a shard. Shared between apply, which writes, and any number of
/// readers.
#[derive(Debug, SendSync)]
pub struct DerivedState {
    pub(crate) catalog: RwLock<Arc<Catalog>>,
    pub(crate) members: RwLock<Arc<Members>>,
    pub(crate) shard_map: watch::Sender<Arc<ShardMap>>,
    /// For each *data shard* (a further Raft group that stores some partitions), the offsets and other decisions that
    /// it has not carried out yet.
    pub(crate) queues: RwLock<BTreeMap<ShardId, Arc<DecisionQueue>>>,
    /// Only in a data shard: the batches that wait for their offsets.
    pub(crate) staged: Mutex<Staged>,
    pub(crate) stage_progress: watch::Sender<StageProgress>,
    pub(crate) access: watch::Sender<Arc<AccessState>>,
    pub(crate) logs: RwLock<HashMap<PartitionId, Arc<PartitionLog>>>,
    pub(crate) groups: RwLock<Groups>,
    pub(crate) subscriptions: RwLock<Subscriptions>,
    pub(crate) share_groups: RwLock<ShareGroups>,
    pub(crate) group_configs: RwLock<GroupConfigs>,
    pub(crate) memberships: RwLock<Memberships>,
    pub(crate) transactions: RwLock<Transactions>,
    pub(crate) definitions: watch::Sender<Arc<Definitions>>,
    pub(crate) sequences: RwLock<Sequences>,
    pub(crate) leases: RwLock<Leases>,
    pub(crate) advisory_locks: RwLock<AdvisoryLocks>,
    pub(crate) erasures: watch::Sender<Arc<Erasures>>,
    pub(crate) schemas: RwLock<Subjects>,
    /// Where each partition ended when a schema was registered.
    pub(crate) schema_marks: RwLock<SchemaMarks>,
    pub(crate) schema_histories: RwLock<SchemaHistories>,
    pub(crate) sources: RwLock<SourceProgress>,
    pub(crate) sinks: RwLock<SinkProgress>,
    sink_requests: watch::Sender<Arc<SinkRequests>>,
    pub(crate) watermarks: RwLock<Watermarks>,
    pub(crate) clock_jumps: RwLock<ClockJumps>,
    /// How each recent entry has changed the ends of the partitions. Views follow these steps.
    pub(crate) steps: RwLock<Steps>,
    /// The same for older entries, with less detail, for `AS OF`.
    pub(crate) history: RwLock<History>,
    pub(crate) append_lsns: AppendLsns,
    pub(crate) kept_steps: StepLists,
    pub(crate) removals: RwLock<Removals>,
    pub(crate) streams: Arc<StreamIndex>,
    pub(crate) digest: watch::Sender<Option<Digest>>,
    applied: watch::Sender<Lsn>,
    wake_ups: watch::Sender<()>,
    /// Shared memory, through which the child process that runs SQL learns of changes.
    pub(crate) counters: OnceLock<ChangeCounters>,
    trims: AtomicU64,
    term: AtomicU64,
    pub(crate) rules: RwLock<RulesVersion>,
    /// The branches of the cluster's history. A restore or a promotion that loses entries begins a new *timeline*.
    pub(crate) timelines: RwLock<Option<Arc<Timelines>>>,
    pub lost_epochs: RwLock<super::LostEpochs>,
    pub(crate) offset_gaps: RwLock<BTreeMap<PartitionId, crate::partition::OffsetGaps>>,
    /// The history while [`Self::timelines`] is `None`. It follows from the cluster id, so apply must not read it.
    pub first_timeline: OnceLock<Arc<Timelines>>,
}

impl DerivedState {
    pub(crate) fn new(streams: Arc<StreamIndex>) -> Self {
        Self {
            catalog: RwLock::default(),
            members: RwLock::default(),
            shard_map: watch::Sender::default(),
            queues: RwLock::default(),
            staged: Mutex::default(),
            stage_progress: watch::Sender::default(),
            access: watch::Sender::default(),
            logs: RwLock::default(),
            groups: RwLock::default(),
            subscriptions: RwLock::default(),
            share_groups: RwLock::default(),
            group_configs: RwLock::default(),
            memberships: RwLock::default(),
            transactions: RwLock::default(),
            definitions: watch::Sender::default(),
            sequences: RwLock::default(),
            leases: RwLock::default(),
            advisory_locks: RwLock::default(),
            erasures: watch::Sender::default(),
            schemas: RwLock::default(),
            schema_marks: RwLock::default(),
            schema_histories: RwLock::default(),
            sources: RwLock::default(),
            sinks: RwLock::default(),
            sink_requests: watch::Sender::default(),
            watermarks: RwLock::default(),
            clock_jumps: RwLock::default(),
            steps: RwLock::new(Steps::new(Lsn(0), std::iter::empty())),
            history: RwLock::default(),
            append_lsns: AppendLsns::default(),
            kept_steps: StepLists::default(),
            removals: RwLock::default(),
            streams,
            digest: watch::Sender::default(),
            applied: watch::Sender::new(Lsn(0)),
            wake_ups: watch::Sender::default(),
            counters: OnceLock::new(),
            trims: AtomicU64::new(0),
            term: AtomicU64::new(0),
            rules: RwLock::new(RulesVersion::INITIAL),
            timelines: RwLock::default(),
            lost_epochs: RwLock::default(),
            offset_gaps: RwLock::default(),
            first_timeline: OnceLock::new(),
        }
    }

    /// The topics as they are now.
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.read())
    }

    /// The users, tokens and rules as they are now.
    pub fn access(&self) -> Arc<AccessState> {
        Arc::clone(&self.access.borrow())
    }

    /// Watches the users, tokens and rules.
    pub fn watch_access(&self) -> watch::Receiver<Arc<AccessState>> {
        self.access.subscribe()
    }

    /// The members of the cluster as they are now.
    pub fn members(&self) -> Arc<Members> {
        Arc::clone(&self.members.read())
    }

    pub fn log(&self, partition: PartitionId) -> Option<Arc<PartitionLog>> {
        self.logs.read().get(&partition).cloned()
    }

    pub fn group_offsets(&self, group: &GroupId) -> Option<GroupOffsets> {
        let shared = self.groups.read().group(group).cloned();
        shared.map(Arc::unwrap_or_clone)
    }

    /// Every group that has committed something, with its protocol type.
    pub fn groups(&self) -> Vec<(GroupId, String)> {
        self.groups.read().groups().map(|(id, offsets)| (id.clone(), offsets.protocol_type.clone())).collect()
    }

    /// Partitions for which open transactions wait to commit an offset of the group.
    pub fn unstable_offsets(&self, group: &GroupId) -> BTreeSet<PartitionId> {
        self.groups.read().unstable(group)
    }

    /// Calls `look` with the transactional ids. Apply is blocked meanwhile, so keep it short.
    pub fn inspect_transactions<T>(&self, look: impl FnOnce(&Transactions) -> T) -> T {
        look(&self.transactions.read())
    }

    /// Calls `look` with the schema registry. Its changes are blocked meanwhile, so keep it short.
    pub fn inspect_schemas<T>(&self, look: impl FnOnce(&Subjects) -> T) -> T {
        look(&self.schemas.read())
    }

    /// The index of streams.
    pub fn streams(&self) -> &Arc<StreamIndex> {
        &self.streams
    }

    /// Every persistent subscription by name, as its engine stored it.
    pub fn subscriptions(&self) -> Vec<(String, Bytes)> {
        self.subscriptions.read().all().map(|(name, body)| (name.to_owned(), body.clone())).collect()
    }

    /// The stored state of a share group for one partition.
    pub fn share_partition(&self, group: &GroupId, partition: PartitionId) -> Option<SharePartitionState> {
        self.share_groups.read().partition(group, partition).cloned()
    }

    /// The stored state of a share group, by partition.
    pub fn share_group(&self, group: &GroupId) -> Option<SharePartitions> {
        self.share_groups.read().group(group).cloned()
    }

    /// Every share group with stored state.
    pub fn share_groups(&self) -> Vec<GroupId> {
        self.share_groups.read().groups().map(|(group, _)| group.clone()).collect()
    }

    /// The configs that were set for a group, of any kind.
    pub fn group_configs(&self, group: &GroupId) -> ConfigsOfGroup {
        self.group_configs.read().group(group).cloned().unwrap_or_default()
    }

    /// Calls `look` with the stored membership of all groups.
    pub fn inspect_memberships<T>(&self, look: impl FnOnce(&Memberships) -> T) -> T {
        look(&self.memberships.read())
    }

    /// The groups that have configs.
    pub fn groups_with_configs(&self) -> Vec<GroupId> {
        self.group_configs.read().groups().map(|(group, _)| group.clone()).collect()
    }

    /// Watches the SQL definitions.
    pub fn definitions(&self) -> watch::Receiver<Arc<Definitions>> {
        self.definitions.subscribe()
    }

    /// On a replica, the oldest batch that no decision has placed or discarded.
    pub fn first_unplaced_batch(&self) -> BatchNumber {
        BatchNumber(self.staged.lock().batches.numbers().start)
    }

    /// Calls `look` with the counters of identity columns. Apply waits while `look` runs.
    pub fn inspect_sequences<T>(&self, look: impl FnOnce(&Sequences) -> T) -> T {
        look(&self.sequences.read())
    }

    /// Calls `look` with the progress of all sinks. Apply waits while `look` runs.
    pub fn inspect_sinks<T>(&self, look: impl FnOnce(&SinkProgress) -> T) -> T {
        look(&self.sinks.read())
    }

    /// Watches what users ask of sinks.
    pub fn sink_requests(&self) -> watch::Receiver<Arc<SinkRequests>> {
        self.sink_requests.subscribe()
    }

    /// Calls `look` with the progress of all sources. Apply is blocked meanwhile, so keep it short.
    pub fn inspect_sources<T>(&self, look: impl FnOnce(&SourceProgress) -> T) -> T {
        look(&self.sources.read())
    }

    /// The progress of a source; step 0 if it has none yet.
    pub fn source_progress(&self, source: &str) -> StoredSource {
        self.sources.read().get(source).cloned().unwrap_or_default()
    }

    /// Calls `look` with the recent steps of the log. Apply is blocked meanwhile, so keep it short.
    pub fn inspect_steps<T>(&self, look: impl FnOnce(&Steps) -> T) -> T {
        look(&self.steps.read())
    }

    /// A copy of the history of cuts.
    pub fn history(&self) -> History {
        self.history.read().clone()
    }

    /// When records were last removed from a topic.
    pub fn removal(&self, topic: TopicId) -> Removal {
        self.removals.read().topics.get(&topic).copied().unwrap_or_default()
    }

    /// Calls `look` with the watermarks of all tables. Apply is blocked meanwhile, so keep it short.
    pub fn inspect_watermarks<T>(&self, look: impl FnOnce(&Watermarks) -> T) -> T {
        look(&self.watermarks.read())
    }

    /// Watches the result of the last `TakeDigest` that this process has applied.
    pub fn digest(&self) -> watch::Receiver<Option<Digest>> {
        self.digest.subscribe()
    }

    /// Watches the LSN of the last applied entry.
    pub fn applied(&self) -> watch::Receiver<Lsn> {
        self.applied.subscribe()
    }

    /// The term of the last entry, as Kafka's leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        leader_epoch(Term(self.term.load(Ordering::Acquire)))
    }

    /// The version of the apply rules that is in force.
    pub fn rules(&self) -> RulesVersion {
        *self.rules.read()
    }

    /// The history of timelines. `None` if the cluster is in its first one.
    pub fn timelines(&self) -> Option<Arc<Timelines>> {
        self.timelines.read().clone()
    }

    /// Keeps `counters` current from now on. Only the first call has an effect.
    pub fn publish_changes(&self, counters: ChangeCounters) {
        // Apply writes the counters under these locks.
        let steps = self.steps.read();
        let applied = self.applied.borrow();
        if self.counters.set(counters).is_ok() {
            counters.note_all_topics(steps.range().1);
            counters.note_applied(*applied);
        }
    }

    /// A receiver that is notified after each entry that concerns the reader of the counters; see
    /// [`ChangeCounters::watch_only`].
    pub fn wake_ups(&self) -> watch::Receiver<()> {
        self.wake_ups.subscribe()
    }

    /// A counter that increases after the start of any partition has moved.
    pub fn trim_count(&self) -> u64 {
        self.trims.load(Ordering::Acquire)
    }

    pub(crate) fn note_trim(&self) {
        self.trims.fetch_add(1, Ordering::Release);
        self.counters.get().inspect(|counters| counters.note_trim());
    }

    /// Call it after a request to the sink `name`, and after that sink has lost its name.
    pub(crate) fn publish_sink_request(&self, name: &str) {
        let request = self.sinks.read().get(name).request();
        self.sink_requests.send_if_modified(|all| {
            let is_new = all.get(name).copied().unwrap_or_default() != request;
            if is_new {
                self.note_change(Metadata::SinkRequests);
                let all = Arc::make_mut(all);
                all.remove(name);
                all.extend((request != Default::default()).then(|| (name.to_owned(), request)));
            }
            is_new
        });
    }

    pub(crate) fn catalog_mut(&self) -> RwLockWriteGuard<'_, Arc<Catalog>> {
        self.kept_steps.request_review();
        let catalog = self.catalog.write();
        self.note_change(Metadata::Catalog);
        catalog
    }

    pub(crate) fn members_mut(&self) -> RwLockWriteGuard<'_, Arc<Members>> {
        let members = self.members.write();
        self.note_change(Metadata::Members);
        members
    }

    /// Call it while `part` is locked for writing, so that a reader gets the new version together with the new value.
    pub(crate) fn note_change(&self, part: Metadata) {
        self.counters.get().inspect(|counters| counters.note_metadata(part));
    }

    pub(crate) fn set_term(&self, term: Term) {
        self.term.store(term.0, Ordering::Release);
    }

    pub(crate) fn set_applied(&self, lsn: Lsn) {
        self.applied.send_modify(|applied| {
            *applied = lsn;
            self.counters.get().inspect(|counters| counters.note_applied(lsn));
        });

        if self.counters.get().is_some_and(|counters| counters.take_wake_up()) {
            self.wake_ups.send_replace(());
        }
    }
}

/// Converts a term to Kafka's leader epoch, whose 31 bits allow two billion elections.
pub fn leader_epoch(term: Term) -> LeaderEpoch {
    LeaderEpoch(i32::try_from(term.0).unwrap_or(i32::MAX))
}
