//! Advances a view from cut to cut: reads and decodes newly visible records, steps the dataflow and publishes the
//! change.
//!
//! Invariant: the LSN and the offsets of the position only advance.

mod publish;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use daybook_catalog::Catalog;
use daybook_dataflow::{Dataflow, DataflowError, Input, KeyedChange, SourceId, ZBatch};
use daybook_kv::{Tables, TablesError};
use daybook_record::DecodedRecords;
use daybook_relation::{Decoder, LastRecords, Rejected, Relation, RelationError};
use daybook_shards::{Cut, MissedOffsets, PartitionCut, QueryError, VisibleError, VisibleRecords};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use parking_lot::Mutex;

use crate::changelog::Changelog;
use crate::compiled::with_output_types;
use crate::failing_rows::InputOffsets;
use crate::index::IndexBuild;
use crate::links::Role;
use crate::position::Position;
use crate::rebuild::USE_REMAINING_RECORDS;
use crate::rejected::RejectedRecord;
use crate::row_codec::RowCodec;
use crate::runner::{RunError, Runner};
use crate::unavailable_input::next_available;
use crate::upstream::Upstream;

/// Maximum changes buffered per step. A larger step is applied in parts, and the view is unreadable between them.
const CHANGES_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The dataflow runs when its buffered input has this size after expansion, however few records that is.
const INPUT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A view that is open.
pub(crate) struct Live<'a> {
    pub runner: &'a Runner,
    pub tables: Tables,
    pub dataflow: Dataflow,
    pub codec: Arc<RowCodec>,
    pub inputs: Vec<InputRelation>,
    /// For a table, the last records of its only input.
    pub table: Option<Arc<Mutex<LastRecords>>>,
    /// The materialized views and the tables whose stored rows it reads.
    pub views: Vec<Upstream>,
    /// The last LSN at which it has asked all of them to end a step.
    pub awaited: Lsn,
    pub has_found_topics: bool,
    pub index_build: Option<IndexBuild>,
    /// No stored position is later than this.
    pub opened_at: Lsn,
    pub catalog: Arc<Catalog>,
    /// The input topics in ascending order, each with the inputs that read it.
    pub topics: BTreeMap<TopicId, Vec<usize>>,
    /// The position that the dataflow and the result have processed.
    pub position: Position,
    /// Whether the position is exactly the log's cut at `position.lsn`.
    pub is_exact: bool,
    /// Whether the position was ever exact, in which case clients may have read the view.
    pub was_exact: bool,
    /// Whether the dataflow has run a step since its state was empty.
    pub has_stepped: bool,
    pub missed: MissedOffsets,
    /// Whether `missed` was compared with the other members since it last grew.
    pub is_compared: bool,
    pub changelog: Option<Changelog>,
    pub is_dirty: bool,
    /// The position of the last checkpoint.
    pub stored_position: Position,
    /// The shard's count of trims when `stored_position` was last compared with the starts of the partitions.
    pub trim_count: u64,
    /// Whether a crash before the next checkpoint could lose a part of the result.
    pub is_checkpoint_urgent: bool,
    pub checkpointed: Instant,
    pub ticked: Instant,
    pub requested_tick: Option<crate::time::RequestedTick>,
}

pub(crate) struct InputRelation {
    pub relation: Arc<Relation>,
    pub decoder: Decoder,
    /// What `decoder` decodes, if that is not `relation`: see `Links::reduced_inputs`.
    pub reduced: Option<Arc<Relation>>,
}

/// The target of a step.
#[derive(Clone, Copy)]
pub(crate) struct Goal<'c> {
    pub cut: &'c Cut,
    /// Whether the cut is an exact cut of the log.
    pub is_exact: bool,
    /// Whether the step skips LSNs at which inputs changed.
    pub skips_lsns: bool,
}

/// Input that was read but is not published yet.
#[derive(Default)]
pub(crate) struct Step {
    pub inputs: Vec<(SourceId, Input)>,
    offsets: InputOffsets,
    pub records: usize,
    pub input_bytes: usize,
    changes: Vec<ZBatch>,
    changes_bytes: usize,
    /// Progress counters: records read and records in total.
    pub done: u64,
    pub of: u64,
}

impl Live<'_> {
    /// Advances to the log's current position. Returns false if there was nothing to do.
    pub fn pass(&mut self) -> Result<bool, RunError> {
        let has_moved = self.follow_inputs()?;
        let Some(links) = self.runner.shared.current_links() else { return Ok(has_moved) };
        Ok(self.maintain_indexes(&links.indexes)? || has_moved)
    }

    fn follow_inputs(&mut self) -> Result<bool, RunError> {
        let applied = self.runner.shard.applied();
        self.check_damage()?;
        self.check_erasures()?;
        self.checkpoint_if_input_trimmed()?;
        self.find_topics()?;

        let topics: Vec<TopicId> = self.topics.keys().copied().collect();
        let steps_max = self.runner.options.steps_behind_max;
        let shard = &self.runner.shard;
        let can_step = self.is_exact && self.position.lsn >= *self.runner.readable_from.lock();
        let cuts = if can_step { shard.cuts_after(self.position.lsn, topics.clone(), steps_max + 1) } else { None };

        let Some(links) = self.runner.shared.current_links() else { return Ok(false) };
        if !self.views.is_empty() || matches!(links.role, Role::Replaced { .. }) {
            return self.limited_pass(&links, applied, cuts);
        }

        match cuts.filter(|cuts| cuts.len() <= steps_max || self.repeats_steps()) {
            Some(cuts) => {
                for cut in &cuts {
                    if self.runner.is_stopping() {
                        return Ok(true);
                    }
                    self.follow_clock(cut.lsn)?;
                    self.advance(Goal { cut, is_exact: true, skips_lsns: false })?;
                    if self.is_checkpoint_due() {
                        self.checkpoint()?;
                    }
                }
                if cuts.len() <= steps_max {
                    self.follow_clock(applied.next())?;
                    self.publish_progress(applied);
                }
                Ok(!cuts.is_empty())
            }
            None => {
                let cut = self.next_stop().unwrap_or_else(|| self.runner.shard.cut_of(&topics));
                if !Arc::ptr_eq(&links.definitions, &self.runner.shard.definitions()) {
                    return Ok(false);
                }

                // Only its records can change the rows of a table.
                let is_unchanged = |(id, to): (PartitionId, &PartitionCut)| self.position.partition(id) == *to;
                let skips_lsns = self.table.is_none() || !self.is_exact || !cut.partitions().all(is_unchanged);
                if self.was_exact && skips_lsns {
                    tracing::info!(view = %self.runner.shared.name(), from = %self.position.lsn, to = %cut.lsn, "view skips to the latest position");
                }
                self.advance(Goal { cut: &cut, is_exact: true, skips_lsns })?;
                Ok(true)
            }
        }
    }

    /// The cut of the first LSN after the position that a reader waits for, or from which steps can be repeated.
    fn next_stop(&self) -> Option<Cut> {
        let first = self.position.lsn.next().max(*self.runner.readable_from.lock());
        let stop = self.runner.shared.stops.lock().range(first..).next().copied().filter(|_| self.is_exact);
        let stop = self.first_repeatable_lsn().or(stop)?;

        let cut = self.runner.shard.cut_at(stop)?;
        Some(cut.of(cut.partitions().map(|(id, _)| id).filter(|id| self.topics.contains_key(&id.topic))))
    }

    /// Processes all records that are newly visible at the goal.
    pub fn advance(&mut self, goal: Goal<'_>) -> Result<(), RunError> {
        let mut step = Step::default();
        let changed: Vec<(PartitionId, PartitionCut, PartitionCut)> = goal
            .cut
            .partitions()
            .filter(|(id, _)| self.topics.contains_key(&id.topic))
            .map(|(id, to)| (id, self.position.partition(id), to.clone()))
            .filter(|(_, from, to)| from != to)
            .collect();
        // Stored state can be ahead of a log that is still being applied. Going back would read records twice.
        if goal.cut.lsn < self.position.lsn || changed.iter().any(|(_, from, to)| to.end < from.end) {
            return Err(RunError::Blocked(format!(
                "its state contains records that the log does not have at LSN {}",
                goal.cut.lsn
            )));
        }
        if !self.is_exact || goal.skips_lsns {
            self.measure(goal.cut, &mut step);
        }

        self.set_clock(goal, &mut step)?;
        self.read_upstreams(goal, &mut step)?;
        for (partition, from, to) in &changed {
            self.read_partition(goal, *partition, from, to, &mut step)?;
            self.position.partitions.insert(*partition, to.clone());
            self.is_dirty = true;
        }

        let has_new_times = self.set_watermarks(goal.cut);
        if has_new_times || !step.inputs.is_empty() || !self.has_stepped {
            self.step_dataflow(goal, &mut step)?;
        }
        self.note_ends(changed.iter().map(|(partition, _, to)| (*partition, to.end)));
        // Each scan copies the rows that are not stored yet.
        if self.table.is_some() && !self.is_exact && self.consumed_bytes() > self.runner.options.live_dirty_bytes_max {
            self.publish_part(goal, &mut step)?;
            self.checkpoint()?;
        }
        if goal.is_exact { self.publish_step(goal, step) } else { self.publish_part(goal, &mut step) }
    }

    fn read_partition(
        &mut self,
        goal: Goal<'_>,
        partition: PartitionId,
        from: &PartitionCut,
        to: &PartitionCut,
        step: &mut Step,
    ) -> Result<(), RunError> {
        let runner = self.runner;
        let mut read_to = from.end;
        let mut visible = runner.shard.visible(partition, from, to);
        while let Some(records) = next_available(&mut visible, &|| runner.is_stopping())? {
            let records = match records {
                Err(VisibleError::Trimmed { wanted, start, .. }) if self.table.is_some() && self.was_exact => {
                    visible = runner.shard.visible(
                        partition,
                        &self.pass_removed(partition, [from, to], [wanted, start])?,
                        to,
                    );
                    read_to = read_to.max(start);
                    continue;
                }
                records => records.map_err(|error| self.unreadable(error))?,
            };
            self.take_missed(&mut visible, partition, from, read_to)?;
            let Some(next) = records.next_offset() else { continue };
            read_to = read_to.max(next);

            step.done += records.count();
            match self.table.clone() {
                Some(table) => self.apply_records(&table, goal, partition, records, step)?,
                None => self.decode(partition, &records, step)?,
            }
            if !self.is_chunk_full(step) {
                continue;
            }

            self.step_dataflow(goal, step)?;
            // Below that offset, read and unread records are interleaved, which a position cannot represent.
            if next >= from.end {
                self.position.read_up_to(partition, next, to);
                self.note_ends(std::iter::once((partition, next)));
                self.publish_if_large(goal, step)?;
            }
            if runner.is_stopping() {
                return Err(self.stop_in_between());
            }
        }
        self.take_missed(&mut visible, partition, from, read_to)
    }

    /// Handles the offsets after `read_to` whose records `visible` has not found.
    fn take_missed(
        &mut self,
        visible: &mut VisibleRecords,
        partition: PartitionId,
        from: &PartitionCut,
        read_to: Offset,
    ) -> Result<(), RunError> {
        let missed = visible.take_missed();
        if missed.count == 0 {
            return Ok(());
        }
        if self.table.is_some() {
            return if from.is_beginning() {
                self.note_removed_start(partition, read_to, missed.count)
            } else {
                Ok(())
            };
        }

        self.check_missed(partition, from, read_to, missed.count)?;
        self.note_missed(missed)
    }

    pub fn is_chunk_full(&self, step: &Step) -> bool {
        step.records >= self.runner.options.chunk_records || step.input_bytes >= INPUT_BYTES_MAX
    }

    /// Limits the memory of a step. The dataflow must have processed exactly the input up to the position.
    pub fn publish_if_large(&mut self, goal: Goal<'_>, step: &mut Step) -> Result<(), RunError> {
        let dirty_bytes = self.dataflow.dirty_bytes() + self.consumed_bytes();
        if self.is_exact
            && step.changes_bytes <= CHANGES_BYTES_MAX
            && dirty_bytes <= self.runner.options.dirty_bytes_max
        {
            return Ok(());
        }

        self.publish_part(goal, step)?;
        if self.is_checkpoint_due() { self.checkpoint() } else { Ok(()) }
    }

    /// Stores the progress since the last checkpoint, if possible.
    fn stop_in_between(&mut self) -> RunError {
        let is_closing = *self.runner.shared.stop.borrow() == crate::shared::Stop::Close;
        if is_closing
            && !self.is_exact
            && let Err(error) = self.checkpoint()
        {
            return error;
        }
        RunError::Stopped
    }

    fn decode(&mut self, partition: PartitionId, records: &DecodedRecords, step: &mut Step) -> Result<(), RunError> {
        let Some(inputs) = self.topics.get(&partition.topic) else { return Ok(()) };
        let links = self.runner.shared.links();
        for index in inputs {
            let input = &mut self.inputs[*index];
            if let Some(reduced) = links.reduced_inputs.get(index).filter(|new| input.reduced.as_ref() != Some(*new)) {
                input.decoder = self.runner.decoder(reduced)?;
                input.reduced = Some(Arc::clone(reduced));
            }

            let decoded = input.decoder.decode_chunk(records, partition).map_err(relation_failed)?;
            step.records += records.count() as usize;
            step.input_bytes += records.expanded_bytes;
            reject(self.runner, || table_name(&input.relation), &decoded.rejected);
            let changed = match decoded.changes {
                Some(changes) => {
                    let keyed = |change: daybook_relation::Change| KeyedChange {
                        key: change.key,
                        row: change.row,
                        partition: partition.index.0,
                        offset: change.offset.0,
                        time_ms: change.time.0,
                        kept: change.kept,
                        clears: change.clears,
                        is_copy: change.is_copy,
                    };
                    let keys = changes.into_iter().map(keyed).collect();
                    Input::Keyed { rows: decoded.rows, keys }
                }
                None => {
                    step.offsets.push((SourceId(*index), partition, decoded.offsets));
                    Input::Changes(ZBatch::inserts(decoded.rows))
                }
            };
            step.inputs.push((SourceId(*index), changed));
        }
        Ok(())
    }

    pub fn step_dataflow(&mut self, goal: Goal<'_>, step: &mut Step) -> Result<(), RunError> {
        (step.records, step.input_bytes) = (0, 0);
        let changes = self.dataflow.step(std::mem::take(&mut step.inputs)).map_err(step_failed)?;
        self.has_stepped = true;
        self.collect_failures(&std::mem::take(&mut step.offsets))?;
        let outranked = self.take_outranked()?;
        // Otherwise the partitions are read one after another, and not in the order of the writes.
        if !goal.skips_lsns {
            self.reject_outranked(outranked);
        }
        if !changes.is_empty() {
            step.changes_bytes += changes.rows.get_array_memory_size();
            step.changes.push(with_output_types(changes, self.codec.schema()).map_err(cannot_encode)?);
        }
        Ok(())
    }

    /// Reports the records that were written after the row of their key, but did not replace it.
    fn reject_outranked(&self, changes: Vec<(SourceId, KeyedChange)>) {
        for (SourceId(input), change) in changes {
            let Some((topic, _)) = self.topics.iter().find(|(_, inputs)| inputs.contains(&input)) else { continue };
            self.runner.shared.rejected.lock().push(RejectedRecord {
                table: table_name(&self.inputs[input].relation),
                partition: PartitionId { topic: *topic, index: daybook_types::PartitionIndex(change.partition) },
                offset: Offset(change.offset),
                time: daybook_types::TimestampMs(change.time_ms),
                reason: "its key has the same or a later timestamp in another partition; write it again with a later \
                         timestamp, or set the topic config message.timestamp.type=LogAppendTime"
                    .to_owned(),
                value: None,
            });
        }
    }

    /// Resolves the input topics. Topics that were already read must still exist.
    pub fn find_topics(&mut self) -> Result<(), RunError> {
        let catalog = self.runner.shard.catalog();
        if Arc::ptr_eq(&catalog, &self.catalog) && self.has_found_topics {
            return Ok(());
        }
        if let Some((table, records)) = self.runner.compiled.table().zip(self.table.as_ref())
            && catalog.topic(&table.topic).map(|topic| topic.id) != Some(records.lock().topic())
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
            let known = self.runner.shared.about.lock().names.get(&gone).cloned();
            let name = known.unwrap_or_else(|| gone.to_string());
            return Err(RunError::Stalled(format!(
                "topic \"{name}\", whose records are in the view, was deleted. {USE_REMAINING_RECORDS}"
            )));
        }
        // A state that has not read the deleted topic, as on a new member, must not answer from its successor.
        if let Some(gone) = self.runner.origin.deleted_topic(&self.runner.shard, &catalog) {
            return Err(RunError::Stalled(format!(
                "{gone} was deleted after the view was created. {USE_REMAINING_RECORDS}"
            )));
        }
        (self.topics, self.has_found_topics) = (topics, true);
        let mut about = self.runner.shared.about.lock();
        about.topics = self.topics.keys().copied().collect();
        for topic in self.topics.keys().filter_map(|id| catalog.topic_by_id(*id)) {
            about.names.insert(topic.id, topic.name.to_string());
        }
        for topic in self.runner.origin.topics.of_tables.iter().filter_map(|name| catalog.topic(name)) {
            about.names.insert(topic.id, topic.name.to_string());
        }
        drop(about);
        self.catalog = catalog;
        Ok(())
    }

    /// Estimates the total number of records and the number already read.
    fn measure(&self, to: &Cut, step: &mut Step) {
        for (partition, cut) in to.partitions() {
            let read = self.position.partition(partition).end;
            // The backlog of an existing view, or all input of a new one.
            let start = if self.is_exact {
                read
            } else {
                self.runner.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset)
            };
            let read = read.max(start);
            step.of += u64::try_from(cut.end.0 - start.0).unwrap_or(0);
            step.done += u64::try_from(read.0 - start.0).unwrap_or(0);
        }
    }

    fn note_ends(&self, ends: impl Iterator<Item = (PartitionId, Offset)>) {
        let mut about = self.runner.shared.about.lock();
        about.ends.extend(ends.map(|(partition, end)| (partition, end.0)));
    }

    /// Handles unreadable records: rebuilds the view if that loses nothing, and otherwise gives up its state.
    pub fn unreadable(&self, error: VisibleError) -> RunError {
        match error {
            // Retry with a later cut.
            VisibleError::Compacted { .. } => {
                *self.runner.readable_from.lock() = self.runner.shard.applied();
                RunError::Reopen(error.to_string())
            }
            VisibleError::Trimmed { .. } | VisibleError::DeletionsGone { .. } if !self.was_exact => {
                RunError::RestartBackfill(error.to_string())
            }
            VisibleError::DeletionsGone { .. } if self.allow_rebuild() => RunError::RestartBackfill(error.to_string()),
            VisibleError::Trimmed { partition, wanted, start } => RunError::InputLost(format!(
                "topic \"{}\" was trimmed past the view's position: partition {} begins at offset {start} now, and \
                 the view needs offset {wanted}. {USE_REMAINING_RECORDS}",
                self.topic_name(partition.topic),
                partition.index,
            )),
            VisibleError::DeletionsGone { partition, from } => RunError::InputLost(format!(
                "topic \"{}\" was compacted, and tombstones in partition {} after offset {from} were removed before \
                 the {} read them. {}",
                self.topic_name(partition.topic),
                partition.index,
                self.runner.shared.kind(),
                self.runner.remedy(),
            )),
            VisibleError::Read(QueryError::UnknownPartition { .. }) => RunError::Reopen(error.to_string()),
            VisibleError::Read(error) => RunError::Blocked(format!("the log can't be read: {error}")),
        }
    }

    fn topic_name(&self, topic: TopicId) -> String {
        self.catalog.topic_by_id(topic).map_or_else(|| topic.to_string(), |topic| topic.name.to_string())
    }
}

pub(crate) fn table_name(relation: &Relation) -> String {
    match relation {
        Relation::Table { definition, .. } => definition.name.clone(),
        Relation::Events { .. } => relation.id().to_string(),
    }
}

pub(crate) fn reject(runner: &Runner, table: impl FnOnce() -> String, records: &[Rejected]) {
    if records.is_empty() {
        return;
    }

    let table = table();
    let mut rejected = runner.shared.rejected.lock();
    for record in records {
        rejected.push_first_of(
            record.records,
            RejectedRecord {
                table: table.clone(),
                partition: record.partition,
                offset: record.offset,
                time: record.time,
                reason: record.reason.clone(),
                value: record.value.clone(),
            },
        );
    }
}

pub(crate) fn step_failed(error: DataflowError) -> RunError {
    match error {
        DataflowError::State(error) => state_failed(error),
        DataflowError::Malformed => RunError::Rebuild(error.to_string()),
        DataflowError::NegativeCount { .. } => broken_invariant(error),
        error => RunError::InvalidRow(format!("{error}; restart the server, or replace the view with another query")),
    }
}

/// Stalls the view without a checkpoint, so that the wrong state is neither read nor stored.
pub(crate) fn broken_invariant(what: impl std::fmt::Display) -> RunError {
    RunError::Stalled(format!(
        "internal error: {what}. The view keeps its last checkpoint. Report this, and replace the view with CREATE OR \
         REPLACE MATERIALIZED VIEW"
    ))
}

pub(crate) fn relation_failed(error: RelationError) -> RunError {
    match error {
        RelationError::Indexing { .. } | RelationError::Index { .. } => RunError::Reopen(error.to_string()),
        RelationError::Decoder(_) => RunError::Rebuild(error.to_string()),
        RelationError::State(error) => step_failed(error),
        RelationError::UnknownTopic { .. }
        | RelationError::UnknownEventTopic { .. }
        | RelationError::NotEventTopic { .. } => RunError::Stalled(format!("{error}. {USE_REMAINING_RECORDS}")),
        error => RunError::Blocked(error.to_string()),
    }
}

pub(crate) fn state_failed(error: TablesError) -> RunError {
    if error.is_damage() { RunError::Rebuild(error.to_string()) } else { RunError::Blocked(error.to_string()) }
}

pub(crate) fn cannot_encode(error: impl std::fmt::Display) -> RunError {
    RunError::InvalidRow(format!(
        "the result can't be stored: {error}; drop the view and create it without columns of that type"
    ))
}
