//! Tracks how far an open table or view has read its topics, and turns new records into rows for its operators.
//!
//! A relation must get each committed record exactly once, and at the same LSN on every member. An offset for each
//! partition is not enough for that, because the records of a transaction become visible only at its commit. So the
//! `position` is a *cut*: for each partition, its end offset at one LSN and the transactions that were still open
//! there.
//!
//! For example, a partition ends at offset 50 at LSN 100, and a transaction with the offsets 40 to 44 is open. At LSN
//! 110, it ends at offset 60, and that transaction has committed. The update (*step*) from LSN 100 to 110 then reads
//! the offsets 40 to 44 and 50 to 59. `new_records` returns the two cuts, and `decode` converts the records.
//!
//! `pass.rs` asks `LiveInput` at which cuts the next steps can end. Besides the writes, these are the LSNs for which a
//! reader waits, and those at which a sink ends a batch (`sink_marks`). `advance.rs` reads the records and moves the
//! position, and `store.rs` stores it with each checkpoint. Input from other tables and views (`upstreams`) comes from
//! `upstream.rs`.
//!
//! Invariant: the LSN and the offsets of the position only advance.

mod chunks;
mod clock;
mod events;
mod faults;
mod migrated;
mod missed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_catalog::Catalog;
use daybook_dataflow::{Input, KeyedChange, Origin, SourceId};
use daybook_handle::{Cut, MissedOffsets, NearestCut, PartitionCut, PastPosition};
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_record::DecodedRecords;
use daybook_table::{Decoder, HiddenEvents, Rejected, Relation};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};

use self::clock::RequestedTick;
use crate::maintain::run_context::RunContext;
use crate::maintain::sink_marks::Marks;
use crate::maintain::upstream::Upstreams;
use crate::relation::StoredRelation;
use crate::state::contained_events::ContainedEvents;
use crate::state::failing_rows::{FailingRecord, InputOffsets};
use crate::state::step::{StepBuffer, table_name};
use crate::store::checkpoint::{DECODER, HISTORIES, MISSED, POSITION, read_missed};
use crate::types::invalid_and_late_records::RejectedRecord;
use crate::types::phase::Phase;
use crate::types::position::Position;
use crate::types::read_columns::MigratedInput;
use crate::types::run_error::{RunError, USE_REMAINING_RECORDS, lost, relation_failed, state_failed};

pub(super) struct LiveInput<'a> {
    context: &'a RunContext,
    /// The inputs that are read from topics.
    inputs: Vec<InputRelation>,
    /// The input topics in ascending order, each with the inputs that read it.
    topics: BTreeMap<TopicId, Vec<usize>>,
    /// The catalog in which `topics` were found.
    catalog: Arc<Catalog>,
    has_found_topics: bool,
    /// The event topics that can still lack their stream index.
    unindexed: Vec<TopicId>,
    /// Which events of each stream the operators contain. `None` unless the view retracts hidden events.
    pub contained: Option<ContainedEvents>,
    initially_hidden: Option<HiddenEvents>,
    upstreams: Upstreams,
    pub sink_marks: Marks,
    /// The position that the dataflow and the result have processed.
    position: Position,
    /// The position of the last checkpoint.
    stored_position: Position,
    /// The applied LSN when the relation was opened, or its position if that was later. No earlier run has read beyond
    /// it.
    opened_at: Lsn,
    /// The shard's count of trims when `stored_position` was last compared with the starts of the partitions.
    trim_count: u64,
    missed: MissedOffsets,
    /// Whether `missed` was compared with the other members since it last grew.
    is_compared: bool,
    requested_tick: Option<RequestedTick>,
}

struct InputRelation {
    relation: Arc<Relation>,
    decoder: Decoder,
    /// What `decoder` decodes, if that is not `relation`.
    migrated: Option<Arc<MigratedInput>>,
    /// The ids of the columns that have replaced others, as far as the state is known to agree with them. See
    /// `migrated.rs`.
    checked_successors: Vec<u8>,
}

/// A partition of an input, and what is newly visible in it.
pub(super) struct NewRecords {
    pub partition: PartitionId,
    pub from: PartitionCut,
    pub to: PartitionCut,
}

/// A partition of an input with keys, whose deleted keys the state remembers.
pub(super) struct KeyedPartition {
    pub source: SourceId,
    pub index: PartitionIndex,
    pub start: Offset,
    first_unread: Offset,
    is_only_partition: bool,
    /// The topic has forgotten the deletions before this time.
    expired_ms: Option<i64>,
}

impl<'a> LiveInput<'a> {
    pub fn open(
        context: &'a RunContext,
        (tables, meta): (&Tables, &KvTable),
        position: Position,
        phase: Phase,
    ) -> Result<Self, RunError> {
        let missed = read_missed(meta)?;
        let open = |relation| InputRelation::open(context, relation, meta);
        Ok(Self {
            context,
            upstreams: Upstreams::open(context, tables, meta.get(HISTORIES).map_err(lost)?)?,
            inputs: context.compiled.inputs.iter().map(open).collect::<Result<_, _>>()?,
            sink_marks: Marks::default(),
            topics: BTreeMap::new(),
            catalog: context.shard.catalog(),
            has_found_topics: false,
            unindexed: Vec::new(),
            contained: context.compiled.retracts_events().then(|| ContainedEvents::open(tables)).transpose()?,
            initially_hidden: HiddenEvents::new(&context.shard, context.compiled.hiding_cuts.clone()),
            opened_at: context.shard.applied().max(position.lsn),
            stored_position: position.clone(),
            position,
            trim_count: context.shard.trim_count(),
            missed,
            is_compared: phase.is_exact() || missed.count == 0,
            requested_tick: None,
        })
    }

    pub fn position(&self) -> &Position {
        &self.position
    }

    pub fn opened_at(&self) -> Lsn {
        self.opened_at
    }

    pub fn missed(&self) -> MissedOffsets {
        self.missed
    }

    pub fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.topics.keys().copied()
    }

    pub fn upstreams(&self) -> &Upstreams {
        &self.upstreams
    }

    pub fn upstreams_mut(&mut self) -> &mut Upstreams {
        &mut self.upstreams
    }

    /// The size of what it has not stored yet.
    pub fn dirty_bytes(&self) -> usize {
        self.upstreams.dirty_bytes() + self.contained.as_ref().map_or(0, |contained| contained.dirty_bytes)
    }

    /// The views and tables whose rows are the input at the position.
    pub fn upstream_relations(&self) -> Vec<Arc<StoredRelation>> {
        let spans = self.upstreams.spans(&self.context.shared.links(), self.position.lsn);
        spans.into_iter().map(|span| span.view).collect()
    }

    /// The source of the dataflow that gets the rows of an upstream relation.
    pub fn source_of_upstream(&self, number: usize) -> SourceId {
        SourceId(self.inputs.len() + number)
    }

    /// Resolves the input topics. Topics that were already read must still exist, and a table must still have `table_topic`.
    pub fn find_topics(&mut self, table_topic: impl FnOnce() -> Option<TopicId>) -> Result<(), RunError> {
        let catalog = self.context.shard.catalog();
        if Arc::ptr_eq(&catalog, &self.catalog) && self.has_found_topics {
            return Ok(());
        }
        if let Some(table) = self.context.compiled.table()
            && catalog.topic(&table.topic).map(|topic| topic.id) != table_topic()
        {
            return Err(RunError::Rewrite);
        }

        let mut topics: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (index, input) in self.inputs.iter().enumerate() {
            for topic in input.relation.topics(&catalog).map_err(relation_failed)? {
                topics.entry(topic).or_default().push(index);
            }
        }
        if let Some(gone) = self.position.topics().find(|topic| !topics.contains_key(topic)) {
            let known = self.context.shared.status.details().names.get(&gone).cloned();
            let name = known.unwrap_or_else(|| gone.to_string());
            return Err(RunError::Stalled(format!(
                "topic \"{name}\", whose records are in the view, was deleted. {USE_REMAINING_RECORDS}"
            )));
        }
        // A state that has not read the deleted topic, as on a new member, must not answer from its successor.
        if let Some(gone) = self.context.origin.deleted_topic(&self.context.shard, &catalog) {
            return Err(RunError::Stalled(format!(
                "{gone} was deleted after the view was created. {USE_REMAINING_RECORDS}"
            )));
        }
        let earlier = std::mem::replace(&mut self.topics, topics);
        self.has_found_topics = true;
        self.note_event_topics(|topic| earlier.contains_key(&topic));
        let mut about = self.context.shared.status.details();
        about.topics = self.topics.keys().copied().collect();
        for topic in self.topics.keys().filter_map(|id| catalog.topic_by_id(*id)) {
            about.names.insert(topic.id, topic.name.to_string());
        }
        for topic in self.context.origin.topics.of_tables.iter().filter_map(|name| catalog.topic(name)) {
            about.names.insert(topic.id, topic.name.to_string());
        }
        drop(about);
        self.catalog = catalog;
        Ok(())
    }

    /// Up to `max` cuts after the position, one for each LSN at which an input topic or a watermark can have changed. `None`
    /// if the log no longer knows them.
    pub fn next_cuts(&self, max: usize) -> Option<Vec<Cut>> {
        // A window over another view closes when the watermark of that view's table advances.
        let timed = self.context.compiled.watermarks.iter().filter_map(|key| Some(self.catalog.topic(&key.topic)?.id));
        let topics = BTreeSet::from_iter(self.topics().chain(timed));
        let has_others = topics.len() > self.topics.len();

        let cuts = self.context.shard.cuts_after(self.position.lsn, Vec::from_iter(topics), max)?;
        Some(if has_others { cuts.iter().map(|cut| self.only_inputs(cut)).collect() } else { cuts })
    }

    /// The cut of the input topics at `lsn`, if the log or a sink still knows it.
    pub fn cut_at(&self, lsn: Lsn) -> Option<Cut> {
        Some(self.only_inputs(&self.context.shard.cut_at(lsn).or_else(|| self.sink_marks.cut_at(lsn))?))
    }

    /// The cuts of the marks after the position and before `end` at which the topics can still be read.
    pub fn sink_batch_ends(&self, end: Lsn, phase: Phase) -> impl Iterator<Item = Cut> {
        let is_trimmed = move |cut: &Cut| {
            let topics = self.topics().filter_map(|topic| self.catalog.topic_by_id(topic));
            topics.flat_map(|topic| topic.partition_ids()).any(|id| {
                let end = cut.partition(id).map_or(Offset(0), |cut| cut.end);
                self.context.shard.partition(id).is_some_and(|ends| ends.start_offset > end)
            })
        };
        // A new state begins with the remaining records. After an earlier cut, it would have missed some.
        let is_readable = move |cut: &Cut| self.new_records(cut).is_ok() && (phase.was_exact() || !is_trimmed(cut));

        let marks = self.sink_marks.between(self.position.lsn, end).split_off(&*self.context.earliest_step_end.lock());
        marks.into_iter().filter_map(|mark| self.cut_at(mark)).filter(is_readable)
    }

    fn only_inputs(&self, cut: &Cut) -> Cut {
        cut.of(cut.partitions().map(|(id, _)| id).filter(|id| self.topics.contains_key(&id.topic)))
    }

    /// The partitions that have to be read to reach `cut`.
    pub fn new_records(&self, cut: &Cut) -> Result<Vec<NewRecords>, RunError> {
        let changed: Vec<_> = cut
            .partitions()
            .filter(|(id, _)| self.topics.contains_key(&id.topic))
            .map(|(partition, to)| NewRecords { partition, from: self.position.partition(partition), to: to.clone() })
            .filter(|new| new.from != new.to)
            .collect();

        // Stored state can be ahead of a log that is still being applied. Going back would read records twice.
        if cut.lsn < self.position.lsn || changed.iter().any(|new| new.to.end < new.from.end) {
            return Err(RunError::Blocked(format!(
                "its state contains records that the log does not have at LSN {}",
                cut.lsn
            )));
        }
        Ok(changed)
    }

    /// Estimates the total number of records and the number already read.
    pub fn measure(&self, to: &Cut, phase: Phase, step: &mut StepBuffer) {
        for (partition, cut) in to.partitions() {
            let read = self.position.partition(partition).end;
            // The backlog of an existing view, or all input of a new one.
            let start = if phase.is_exact() {
                read
            } else {
                self.context.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset)
            };
            // A view that keeps up does not ask for the offsets that a restore has skipped.
            let gaps = if phase.is_exact() { Default::default() } else { self.context.shard.offset_gaps(partition) };
            step.of += gaps.count(start..cut.end).unsigned_abs();
            step.done += gaps.count(start..read).unsigned_abs();
        }
    }

    pub fn decode(
        &mut self,
        partition: PartitionId,
        records: &DecodedRecords,
        step: &mut StepBuffer,
    ) -> Result<(), RunError> {
        for index in self.topics.get(&partition.topic).cloned().unwrap_or_default() {
            let input = &mut self.inputs[index];
            let mut decoded = input.decoder.decode_chunk(records, partition).map_err(relation_failed)?;
            decoded.rows = input.with_planned_types(decoded.rows)?;
            step.records += records.count() as usize;
            step.input_bytes += records.expanded_bytes;
            self.context.reject(|| table_name(&input.relation), &decoded.rejected);
            if decoded.rejected.iter().any(Rejected::is_removal) {
                refuse_removals(self.context, &input.relation)?;
            }
            self.withhold_faults(index, &mut decoded, step)?;
            let input = &self.inputs[index];
            let placeholders = decoded.placeholders(input.relation.key_columns().unwrap_or_default());
            let Some(changes) = decoded.changes.take() else {
                self.add_rows(index, partition, decoded, step)?;
                continue;
            };

            let keyed = |change: daybook_table::Change| KeyedChange {
                key: change.key,
                row: change.row,
                partition: partition.index.0,
                offset: change.offset.0,
                lsn: change.lsn.0,
                time_ms: change.time.0,
                kept: change.kept,
                clears: change.clears,
                is_copy: change.is_copy,
            };
            let keys = changes.into_iter().map(keyed).collect();
            step.inputs.push((SourceId(index), Input::Keyed { rows: decoded.rows, keys, placeholders }));
        }
        Ok(())
    }

    /// Records that the records of `new` before `next` are processed.
    pub fn read_up_to(&mut self, new: &NewRecords, next: Offset) {
        self.position.read_up_to(new.partition, next, [&new.from, &new.to]);
        self.note_ends(std::iter::once((new.partition, next.max(new.from.end))));
    }

    /// Records that all records of `new` are read.
    pub fn read_all(&mut self, new: &NewRecords) {
        self.position.partitions.insert(new.partition, new.to.clone());
    }

    /// Records that the position is the log's cut at `lsn`.
    pub fn reach(&mut self, lsn: Lsn, time: TimestampMs) {
        assert!(lsn >= self.position.lsn, "the position of a view only advances");
        self.position.lsn = lsn;
        self.position.time = time;
    }

    pub fn note_ends(&self, ends: impl Iterator<Item = (PartitionId, Offset)>) {
        let mut about = self.context.shared.status.details();
        about.ends.extend(ends.map(|(partition, end)| (partition, end.0)));
    }

    /// Reports the records that were written after the row of their key, but did not replace it.
    pub fn reject_outranked(&self, changes: Vec<(SourceId, KeyedChange)>) {
        for (SourceId(input), change) in changes {
            let Some((topic, _)) = self.topics.iter().find(|(_, inputs)| inputs.contains(&input)) else { continue };
            self.context.shared.status.rejected().push(RejectedRecord {
                table: table_name(&self.inputs[input].relation),
                partition: PartitionId { topic: *topic, index: PartitionIndex(change.partition) },
                offset: Offset(change.offset),
                time: TimestampMs(change.time_ms),
                reason: "a record of its key in another partition counts as later, and remains the row; write it again"
                    .to_owned(),
                value: None,
            });
        }
    }

    /// The record from which a failing row comes. `None` for a row of another view.
    pub fn record_of(&self, source: SourceId, origin: Origin, offsets: &InputOffsets) -> Option<FailingRecord> {
        let table = table_name(&self.inputs.get(source.0)?.relation);
        match origin {
            Origin::Key { partition, offset, time_ms, .. } => {
                let (topic, _) = self.topics.iter().find(|(_, inputs)| inputs.contains(&source.0))?;
                let partition = PartitionId { topic: *topic, index: PartitionIndex(partition) };
                Some(FailingRecord { table, partition, offset: Offset(offset), time: TimestampMs(time_ms) })
            }
            Origin::Row(mut index) => {
                for (_, partition, offsets) in offsets.iter().filter(|(id, ..)| *id == source) {
                    if let Some(&offset) = offsets.get(index) {
                        return Some(FailingRecord { table, partition: *partition, offset, time: TimestampMs::NONE });
                    }
                    index -= offsets.len();
                }
                None
            }
        }
    }

    /// The partitions whose deleted keys can be forgotten at the next checkpoint. A deletion is remembered for as long
    /// as an older record of its key can still arrive.
    pub fn keyed_partitions(&self, phase: Phase) -> Vec<KeyedPartition> {
        // A write can read a table's store before this checkpoint is in it, so the store must have the deletion already.
        let position = if self.context.shared.is_table { &self.stored_position } else { &self.position };
        let mut partitions = Vec::new();
        for (id, first_unread) in position.settled_ends(&self.context.shard, |topic| self.has_keys(topic)) {
            let Some(topic) = self.catalog.topic_by_id(id.topic) else { continue };
            // Between two cuts, the other partitions can have unread records of any age.
            if topic.partitions > 1 && !phase.is_exact() {
                continue;
            }

            let expired_ms = self.position.time.0.saturating_sub(topic.settings.delete_retention_ms);
            let inputs = self.topics.get(&id.topic).into_iter().flatten();
            let keyed = inputs.filter(|input| self.inputs[**input].relation.is_keyed());
            partitions.extend(keyed.map(|input| KeyedPartition {
                source: SourceId(*input),
                index: id.index,
                start: self.context.shard.partition(id).map_or(Offset(0), |ends| ends.start_offset),
                first_unread,
                is_only_partition: topic.partitions == 1,
                expired_ms: topic.settings.is_compacted().then_some(expired_ms),
            }));
        }
        partitions
    }

    fn has_keys(&self, topic: TopicId) -> bool {
        self.topics.get(&topic).into_iter().flatten().any(|input| self.inputs[*input].relation.is_keyed())
    }

    /// Whether records that were read since the last checkpoint have been removed from the log since the last call.
    pub fn has_lost_unstored_records(&mut self) -> bool {
        let shard = &self.context.shard;
        let count = shard.trim_count();
        if std::mem::replace(&mut self.trim_count, count) == count {
            return false;
        }

        self.position.partitions.iter().any(|(id, current)| {
            let stored = self.stored_position.partition(*id);
            let first_needed = stored.open.iter().map(|(_, first)| *first).fold(stored.end, Ord::min);
            stored != *current && shard.partition(*id).is_some_and(|ends| ends.start_offset > first_needed)
        })
    }

    /// Whether an input topic was compacted since the last checkpoint. Its tombstones can then expire, and the relation
    /// could no longer continue from that checkpoint after a crash.
    pub fn is_compacted_since_checkpoint(&self) -> bool {
        let stored = &self.stored_position;
        let advanced = self.position.partitions.iter().filter(|(id, current)| stored.partition(**id) != **current);
        let topics: BTreeSet<_> = advanced.map(|(id, _)| id.topic).collect();

        topics.into_iter().any(|id| {
            self.catalog.topic_by_id(id).is_some_and(|topic| topic.settings.is_compacted())
                && self.context.shard.last_removal(id, true) > stored.lsn
        })
    }

    /// The caller must commit `batch` and call [`Self::committed`], or drop this value.
    pub fn commit_into(&mut self, meta: &KvTable, batch: &mut TablesBatch) -> Result<(), RunError> {
        self.upstreams.commit_into(batch)?;
        self.contained.iter_mut().try_for_each(|contained| contained.commit_into(batch))?;
        batch.put(meta, HISTORIES, self.upstreams.encode_histories()).map_err(state_failed)?;
        batch.put(meta, POSITION, self.position.encode()).map_err(state_failed)?;

        let missed = [self.missed.count, self.missed.checksum].map(u64::to_be_bytes).concat();
        batch.put(meta, MISSED, missed).map_err(state_failed)?;
        for input in &self.inputs {
            batch.put(meta, input.decoder_key().as_bytes(), input.decoder.encode()).map_err(state_failed)?;
            if !input.checked_successors.is_empty() {
                batch
                    .put(meta, input.successors_key().as_bytes(), input.checked_successors.clone())
                    .map_err(state_failed)?;
            }
        }
        Ok(())
    }

    pub fn committed(&mut self) {
        self.stored_position = self.position.clone();
    }

    /// Whether the view must take one step for each LSN, however far it is behind. A reader can have stored the result of
    /// any LSN that was published before the view was opened.
    pub fn repeats_steps(&self) -> bool {
        let shared = &self.context.shared;
        self.context.definition.keeps_every_lsn
            || self.position.lsn < self.opened_at.max(shared.holders.latest()) && shared.held_after().is_some()
    }

    /// The first LSN from which the relation can repeat its steps one by one, if it has to skip up to there. After a
    /// restart, the log knows only the cuts of its recent entries, and the position can be older.
    pub fn first_repeatable_lsn(&self, phase: Phase) -> Option<Lsn> {
        let is_known = |lsn| self.context.shard.cut_at(Lsn(lsn)).is_some();
        let mut unknown = self.position.lsn.0;
        let mut known = self.opened_at.0;
        if !phase.is_exact() || !self.repeats_steps() || is_known(unknown) || !is_known(known) {
            return None;
        }

        while known - unknown > 1 {
            let middle = unknown.midpoint(known);
            if is_known(middle) { known = middle } else { unknown = middle }
        }
        Some(Lsn(known)).filter(|lsn| *lsn >= *self.context.earliest_step_end.lock())
    }

    /// The cut of the first LSN after the position that a reader waits for, or from which steps can be repeated.
    pub fn next_stop(&self, phase: Phase) -> Option<Cut> {
        let first = self.position.lsn.next().max(*self.context.earliest_step_end.lock());
        let stop = self.context.shared.requests.next_awaited_lsn(first).filter(|_| phase.is_exact());
        self.next_stored_cut(phase).or_else(|| self.cut_at(self.first_repeatable_lsn(phase).or(stop)?))
    }

    /// After a crash, a table can be before the steps that the log knows. If it keeps every LSN, it finds them in the
    /// stored history of cuts: first the last cut without new records, and then the one after it.
    fn next_stored_cut(&self, phase: Phase) -> Option<Cut> {
        let shard = &self.context.shard;
        let from = self.position.lsn;
        let last = self.opened_at.min(shard.applied());
        let can_step = phase.is_exact() && from >= *self.context.earliest_step_end.lock();
        if !self.context.definition.keeps_every_lsn || !can_step || from >= last {
            return None;
        }

        let cut_near = |lsn: u64| match shard.nearest_cut(PastPosition::Lsn(Lsn(lsn))) {
            NearestCut::Exact(cut) | NearestCut::Earlier(cut) if cut.lsn > from => Some(self.only_inputs(&cut)),
            _ => None,
        };
        let has_records = |lsn: u64| {
            cut_near(lsn).is_some_and(|cut| cut.partitions().any(|(id, to)| self.position.partition(id) != *to))
        };

        let mut without = from.0;
        let mut with = if has_records(from.0 + 1) { from.0 + 1 } else { last.0 };
        while with - without > 1 {
            let middle = without.midpoint(with);
            if has_records(middle) { with = middle } else { without = middle }
        }
        cut_near(without).or_else(|| cut_near(with))
    }
}

/// Call it when `input`, which was planned as append-only, meets a record that removes a row. Fails if the table that
/// owns the topic has allowed `UPDATE` and `DELETE` since, because the view would keep that row. In any other case, a
/// producer has written the record, and it is invalid like any other.
fn refuse_removals(context: &RunContext, input: &Relation) -> Result<(), RunError> {
    let Relation::Table { definition: input, .. } = input else { return Ok(()) };
    let definitions = context.shared.definitions.current();
    if definitions.tables().any(|table| table.topic == input.topic && table.own_topic.is_some() && table.has_removals())
    {
        return Err(RunError::Stalled(format!(
            "it reads table \"{}\" as append-only, but UPDATE or DELETE has changed its rows; replace the view, or subscribe \
             again",
            input.name
        )));
    }
    Ok(())
}

impl InputRelation {
    fn open(context: &RunContext, relation: &Arc<Relation>, meta: &KvTable) -> Result<Self, RunError> {
        let mut input = Self {
            relation: Arc::clone(relation),
            decoder: context.decoder(relation)?,
            migrated: None,
            checked_successors: Vec::new(),
        };
        input.checked_successors =
            meta.get(input.successors_key().as_bytes()).map_err(lost)?.unwrap_or_default().into();
        if let Some(state) = meta.get(input.decoder_key().as_bytes()).map_err(lost)? {
            input.decoder.restore(state).map_err(|error| RunError::Rebuild(error.to_string()))?;
        }
        Ok(input)
    }

    fn decoder_key(&self) -> String {
        format!("{DECODER}{}", self.relation.id())
    }
}

impl KeyedPartition {
    /// Whether the deletion at `offset` can be forgotten.
    ///
    /// A deletion must outrank two kinds of records that arrive after it: an earlier offset whose transaction commits, and an
    /// earlier timestamp in another partition. For the latter, the view remembers it as long as the topic does.
    pub fn is_final(&self, offset: i64, time_ms: i64) -> bool {
        let has_expired = offset < self.start.0 || self.expired_ms.is_some_and(|expired_ms| time_ms < expired_ms);
        offset < self.first_unread.0 && (self.is_only_partition || has_expired)
    }
}
