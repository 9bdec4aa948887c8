//! The one list of readers that everything asks before it removes records.
//!
//! Suppose that a sink is paused at offset 5, and a key is deleted at offset 7. If retention, compaction or a scavenge
//! removed offset 7, the target would keep that key. So the sink *holds* the partition from offset 5 on.
//!
//! | Remover | Running tables | Views, sinks, stalled tables | Consumer and share groups |
//! |---|---|---|---|
//! | Retention | waits | waits up to `daybook.sink.hold.ms` or `retention.bytes` | no |
//! | Compaction | waits | waits up to `daybook.sink.hold.ms` or `max.compaction.lag.ms` | no |
//! | Early compaction | waits | waits | waits |
//! | Scavenge | waits | waits | no |
//! | DeleteRecords | waits a few seconds | waits a few seconds | no |
//!
//! A *scavenge* removes the events of deleted streams. *Early compaction* runs before a segment is full. A *stalled*
//! table has stopped because of an error. Tables and views *report* the offsets that their stored state has reached.
//!
//! A tombstone expires only after a compaction has passed it, so its expiry needs no check of its own. An erasure asks
//! no reader. A reader that was passed notices the missing offsets, and reports the loss itself.
//!
//! By default, `daybook.sink.hold.ms` ends each hold of a view or a sink, also for a scavenge (`hold_limits.rs`).
//!
//! Invariant: a reader that is defined, but whose position is not known, holds its topic from offset 0.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use daybook_catalog::{Catalog, Topic};
use daybook_command::DefinitionChange;
use daybook_handle::{Definitions, ShardHandle};
use daybook_types::{Offset, PartitionId, TopicId};

use crate::hold_limits::HoldLimits;
use crate::removal_guard::Removal;

/// Knows the tables, views and sinks of the cluster. The node implements it, because it needs the SQL parser and the
/// reports of the members. The defaults describe a cluster in which `held` names all readers.
pub trait Holds: Debug + Send + Sync {
    /// What a majority of the voters, and the bucket, have stored. `None` while that is not known.
    fn held(&self) -> Option<HeldRecords>;

    /// The first offsets that the readers on this member need.
    fn held_here(&self) -> Option<HeldRecords> {
        self.held()
    }

    /// The first time at which a view of this member must retract an event of `topic` because of its `$maxAge`.
    fn first_expiry(&self, _topic: TopicId) -> Option<daybook_types::TimestampMs> {
        None
    }

    /// Whether a stored table or a materialized view is defined that reads the records of `topic`.
    fn has_relation(&self, _topic: &Topic) -> bool {
        false
    }

    /// The topics whose default retention a table may lift but has not, each with the changes of definitions that lift it.
    fn retentions_to_lift(&self, _catalog: &Catalog) -> BTreeMap<TopicId, Vec<DefinitionChange>> {
        BTreeMap::new()
    }

    /// Whether a sink reads the records of `topic`, and has not stored a position in it yet.
    fn has_new_sink(&self, _topic: &Topic) -> bool {
        false
    }

    /// Whether a relation also reads the records of `topic` that later ones have replaced. Such a topic is not compacted
    /// early. Unlike a hold, this does not delay retention.
    fn needs_replaced_records(&self, _topic: &str) -> bool {
        false
    }

    /// Those of `topics` from which `removal` could take the input of a relation that is not on a majority of the voters.
    fn lacking(&self, _removal: Removal, _topics: &[TopicId]) -> BTreeSet<TopicId> {
        BTreeSet::new()
    }

    /// Asks the tables and views of this member that read `topics` to store their state now. It does not wait for that.
    fn request_checkpoints(&self, _topics: Vec<TopicId>) {}
}

/// The first offsets that are kept. A partition without an entry has no such reader, or is newer than the last report.
#[derive(Clone, Debug, Default)]
pub struct HeldRecords {
    /// The rows of a table can be the only copy of these records, so no limit applies.
    pub for_tables: BTreeMap<PartitionId, Offset>,
    /// For views and stalled tables, up to the limits for sinks.
    pub for_views: BTreeMap<PartitionId, Offset>,
}

/// The readers of all partitions, with the reports of one moment.
#[derive(Debug)]
pub(crate) struct HoldList {
    shard: ShardHandle,
    holds: Arc<dyn Holds>,
    has_keyed_table: fn(&Definitions, &str) -> bool,
    /// The reports include all readers of these definitions.
    definitions: Arc<Definitions>,
    reported: Option<HeldRecords>,
    pub limits: HoldLimits,
}

/// The first offsets that the readers of one partition need. `None` if it has no such reader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartitionHolds {
    /// The first offset that the running tables need. Their hold has no limit.
    pub unlimited: Option<Offset>,
    /// The first offset that the views, the sinks and the stalled tables need. Their holds have a limit.
    pub limited: Option<Offset>,
}

impl Holds for HeldRecords {
    fn held(&self) -> Option<HeldRecords> {
        Some(self.clone())
    }
}

impl HoldList {
    /// The list for a decision that all members follow. The holds depend on the configs, so read the catalog first.
    pub fn of_cluster(
        shard: &ShardHandle,
        holds: &Arc<dyn Holds>,
        has_keyed_table: fn(&Definitions, &str) -> bool,
    ) -> Self {
        let definitions = shard.definitions();
        let reported = holds.held();
        Self {
            shard: shard.clone(),
            holds: Arc::clone(holds),
            has_keyed_table,
            definitions,
            reported,
            limits: HoldLimits::new(shard),
        }
    }

    /// The list for a request, which cannot wait for the next checkpoints of other members or for a restore point.
    pub fn of_member(shard: &ShardHandle, holds: &Arc<dyn Holds>) -> Self {
        let definitions = shard.definitions();
        let reported = holds.held_here();
        Self {
            shard: shard.clone(),
            holds: Arc::clone(holds),
            has_keyed_table: |_, _| false,
            definitions,
            reported,
            limits: HoldLimits::new(shard),
        }
    }

    /// Whether the positions of the tables and views are known.
    pub fn is_reported(&self) -> bool {
        self.reported.is_some()
    }

    /// Whether a reader can have been created since the list was made.
    pub fn is_outdated(&self) -> bool {
        !Arc::ptr_eq(&self.definitions, &self.shard.definitions())
    }

    /// It can be slow if the reports have no table for the partition.
    pub fn of(&self, topic: &Topic, id: PartitionId) -> PartitionHolds {
        // A new sink stores its position at some point, so asking in the other order could miss it.
        let of_new_sinks = self.holds.has_new_sink(topic).then_some(Offset(0));
        let limited = [of_new_sinks, self.shard.needed_by_sinks(id), self.of_views(topic, id)];
        PartitionHolds { unlimited: self.of_tables(topic, id), limited: limited.into_iter().flatten().min() }
    }

    /// The lowest position of the consumer groups and share groups that read the partition.
    pub fn of_groups(&self, id: PartitionId) -> Option<Offset> {
        let shard = &self.shard;
        let of_consumers = shard.groups().into_iter().filter_map(|(group, _)| {
            let offsets = shard.group_offsets(&group)?.offsets;
            // A group that has begun with another partition will read this one too.
            let reads_topic = offsets.keys().any(|other| other.topic == id.topic);
            offsets.get(&id).map(|committed| committed.offset).or(reads_topic.then_some(Offset(0)))
        });
        let of_queues =
            shard.share_groups().into_iter().filter_map(|group| Some(shard.share_partition(&group, id)?.start));

        of_consumers.chain(of_queues).min()
    }

    fn of_tables(&self, topic: &Topic, id: PartitionId) -> Option<Offset> {
        let reported = self.reported.as_ref().and_then(|reported| reported.for_tables.get(&id).copied());
        let has_table = || (self.has_keyed_table)(&self.shard.definitions(), topic.name.as_str());
        reported.or_else(|| has_table().then_some(Offset(0)))
    }

    /// The first offset that the views and the stalled tables need.
    pub fn of_views(&self, topic: &Topic, id: PartitionId) -> Option<Offset> {
        let Some(HeldRecords { for_views, .. }) = &self.reported else {
            return self.holds.has_relation(topic).then_some(Offset(0));
        };

        let is_topic_read = || for_views.keys().any(|other| other.topic == id.topic);
        for_views.get(&id).copied().or_else(|| is_topic_read().then_some(Offset(0)))
    }
}

impl PartitionHolds {
    /// The first offset that any of these readers needs.
    pub fn first(self) -> Option<Offset> {
        self.unlimited.into_iter().chain(self.limited).min()
    }
}
