//! Decides what happens to stored state that cannot be used, for example after damage or an upgrade.
//!
//! State is discarded only if the log can produce it again. Otherwise it is the only copy of what the removed records
//! contributed: it stays on disk, and the view stalls unless another member has it.
//!
//! Only the first build of a view may find records missing that existed when the view was created. A later build would
//! replace a result that clients have read by one from less input, so it stalls instead.

use std::time::Duration;

use daybook_shards::{MissedOffsets, PartitionCut, VisibleError};
use daybook_types::{Lsn, Offset, PartitionId};

use crate::checkpoint::stored_input;
use crate::removed_input::{Completeness, StoredInput};
use crate::runner::{RunError, Runner};
use crate::status::ViewState;
use crate::step::Live;

/// An empty file beside the store. It exists from the creation of a view until its result is first readable.
pub(crate) const FIRST_BUILD_FILE: &str = "first-build";

/// The remedy for a view that has lost a part of its input.
pub(crate) const USE_REMAINING_RECORDS: &str = "To create it again from the remaining records, SET \
    daybook.allow_data_loss = on and use CREATE OR REPLACE MATERIALIZED VIEW";

/// The same for a table.
const CREATE_TABLE_AGAIN: &str = "To use the remaining records, drop the table and create it again";
/// How often a view checks whether its previous run has closed the state.
const CLOSE_INTERVAL: Duration = Duration::from_millis(2);

impl Runner {
    /// Discards the state, replaces it by that of another member, or stalls. `cause` says why it cannot be used.
    pub fn rebuild_without_loss(&self, cause: &str) -> Result<(), RunError> {
        *self.shared.kept.write() = None;
        self.shared.set_state(ViewState::Opening);

        let stored = stored_input(self);
        let checked_at = self.shard.applied();
        let incomplete = self.origin.incomplete_topic(&self.shard, stored.as_ref(), &|| self.is_stopping())?;
        let Some(topic) = incomplete.filter(|_| !self.is_first_build()) else {
            *self.complete_at.lock() = Some(checked_at);
            return self.discard_state(cause);
        };

        let (kind, remedy) = (self.shared.kind(), self.remedy());
        let reason = format!(
            "{cause}. The {kind} is not rebuilt, because records of {topic} are no longer available; its state is kept. \
             To continue from it, run the version of Daybook that wrote it, or restore a backup. {remedy}"
        );
        self.recover_from_others(reason, stored.map(|stored| stored.missed))
    }

    /// What the user can do when a part of the input is lost.
    pub fn remedy(&self) -> &'static str {
        if self.shared.is_table { CREATE_TABLE_AGAIN } else { USE_REMAINING_RECORDS }
    }

    /// Removes the stored state, so that the view is built from the log.
    pub fn discard_state(&self, reason: &str) -> Result<(), RunError> {
        tracing::warn!(view = %self.shared.name(), %reason, "building the view again");
        *self.shared.kept.write() = None;

        let is_first_build = self.is_first_build();
        if let Err(error) = std::fs::remove_dir_all(&self.dir)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(RunError::Stalled(format!(
                "can't remove {}: {error}. Remove it and restart the server; the view is then built from the log",
                self.dir.display()
            )));
        }

        if is_first_build {
            self.begin_first_build();
        }
        Ok(())
    }

    /// Marks the directory of a new view. If that fails, the build counts as a later one, which is only stricter.
    pub fn begin_first_build(&self) {
        let _ = std::fs::create_dir_all(&self.dir).and_then(|()| std::fs::write(self.dir.join(FIRST_BUILD_FILE), []));
    }

    /// Removes that mark durably. Call it before the result becomes readable.
    pub fn end_first_build(&self) -> Result<(), RunError> {
        let path = self.dir.join(FIRST_BUILD_FILE);
        let removed = match std::fs::remove_file(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            // A temporary view does not outlive a crash.
            Ok(()) if self.version != Lsn(0) => std::fs::File::open(&self.dir).and_then(|dir| dir.sync_all()),
            other => other,
        };
        removed.map_err(|error| RunError::Blocked(format!("can't remove {}: {error}", path.display())))
    }

    pub fn is_first_build(&self) -> bool {
        self.dir.join(FIRST_BUILD_FILE).exists()
    }

    /// After a change of its name or options, a view starts while its previous run is still storing the state.
    pub fn wait_for_earlier_run(&self) -> Result<(), RunError> {
        let earlier = std::mem::take(&mut *self.shared.earlier.lock());
        while earlier.upgrade().is_some_and(|earlier| !earlier.is_stopped()) {
            if self.rest(ViewState::Opening, CLOSE_INTERVAL) {
                return Err(RunError::Stopped);
            }
        }
        earlier.upgrade().inspect(|earlier| earlier.hold.release());
        Ok(())
    }
}

impl Live<'_> {
    /// Returns whether the log is known to produce the same result again, and if so, lets the next build rely on that.
    pub fn allow_rebuild(&self) -> bool {
        let runner = self.runner;
        let read = StoredInput { topics: runner.shared.about.lock().names.clone(), missed: self.missed };

        let checked_at = runner.shard.applied();
        let is_complete = runner.origin.completeness(&runner.shard, Some(&read)) == Completeness::Complete;
        if is_complete {
            *runner.complete_at.lock() = Some(checked_at);
        }
        is_complete
    }

    /// Fails if the view needs the `count` records that were missing from offset `next` on, in a read of `partition`
    /// that began at `from`.
    pub fn check_missed(
        &self,
        partition: PartitionId,
        from: &PartitionCut,
        next: Offset,
        count: u64,
    ) -> Result<(), RunError> {
        let runner = self.runner;
        let Some(topic) = self.catalog.topic_by_id(partition.topic) else { return Ok(()) };
        // Only a read from the beginning skips trimmed records. Any other read fails by itself.
        if self.was_exact && !from.is_beginning() {
            return Ok(());
        }

        let start = runner.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
        let history = runner.shard.topic_history(topic.id);
        let complete_at = *runner.complete_at.lock();
        let topics = &runner.origin.topics;
        let is_trimmed =
            start > next && topics.is_trimmed_after(complete_at.unwrap_or(runner.origin.lsn), topic, &history);
        if self.was_exact {
            let trimmed = VisibleError::Trimmed { partition, wanted: next, start };
            return if is_trimmed { Err(self.unreadable(trimmed)) } else { Ok(()) };
        }

        let has_gaps = count > u64::try_from(start.0 - next.0).unwrap_or(0);
        let is_rewritten = has_gaps && topics.is_rewritten_after(complete_at.unwrap_or(Lsn(0)), topic, &history);
        if !is_trimmed && !is_rewritten || runner.is_first_build() {
            return Ok(());
        }

        // The lost state may have missed nothing, so no other member may publish a build that has missed something.
        runner.shared.about.lock().report.missed = MissedOffsets::default();
        Err(RunError::InputLost(format!(
            "its state has to be built again, but records of topic \"{}\" that it had read are no longer available. \
             Restore a backup to get the state back. {USE_REMAINING_RECORDS}",
            topic.name
        )))
    }
}
