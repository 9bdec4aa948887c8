//! Computes which records retention must keep, because a table or a view has not stored them yet.
//!
//! # The problem
//!
//! After a crash, a relation continues from its last checkpoint, and reads the later records again. If retention had
//! removed them, their effect would be lost permanently. The checkpoint of one member is not enough, because that
//! member can lose its disk, and a restore begins with the checkpoints of a backup (*restore point*) in the bucket.
//!
//! # How it works
//!
//! 1. On each member, the SQL process computes `StoredOffsets`: for each partition, the first offset that one of its
//!    relations would read again.
//! 2. `RetentionHolds` lives in the node process. It collects these reports from all members, and remembers the one
//!    that belongs to the last restore point in the bucket.
//! 3. `RetentionHolds::held` takes the highest offset that a majority of the members has stored, and lowers it to that
//!    of the restore point. Retention keeps the records from there on.
//!
//! For example, three voters report the offsets 900, 700 and 200. Two of them have stored everything below 700, so
//! retention may remove that. If the third then finds its input gone, it copies the state of another member. If the
//! last restore point has the offset 500, retention stops at 500 instead.
//!
//! Retention waits for tables without a limit, because they keep rows whose records have expired. It waits for views
//! only up to the limits that also apply to sinks.
//!
//! The view of a sink of events continues past a row for which its query fails, but the sink stops there. The corrected
//! query must read the records after the sink's last batch again, so those count as not stored. The same holds while
//! the sink is paused, because its query can fail before it resumes.
//!
//! Invariant: a report that is missing, or that is older than a reader of the topic, counts as offset 0.
//!
//! The option `members` can restrict a relation to some members, which makes it *placed*. It is *absent* on a member
//! that does not keep it, or is still building it. If a topic can lose records, the voters must build such a relation
//! too, and retention keeps the whole topic until a majority of them has done so.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::{Catalog, Topic};
use daybook_handle::{DefinitionKind, Definitions, Presence};
use daybook_sql_catalog::CatalogItem;
use daybook_types::codec::{Codec, Reader};
use daybook_types::{Lsn, NodeId, Offset, PartitionId, TimestampMs, TopicId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::relation::StoredRelation;
use crate::relation::sink_relations::sink_of_outbox;
use crate::set::placement::{can_lose_records, needed_topics};
use crate::set::views::Views;
use crate::state::sink_batch_marks::SinkMarks;
use crate::types::status::ViewState;

const FORMAT_VERSION: u8 = 1;
/// The offset of a reader that holds no records.
const NOT_HELD: Offset = Offset(i64::MAX);

/// For each partition, the first offset that one member would read again after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct StoredOffsets {
    /// The LSN of the last change to the definition of a table or a materialized view that this report reflects.
    definitions: Lsn,
    /// False if the member maintains no tables and views.
    is_kept: bool,
    /// The offsets of the tables with a key that are not stalled.
    of_tables: BTreeMap<TopicId, StoredTopic>,
    /// The offsets of all tables with a key, and of the views that read the topic itself.
    of_all: BTreeMap<TopicId, StoredTopic>,
    /// The topics of the placed relations that this member has not stored, each with whether one needs every record.
    of_absent: BTreeMap<TopicId, bool>,
    /// The topics that the views among those relations read, directly or through a table.
    of_absent_views: BTreeSet<TopicId>,
    /// For an event topic, the first time at which one of its views must retract an event because of `$maxAge`.
    expiries: BTreeMap<TopicId, TimestampMs>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
struct StoredTopic {
    /// The LSN at which the newest of its readers was created.
    since: Lsn,
    /// By the number of the partition.
    offsets: Vec<Offset>,
}

/// What a node knows about the stored offsets of all members. It outlives the SQL process, as the checkpoints do.
#[derive(Debug, Default)]
pub struct RetentionHolds {
    known: Mutex<Known>,
}

#[derive(Clone, Debug, Default)]
struct Known {
    own: Option<Arc<StoredOffsets>>,
    /// The offsets in the last restore point that this member has uploaded.
    in_bucket: Option<Arc<StoredOffsets>>,
    /// The encoding of `own` and `in_bucket`, which is sent to the other members.
    report: Bytes,
    others: BTreeMap<NodeId, Bytes>,
}

/// The copies that must have a record before retention removes it.
#[derive(Debug)]
pub struct Copies {
    pub this_node: NodeId,
    /// The members, each with whether it votes.
    pub members: Vec<(NodeId, bool)>,
    pub has_bucket: bool,
    /// The member that stores the restore points.
    pub leader: Option<NodeId>,
    /// The topics with their current configs.
    pub catalog: Arc<Catalog>,
}

/// The first offsets that retention keeps.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HeldOffsets {
    /// The offsets that tables need. Retention waits for them without a limit.
    pub for_tables: BTreeMap<PartitionId, Offset>,
    /// The offsets that tables and views need. Retention waits for them up to the limits that apply to sinks.
    pub for_all: BTreeMap<PartitionId, Offset>,
}

/// The offsets of a member, and those of its last restore point.
type Report = (Option<Arc<StoredOffsets>>, Option<Arc<StoredOffsets>>);
/// Selects the offsets of one kind of readers from a report: `of_tables` or `of_all`.
type Readers = fn(&StoredOffsets) -> &BTreeMap<TopicId, StoredTopic>;

impl RetentionHolds {
    /// The stored offsets of this member. `None` until the SQL process has reported.
    pub fn own(&self) -> Option<Arc<StoredOffsets>> {
        self.known.lock().own.clone()
    }

    /// Records the offsets that the SQL process of this member has reported.
    pub fn set_own(&self, stored: StoredOffsets) {
        self.update(|known| known.own = Some(Arc::new(stored)));
    }

    /// Records the stored offsets of the latest restore point. Call it when a restore point is complete, with what
    /// [`Self::own`] has returned before its views were dumped.
    pub fn set_in_bucket(&self, stored: Option<Arc<StoredOffsets>>) {
        self.update(|known| known.in_bucket = stored);
    }

    /// Whether a new restore point would let retention remove more records.
    pub fn is_ahead_of_bucket(&self) -> bool {
        let known = self.known.lock();
        known.own.as_ref().is_some_and(|own| !own.of_all.is_empty()) && known.own != known.in_bucket
    }

    /// What this member sends to the others.
    pub fn report(&self) -> Bytes {
        self.known.lock().report.clone()
    }

    /// Replaces the reports of the other members.
    pub fn set_reports(&self, reports: BTreeMap<NodeId, Bytes>) {
        self.known.lock().others = reports;
    }

    /// Computes the first offsets that retention must keep. `None` while the SQL process has not reported all tables
    /// and views of `definitions`.
    pub fn held(&self, copies: &Copies, definitions: &Definitions) -> Option<HeldOffsets> {
        let known = self.known.lock().clone();
        let own = known.own.clone().filter(|own| own.definitions >= last_change(definitions))?;
        let mut members = known.keepers(copies);
        if members.is_empty() {
            members.push(Arc::clone(&own));
        }
        let bucket = copies
            .has_bucket
            .then(|| copies.leader.and_then(|node| known.report_of(node, copies).1).unwrap_or_default());

        let mut for_tables = held_for(|stored| &stored.of_tables, &own, &members, bucket.as_deref());
        let awaited = awaited_topics(&copies.catalog, &own, &members, bucket.as_deref());
        for_tables.extend(awaited.into_iter().flat_map(Topic::partition_ids).map(|partition| (partition, Offset(0))));

        Some(HeldOffsets { for_tables, for_all: held_for(|stored| &stored.of_all, &own, &members, bucket.as_deref()) })
    }

    /// Returns those of `topics` for which `lacks` can be true on half of the voters or more. A voter without a current
    /// report counts as lacking.
    pub fn lacking(
        &self,
        copies: &Copies,
        definitions: &Definitions,
        topics: &[TopicId],
        lacks: fn(&StoredOffsets, TopicId) -> bool,
    ) -> BTreeSet<TopicId> {
        let known = self.known.lock().clone();
        let members = known.keepers(copies);
        let changed = last_change(definitions);

        let is_lacking = |topic: &TopicId| {
            let complete = members.iter().filter(|stored| stored.definitions >= changed && !lacks(stored, *topic));
            !members.is_empty() && 2 * complete.count() <= members.len()
        };
        topics.iter().copied().filter(is_lacking).collect()
    }

    fn update(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known.lock();
        change(&mut known);
        let report: Report = (known.own.clone(), known.in_bucket.clone());
        known.report = daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(&report));
    }
}

impl Known {
    /// The reports of the voters that maintain tables and views, or of the other members if no voter does.
    fn keepers(&self, copies: &Copies) -> Vec<Arc<StoredOffsets>> {
        // A member without a vote can stay down without stopping the log, so it must not stop retention either.
        let reports = copies.members.iter().map(|(node, votes)| (*votes, self.report_of(*node, copies).0));
        let mut keepers = Vec::from_iter(reports);
        keepers.retain(|(_, stored)| stored.as_ref().is_none_or(|stored| stored.is_kept));
        let has_voters = keepers.iter().any(|(votes, _)| *votes);
        keepers.retain(|(votes, _)| *votes == has_voters);
        keepers.into_iter().map(|(_, stored)| stored.unwrap_or_default()).collect()
    }

    fn report_of(&self, node: NodeId, copies: &Copies) -> Report {
        if node == copies.this_node {
            return (self.own.clone(), self.in_bucket.clone());
        }
        let decode = |bytes: &Bytes| daybook_types::codec::decode(bytes.clone(), FORMAT_VERSION, Reader::get).ok();
        self.others.get(&node).and_then(decode).unwrap_or_default()
    }
}

/// For each partition that a reader in `own` reads, the first offset that a majority of `members` or the `bucket` has
/// not stored. `members` must not be empty.
fn held_for(
    readers: Readers,
    own: &StoredOffsets,
    members: &[Arc<StoredOffsets>],
    bucket: Option<&StoredOffsets>,
) -> BTreeMap<PartitionId, Offset> {
    let mut held = BTreeMap::new();
    for (topic, wanted) in readers(own) {
        for (number, partition) in wanted.partitions(*topic).map(|(partition, _)| partition).enumerate() {
            let offset_in = |stored: &StoredOffsets| {
                let found = readers(stored).get(topic).filter(|_| stored.definitions >= wanted.since);
                found.and_then(|found| found.offsets.get(number)).copied().unwrap_or_default()
            };

            let mut offsets = Vec::from_iter(members.iter().map(|stored| offset_in(stored)));
            offsets.sort_unstable();

            // A stalled member reports `NOT_HELD`, which sorts last. But it has not stored the record, so it must not
            // complete a majority while most others run.
            let running = offsets.partition_point(|offset| *offset < NOT_HELD);
            if 2 * running > offsets.len() {
                offsets.truncate(running);
            }
            let of_majority = offsets[(offsets.len() - 1) / 2];
            held.insert(partition, bucket.map_or(of_majority, |bucket| offset_in(bucket).min(of_majority)));
        }
    }
    held
}

/// The topics that keep all records until the voters have a relation that only other members have kept so far.
///
/// The reports can be older than the config that lets a topic lose records, so they name these topics in advance.
fn awaited_topics<'c>(
    catalog: &'c Catalog,
    own: &StoredOffsets,
    members: &[Arc<StoredOffsets>],
    bucket: Option<&StoredOffsets>,
) -> Vec<&'c Topic> {
    let is_awaited = |topic: &&Topic| {
        let lacks = |stored: &StoredOffsets| {
            stored
                .of_absent
                .get(&topic.id)
                .is_some_and(|needs_every_record| can_lose_records(topic, *needs_every_record))
        };
        let complete = members.iter().filter(|stored| stored.is_kept && !lacks(stored)).count();
        bucket.is_some_and(lacks) || members.iter().any(|stored| lacks(stored)) && 2 * complete <= members.len()
    };
    own.of_all.keys().filter_map(|id| catalog.topic_by_id(*id)).map(|topic| &**topic).filter(is_awaited).collect()
}

/// The LSN of the last change to the definition of any table or materialized view.
fn last_change(definitions: &Definitions) -> Lsn {
    let kinds = [DefinitionKind::Table, DefinitionKind::MaterializedView];
    let relations = definitions.all().filter(|definition| kinds.contains(&definition.kind));
    relations.map(|definition| definition.altered).max().unwrap_or_default()
}

impl StoredOffsets {
    /// Whether the member maintains tables and views.
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// Whether the member lacks a relation that is built from the records of `topic`.
    pub fn lacks_reader(&self, topic: TopicId) -> bool {
        self.of_absent.contains_key(&topic)
    }

    /// Whether the member lacks a relation that needs more than the last record of each key of `topic`.
    pub fn lacks_reader_of_every_record(&self, topic: TopicId) -> bool {
        self.of_absent.get(&topic) == Some(&true)
    }

    /// Whether the member lacks a view of `topic`. Unlike a table, a view keeps its state when its topic is deleted.
    pub fn lacks_view(&self, topic: TopicId) -> bool {
        self.of_absent_views.contains(&topic)
    }

    /// The events of `topic` that exceed their `$maxAge` at this time or later can still be in a view.
    pub fn first_expiry(&self, topic: TopicId) -> Option<TimestampMs> {
        self.expiries.get(&topic).copied()
    }

    /// The first offset of each partition that a table which is not stalled would read again.
    pub fn of_tables(&self) -> impl Iterator<Item = (PartitionId, Offset)> {
        self.of_tables.iter().flat_map(|(topic, stored)| stored.partitions(*topic))
    }
}

impl StoredTopic {
    /// Adds a reader that was `created` at that LSN, and lowers each offset to the first one that it would read again.
    fn add(&mut self, topic: &Topic, created: Lsn, offset_of: impl Fn(PartitionId) -> Offset) {
        self.since = self.since.max(created);
        self.offsets.resize(topic.partition_ids().count(), NOT_HELD);
        for (first, partition) in self.offsets.iter_mut().zip(topic.partition_ids()) {
            *first = offset_of(partition).min(*first);
        }
    }

    fn partitions(&self, topic: TopicId) -> impl Iterator<Item = (PartitionId, Offset)> {
        let partition = move |index| PartitionId { topic, index: daybook_types::PartitionIndex(index) };
        (0..).map(partition).zip(self.offsets.iter().copied())
    }
}

/// Computes the report of this member from the last checkpoint of each table and view. It does not wait for
/// planning.
pub fn stored_offsets(views: &Views) -> StoredOffsets {
    let definitions = views.definitions();
    let catalog = views.shard().catalog();
    let mut stored = StoredOffsets {
        definitions: last_change(definitions.stored()),
        is_kept: views.runs_views(),
        ..StoredOffsets::default()
    };

    // A relation that is not planned yet can turn out to be placed on other members.
    let has_labels = stored.is_kept && definitions.all().any(|item| item.label().is_some());
    for relation in definitions.all() {
        let Some((created, mut topics)) = read_topics(relation, &catalog) else { continue };
        let running = views.running_state(&relation.name).filter(|found| found.links().id == Some(relation.id));
        let is_stalled = running.as_deref().is_some_and(|running| running.status.is_stalled());
        let is_elsewhere = running.as_deref().is_some_and(StoredRelation::is_elsewhere);
        if running.as_deref().map_or(has_labels, is_absent) {
            let needed = needed_topics(relation, &definitions);
            for topic in needed.existing(&catalog) {
                *stored.of_absent.entry(topic.id).or_default() |= needed.needs_every_record(topic);
                topics.push(topic);
            }
            if !relation.is_stored_table() {
                let of_tables = needed.of_tables.iter().filter_map(|name| catalog.topic(name));
                stored.of_absent_views.extend(of_tables.map(|topic| topic.id));
                stored.of_absent_views.extend(topics.iter().map(|topic| topic.id));
            }
        }

        let about = running.as_ref().map(|running| running.status.details());
        // A source can have moved a table to another topic since the view was bound.
        topics.extend(
            about
                .iter()
                .flat_map(|about| &about.topics)
                .filter_map(|id| catalog.topic_by_id(*id))
                .map(|topic| &**topic),
        );

        // A view that has lost input does not continue, so the remaining records are of no use to it.
        let has_ended = is_stalled && about.as_ref().is_some_and(|about| about.report.has_lost_input);
        let offset_of = |partition| match &about {
            _ if has_ended || is_elsewhere => NOT_HELD,
            Some(about) => about.stored_offsets.get(&partition).copied().unwrap_or_default(),
            None => Offset(0),
        };
        let expiry = about.as_ref().and_then(|about| about.stored_expiry).filter(|_| !has_ended && !is_elsewhere);
        for topic in topics {
            if let Some(expiry) = expiry {
                stored.expiries.entry(topic.id).and_modify(|first| *first = expiry.min(*first)).or_insert(expiry);
            }
            stored.of_all.entry(topic.id).or_default().add(topic, created, offset_of);
            if relation.is_stored_table() {
                let while_running = |partition| if is_stalled { NOT_HELD } else { offset_of(partition) };
                stored.of_tables.entry(topic.id).or_default().add(topic, created, while_running);
            }
        }
        drop(about);

        // A view notes a failing row before it stores it, so asking in the other order could miss that row.
        let held = held_for_correction(views, &relation.name).unwrap_or_default();
        let held_topics = BTreeSet::from_iter(held.keys().map(|partition| partition.topic));
        for topic in held_topics.into_iter().filter_map(|id| catalog.topic_by_id(id)) {
            let first_held = |partition: PartitionId| held.get(&partition).copied().unwrap_or_default();
            stored.of_all.entry(topic.id).or_default().add(topic, created, first_held);
        }
    }
    stored
}

/// If `view` belongs to a sink of events that is paused, or whose query fails or is stalled on this member, the first
/// offsets from which a corrected query must compute events. That includes the topics of the views that it reads.
pub fn held_for_correction(views: &Views, view: &str) -> Option<BTreeMap<PartitionId, Offset>> {
    let definitions = views.definitions();
    let sink = sink_of_outbox(view, &definitions)?;
    let appends_events = sink.sink().is_ok_and(|sink| sink.appends_events());
    let running = views.running_state(view).filter(|_| appends_events)?;
    let is_paused = sink.sink().is_ok_and(|sink| sink.paused) || sink.is_paused_by_server();
    if !is_paused && !running.status.is_stalled() && !running.status.failures().fails_now() {
        return None;
    }

    let catalog = views.shard().catalog();
    let undelivered = SinkMarks::read(sink, views.shard()).first_undelivered();
    let relations = running.with_all_upstreams();
    let views = relations.iter().filter(|read| !read.is_table).filter_map(|read| definitions.get(&read.name()));
    let topics = views.flat_map(|read| needed_topics(read, &definitions).existing(&catalog));
    let partitions = topics.flat_map(Topic::partition_ids);
    Some(partitions.map(|id| (id, undelivered.get(&id).copied().unwrap_or_default())).collect())
}

/// For a stored relation, the LSN at which its state was created, and the topics whose records it reads.
fn read_topics<'c>(relation: &CatalogItem, catalog: &'c Catalog) -> Option<(Lsn, Vec<&'c Topic>)> {
    if relation.is_stored_table() {
        let table = relation.table().ok()?;
        return Some((table.stored_since(), vec![&**catalog.topic(&table.topic)?]));
    }

    let binding = relation.binding().filter(|_| relation.kind == DefinitionKind::MaterializedView)?;
    Some((binding.origin.as_ref().map_or(relation.altered, |origin| origin.lsn), binding.topics.existing(catalog)))
}

/// Whether retention cannot rely on the checkpoint of this member, because the relation is still being built or
/// copied here, is moving to other members, or is only on those.
fn is_absent(relation: &StoredRelation) -> bool {
    match relation.presence() {
        Presence::Kept => false,
        Presence::Arriving => {
            let is_building = matches!(relation.status.state(), ViewState::Backfilling { .. });
            is_building || !relation.hold.has_checkpoint() && !relation.status.is_stalled()
        }
        Presence::Leaving | Presence::HandedOver | Presence::Elsewhere => true,
    }
}
