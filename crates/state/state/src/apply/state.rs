//! `ShardState`, the whole state of a shard as apply sees it. The other files of `apply` add the methods for the
//! commands.
//!
//! Only the shard's thread uses it. It owns the `DerivedState` that readers share, and what only apply needs, such as
//! counters. It also tracks which items have changed since the last checkpoint, so that the next one writes only those.
//!
//! A *shard* is one Raft group with its log, and *apply* is its state machine, which executes the committed entries on
//! every member. A *checkpoint* is the snapshot of the replicated state on disk, from which a restart continues.
//! `streams` is the index of the event streams. `recent_keys` has the hashes of the keys that the last SQL commits have
//! written, to find conflicts. An *erasure* removes selected records, and a *timeline* is a branch of the history that
//! begins when a restore has lost entries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use daybook_catalog::{Catalog, Topic};
use daybook_command::{ConfigResource, RulesRefusal, TopicRefusal, UpgradeRules};
use daybook_record::erasure_rule::Erasure;
use daybook_types::{
    DecisionNumber, Lsn, Offset, PartitionId, ProducerId, RulesVersion, TimestampMs, TopicId, UnsupportedRules,
};
use hashbrown::HashMap;

use crate::access::AccessChanges;
use crate::apply::derived::DerivedState;
use crate::apply::recent_keys::RecentKeys;
use crate::apply::row_locks::RowLocks;
use crate::event_stream::EventStreams;
use crate::partition::Partition;

/// Partitions of one topic. The protocols allow far fewer; this only keeps one command from exhausting the memory.
const PARTITIONS_MAX: i32 = 100_000;

/// All state of a shard.
#[derive(Debug)]
pub struct ShardState {
    pub(crate) derived: Arc<DerivedState>,
    /// The values are boxed, because all writers wait while the table grows.
    pub(crate) partitions: HashMap<PartitionId, Box<Partition>>,
    pub(crate) streams: EventStreams,
    pub(crate) recent_keys: BTreeMap<PartitionId, RecentKeys>,
    pub(crate) row_locks: BTreeMap<TopicId, RowLocks>,
    pub(crate) counters: Counters,
    pub(crate) applied: Lsn,
    /// The latest time of an entry that changed a partition or was a *tick*, which only advances this clock. Views use
    /// it for `now()`.
    pub(crate) clock: TimestampMs,
    pub(crate) changed: Changed,
    /// The newest rules that this program implements. Tests raise it to act as a later release.
    rules_max: RulesVersion,
}

/// Shard-wide counters. A *data shard* is a further Raft group that stores the records of some partitions, which are
/// then called *spread*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub next_producer_id: i64,
    /// The number that identifies the newest replica of any data shard.
    pub last_incarnation: u32,
    /// How many partitions were ever spread. It selects the data shard of the next one.
    pub spread_partitions: u64,
    /// In a data shard, the number of the next decision of the main shard that it has to carry out.
    pub placed: DecisionNumber,
}

/// The state changed since the last checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    pub topics: BTreeSet<TopicId>,
    /// Non-topic resources whose configs changed.
    pub configs: BTreeSet<ConfigResource>,
    pub partitions: BTreeSet<PartitionId>,
    /// Deleted partitions, with the keys that a checkpoint may hold for them.
    pub removed: BTreeMap<PartitionId, Removed>,
    pub definitions: BTreeSet<String>,
    /// Whether the schema `public` has changed.
    pub has_public_schema: bool,
    pub has_new_timeline: bool,
    pub access: AccessChanges,
    pub recent_keys: BTreeSet<PartitionId>,
    pub row_locks: BTreeSet<TopicId>,
    /// The offsets whose LSNs are no longer needed.
    pub forgotten_appends: BTreeMap<PartitionId, Vec<Range<Offset>>>,
    /// The number of new erasures.
    pub erasures: usize,
    /// The erasures of the entry that is being applied. Readers do not see them yet.
    pub erasures_of_entry: Vec<Erasure>,
    /// Partitions whose ends or transactions the current entry changed; may contain duplicates.
    pub step: Vec<PartitionId>,
}

/// The keys that a checkpoint may hold for a deleted partition.
#[derive(Debug)]
pub(crate) struct Removed {
    pub producers: Vec<ProducerId>,
    /// Markers of aborted transactions.
    pub aborted: Vec<Offset>,
    pub was_spread: bool,
}

impl Changed {
    /// The partition has new records, or a transaction that ended.
    pub fn append(&mut self, partition: PartitionId) {
        self.partitions.insert(partition);
        self.step.push(partition);
    }
}

impl ShardState {
    /// State before the first entry.
    pub fn empty() -> Self {
        let streams = EventStreams::empty();
        let index = Arc::clone(streams.index());
        Self {
            derived: Arc::new(DerivedState::new(index)),
            partitions: HashMap::new(),
            streams,
            recent_keys: BTreeMap::new(),
            row_locks: BTreeMap::new(),
            counters: Counters::default(),
            applied: Lsn(0),
            clock: TimestampMs::NONE,
            changed: Changed::default(),
            rules_max: RulesVersion::LATEST,
        }
    }

    /// The state shared with readers.
    pub fn derived(&self) -> Arc<DerivedState> {
        Arc::clone(&self.derived)
    }

    /// The version of the rules of apply that is in force. Old entries must keep their outcomes when a release changes
    /// a rule. A decision that differs between versions must branch on this.
    pub(crate) fn rules(&self) -> RulesVersion {
        self.derived.rules()
    }

    pub(crate) fn set_rules(&mut self, version: RulesVersion) -> Result<(), UnsupportedRules> {
        if version < RulesVersion::INITIAL {
            return Err(UnsupportedRules::Older { found: version });
        }
        if version > self.rules_max {
            return Err(UnsupportedRules::Newer { found: version, supported: self.rules_max });
        }

        *self.derived.rules.write() = version;
        Ok(())
    }

    /// Completes an entry. A reader that has seen its LSN also sees the progress of the data shards.
    pub(crate) fn publish(&mut self, lsn: Lsn) {
        self.applied = lsn;
        self.derived.queues.read().values().for_each(|queue| queue.publish());
        self.publish_staged();
        self.derived.set_applied(lsn);
    }

    pub(crate) fn upgrade_rules(
        &mut self,
        upgrade: UpgradeRules,
    ) -> Result<Result<(), RulesRefusal>, UnsupportedRules> {
        let current = self.rules();
        let requested = upgrade.version;
        if requested < current {
            return Ok(Err(RulesRefusal::Downgrade { current, requested }));
        }

        self.set_rules(requested)?;
        self.update_table_topics(&self.definitions());
        Ok(Ok(()))
    }

    pub(crate) fn check_partition_count(&self, asked: i32) -> Result<(), TopicRefusal> {
        if !(1..=PARTITIONS_MAX).contains(&asked) {
            return Err(TopicRefusal::PartitionCount { asked, max: PARTITIONS_MAX });
        }
        Ok(())
    }

    pub(crate) fn change_catalog(
        &mut self,
        change: impl FnOnce(&mut Catalog) -> Result<Arc<Topic>, TopicRefusal>,
    ) -> Result<Arc<Topic>, TopicRefusal> {
        let mut catalog = self.derived.catalog_mut();
        // Copies only if a reader still holds the catalog as it was.
        let topic = change(Arc::make_mut(&mut catalog))?;
        self.changed.topics.insert(topic.id);

        // The catalog is still locked, so a reader who sees the change also sees when it was made.
        let exists = catalog.topic_by_id(topic.id).is_some();
        let mut partitions = topic.partition_ids().filter_map(|id| self.partitions.get(&id));
        let has_records = partitions.any(|partition| partition.stored().end > Offset(0));
        self.derived.removals.write().note_change(self.applied.next(), &topic, exists, has_records);
        Ok(topic)
    }
}

#[cfg(test)]
mod tests;
