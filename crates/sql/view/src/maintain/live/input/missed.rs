//! Decides what a relation does when records of its input were removed before it read them.
//!
//! # The problem
//!
//! Retention, compaction and scavenges wait for a view only up to a limit. A read can therefore find that offsets are
//! missing. That is harmless in some cases, such as a new view over an old topic. In others, the view would silently
//! replace a result that clients have read by one that lacks records, or differ from the same view on another member.
//!
//! # The rules
//!
//! A relation counts the offsets that it has *missed*, with a checksum, and reports both to the other members. Before
//! it publishes a result that has missed more, it waits for their reports, and copies the state of a member that has
//! missed fewer (`other_members.rs`). Apart from that:
//!
//! | Situation | What happens |
//! |---|---|
//! | The first build of a view finds records missing | It uses the remaining records. |
//! | A later build lacks records that the lost state contained | The view copies another member's state, or stalls. |
//! | Retention has passed the position of a view | The view copies another member's state, or stalls. |
//! | Compaction has made the next cut unreadable | The view skips to a later cut. |
//! | Unread tombstones have expired | The view is built again if that loses nothing, and otherwise copies or stalls. |
//! | Compaction has removed versions that the view needs | The view continues, but its readers fail unless it skips errors. |
//! | Retention has passed the position of a table | The table continues, but its readers fail until it skips them. |
//!
//! For example, a view counts the records of a topic, and has read up to offset 500. While its member is down,
//! retention removes the offsets below 800. Continuing would make the count too low by 300, so `unreadable` returns
//! `RunError::InputLost`, and the runner looks for a member that has read them.
//!
//! To tell these cases apart, the code compares the LSN at which a topic last lost records (`topic_history`) with that
//! at which the relation's state was created (`origin.lsn`), or its input was last found complete (`complete_at`).
//! `phase.was_exact()` means that the build has finished, so clients can have read the result.
//!
//! The methods belong to `LiveInput`, which reads the topics of one open table or view. `live/advance.rs` calls them
//! while it reads, and the job of the relation acts on the `RunError` that they return.

use daybook_handle::{MissedOffsets, PartitionCut, QueryError, ViewReport, VisibleError};
use daybook_table::Rejected;
use daybook_types::{Lsn, Offset, PartitionId, TimestampMs, TopicId};

use super::{LiveInput, NewRecords};
use crate::history::new_history;
use crate::maintain::other_members::{CHECK_INTERVAL, most_complete};
use crate::state::step::StepBuffer;
use crate::types::invalid_and_late_records::{COMPACTED_UNREAD, REMOVED_UNSTORED};
use crate::types::phase::Phase;
use crate::types::removed_input::{Completeness, StoredInput};
use crate::types::run_error::{RunError, USE_REMAINING_RECORDS};

const UNSENT_REASON: &str = "records near this offset were compacted or erased before the query of the sink read them, so \
                             the target can lack their rows, or have values of other versions";

impl LiveInput<'_> {
    /// Handles the offsets after `read_to` whose records a read of `new` has not found.
    pub fn handle_missed(
        &mut self,
        missed: MissedOffsets,
        new: &NewRecords,
        read_to: Offset,
        phase: Phase,
        step: &mut StepBuffer,
    ) -> Result<(), RunError> {
        match self.context.shared.is_table {
            _ if missed.count == 0 => Ok(()),
            true if new.from.is_beginning() => self.note_removed_start(new.partition, read_to, missed.count, phase),
            true => Ok(()),
            false => {
                self.check_missed(new, read_to, missed.count, phase)?;
                if self.is_passed_by_compaction(new.partition, read_to, phase) {
                    self.report_unread(new.partition, read_to, missed.count, COMPACTED_UNREAD);
                    // A sink that appends reports the loss, and continues.
                    if !self.context.definition.has_outbox {
                        self.withhold_unknown_rows(new.partition, read_to, step);
                    }
                } else if phase.was_exact() && self.context.definition.has_outbox {
                    self.report_unread(new.partition, read_to, missed.count, UNSENT_REASON);
                }
                // Before a crash, readers can have received the changes that these records made.
                if phase.was_exact() && self.position.lsn < self.opened_at {
                    self.context
                        .shared
                        .states
                        .write()
                        .iter_mut()
                        .for_each(|published| published.view_history = new_history());
                }
                self.note_missed(missed)
            }
        }
    }

    /// Lets a table continue after the records from `wanted` up to `start`, which the log no longer has. Returns the cut
    /// from which the read of `new` continues.
    pub fn pass_removed(&mut self, new: &NewRecords, [wanted, start]: [Offset; 2]) -> Result<PartitionCut, RunError> {
        let NewRecords { partition, from, to } = new;
        let end = start.min(to.end);
        self.note_removed(*partition, wanted..end, true)?;

        let open =
            from.open.iter().map(|open| if to.open.contains(open) { *open } else { (open.0, open.1.max(start)) });
        Ok(PartitionCut { end: end.max(from.end), open: open.collect() })
    }

    /// Turns the error of a read into the action that the runner must take: retry, build the view again if that loses
    /// nothing, or report that its input is lost.
    pub fn unreadable(&self, error: VisibleError, phase: Phase) -> RunError {
        match error {
            // Retry with a later cut.
            VisibleError::Compacted { .. } => {
                *self.context.earliest_step_end.lock() = self.context.shard.applied();
                RunError::Reopen(error.to_string())
            }
            VisibleError::Trimmed { .. } | VisibleError::DeletionsGone { .. } if !phase.was_exact() => {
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
                self.context.shared.kind(),
                self.context.remedy(),
            )),
            VisibleError::Read(QueryError::UnknownPartition { .. }) => RunError::Reopen(error.to_string()),
            VisibleError::Read(error) => RunError::Blocked(format!("the log can't be read: {error}")),
        }
    }

    /// Fails with `Incomplete` if another member has a state that has missed less.
    pub fn prefer_better_state(&self) -> Result<(), RunError> {
        if self.missed.count == 0 {
            return Ok(());
        }

        match most_complete(&self.context.others()) {
            Some((missed, node)) if missed < self.missed => Err(RunError::Incomplete(node)),
            _ => Ok(()),
        }
    }

    /// Waits until no other member can still arrive at a state that has missed fewer offsets. Fails with `Incomplete`
    /// if one has such a state. A member waits only for those that have missed fewer, so two never wait for each other.
    pub fn compare_with_others(&mut self, phase: Phase) -> Result<(), RunError> {
        // A first build adopts the result that clients have already read, even if its own files were more complete.
        if !phase.was_exact()
            && let Some((_, node)) = most_complete(&self.context.others()).filter(|(missed, _)| *missed != self.missed)
        {
            return Err(RunError::Incomplete(node));
        }
        while !self.is_compared {
            let others = self.context.others();
            self.prefer_better_state()?;
            let is_better = |view: &ViewReport| view.missed < self.missed;
            if others.iter().all(|(_, view)| view.is_some_and(|view| view.is_stalled || !is_better(&view))) {
                let is_lost =
                    others.iter().any(|(_, view)| view.is_some_and(|view| view.has_lost_input && is_better(&view)));
                if is_lost && !phase.was_exact() && most_complete(&others).is_none() {
                    return Err(RunError::InputLost(format!(
                        "its input was removed, and no member has a state that contains it. {}",
                        self.context.remedy()
                    )));
                }
                self.is_compared = true;
            } else if self.context.is_stopping() {
                return Err(RunError::Stopped);
            } else {
                std::thread::sleep(CHECK_INTERVAL);
            }
        }
        Ok(())
    }

    /// Whether compaction has passed the hold of the view at offset `next`, and the view needs the replaced records.
    ///
    /// A new view begins with the remaining records, so a compaction before its creation does not count.
    fn is_passed_by_compaction(&self, partition: PartitionId, next: Offset, phase: Phase) -> bool {
        let context = self.context;
        let topic = self.catalog.topic_by_id(partition.topic);
        let needs_all = topic.is_some_and(|topic| context.origin.topics.needs_every_record(topic));
        let has_hold = !context.is_temporary && (phase.was_exact() || context.is_first_build());

        needs_all
            && has_hold
            && context.shard.topic_history(partition.topic).compacted > context.origin.lsn
            && context.shard.compaction(partition).to > next
    }

    /// Lists records that were removed while the view was behind, because its result cannot be corrected.
    pub(super) fn report_unread(&self, partition: PartitionId, offset: Offset, records: u64, reason: &str) {
        tracing::warn!(view = %self.context.shared.name(), %partition, %offset, records, "{reason}");

        let reason = reason.to_owned();
        let time = TimestampMs::NONE;
        let removed = Rejected {
            partition,
            offset,
            records,
            time,
            reason,
            has_row: false,
            unfit_columns: Vec::new(),
            value: None,
        };
        self.context.reject(|| self.topic_name(partition.topic), &[removed]);
    }

    /// Adds to the missed offsets, and reports them to the other members. Fails if one of those has missed fewer.
    fn note_missed(&mut self, missed: MissedOffsets) -> Result<(), RunError> {
        self.missed += missed;
        self.is_compared = false;
        self.context.shared.status.details().report.missed = self.missed;
        self.prefer_better_state()
    }

    /// Fails if the view needs the `count` records that were missing from offset `next` on, in a read of `new`.
    fn check_missed(&self, new: &NewRecords, next: Offset, count: u64, phase: Phase) -> Result<(), RunError> {
        let context = self.context;
        let partition = new.partition;
        let Some(topic) = self.catalog.topic_by_id(partition.topic) else { return Ok(()) };
        // Only a read from the beginning skips trimmed records. Any other read fails by itself.
        if phase.was_exact() && !new.from.is_beginning() {
            return Ok(());
        }

        let start = context.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
        let history = context.shard.topic_history(topic.id);
        let complete_at = *context.complete_at.lock();
        let topics = &context.origin.topics;
        let is_trimmed =
            start > next && topics.is_trimmed_after(complete_at.unwrap_or(context.origin.lsn), topic, &history);
        if phase.was_exact() {
            let trimmed = VisibleError::Trimmed { partition, wanted: next, start };
            return if is_trimmed { Err(self.unreadable(trimmed, phase)) } else { Ok(()) };
        }

        let has_gaps = count > context.shard.offset_gaps(partition).count(next..start).unsigned_abs();
        let is_rewritten = has_gaps && topics.is_rewritten_after(complete_at.unwrap_or(Lsn(0)), topic, &history);
        if !is_trimmed && !is_rewritten || context.is_first_build() {
            return Ok(());
        }

        // The lost state may have missed nothing, so no other member may publish a build that has missed something.
        context.shared.status.details().report.missed = MissedOffsets::default();
        Err(RunError::InputLost(format!(
            "its state has to be built again, but records of topic \"{}\" that it had read are no longer available. \
             Restore a backup to get the state back. {USE_REMAINING_RECORDS}",
            topic.name
        )))
    }

    /// Returns whether the log is known to produce the same result again, and if so, lets the next build rely on that.
    fn allow_rebuild(&self) -> bool {
        let context = self.context;
        let read = StoredInput { topics: context.shared.status.details().names.clone(), missed: self.missed };

        let checked_at = context.shard.applied();
        let is_complete = context.origin.completeness(&context.shard, Some(&read)) == Completeness::Complete;
        if is_complete {
            *context.complete_at.lock() = Some(checked_at);
        }
        is_complete
    }

    /// Handles the `missed` offsets after `read_to` in a read of a table from the beginning of a partition. A table needs
    /// only the last record of each key, so it ignores what compaction has removed.
    fn note_removed_start(
        &mut self,
        partition: PartitionId,
        read_to: Offset,
        missed: u64,
        phase: Phase,
    ) -> Result<(), RunError> {
        let context = self.context;
        let start = context.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
        if start <= read_to {
            return Ok(());
        }

        let complete_at = context.complete_at.lock().unwrap_or(context.origin.lsn);
        let had_them = !context.is_first_build() && context.shard.topic_history(partition.topic).trimmed > complete_at;
        let end = start.min(Offset(read_to.0.saturating_add_unsigned(missed)));
        self.note_removed(partition, read_to..end, phase.was_exact() || read_to > Offset(0) || had_them)
    }

    /// Records that a table will never get the records at `offsets`. `is_loss` is false if they were already gone when
    /// the table was created.
    ///
    /// The table does not stall, because no statement could then repair it. It is copied from another member if one has
    /// the records. Otherwise its queries get a warning.
    fn note_removed(
        &mut self,
        partition: PartitionId,
        offsets: std::ops::Range<Offset>,
        is_loss: bool,
    ) -> Result<(), RunError> {
        // The checksum of a range is the difference of the hashes of its ends. Adjacent ranges then add up to the same
        // sum, however a member has divided them.
        let count = offsets.end.0.abs_diff(offsets.start.0);
        let at =
            |offset: Offset| xxhash_rust::xxh3::xxh3_64_with_seed(&offset.0.to_be_bytes(), partition.index.0 as u64);
        self.note_missed(MissedOffsets { count, checksum: at(offsets.end).wrapping_sub(at(offsets.start)) })?;
        if !is_loss {
            return Ok(());
        }

        let name = self.context.shared.name();
        tracing::error!(table = %name, %partition, records = count, "records were removed before the table had stored them");
        let lost = Rejected {
            partition,
            offset: offsets.start,
            records: count,
            time: TimestampMs::NONE,
            reason: REMOVED_UNSTORED.to_owned(),
            has_row: false,
            unfit_columns: Vec::new(),
            value: None,
        };
        if let Some(table) =
            self.context.shared.states.write().as_deref_mut().and_then(|published| published.table.as_mut())
        {
            table.note_lost(&lost);
        }
        self.context.reject(|| name, &[lost]);
        Ok(())
    }

    pub(super) fn topic_name(&self, topic: TopicId) -> String {
        self.catalog.topic_by_id(topic).map_or_else(|| topic.to_string(), |topic| topic.name.to_string())
    }
}
