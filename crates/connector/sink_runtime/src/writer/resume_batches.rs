//! Decides where a new connection continues, for a sink that appends the rows of a view that only grows.
//!
//! These rows are numbered, and are sent in batches that end at *marks*, which are LSNs. A *position* has a mark, the
//! number of the next row as its only offset, and a `version` that increases with each commit. The target stores one
//! with each commit (`found`), and the log learns it afterwards (`known`). The log also has the last batch, in
//! `progress.batch`. Its `end` is its mark, and `next()` is the number of the first row after it.
//!
//! For example, the log knows row 100 at mark 16, and a batch with the rows 100 to 149 that ends at mark 21. If the
//! target is at row 120, it has committed a part of that batch, and the sink continues there. If it is at row 80, it
//! has lost commits. If it is at row 200, the log was restored from a backup.
//!
//! Delivered rows are not kept, so the sink cannot repair the last two cases. It continues, and reports which rows the
//! target can lack or have twice. That notice is listed with the *parked* rows, which the target has refused. If the
//! log has lost entries, the same numbers can mean other rows. The sink then begins a new *generation*, a number that
//! is part of the id of each row.
//!
//! These are methods of [`TargetWriter`] (`writer.rs`), which passes the rows of one connection to the target. `commit`
//! stores its `position` in the target, and `save` stores its `progress` in the log. The *epoch* numbers the
//! connections of a sink, and the target refuses the commits of older ones.

use daybook_command::SinkChange;
use daybook_connector_api::sink::{Origin, SinkPosition};
use daybook_types::{Lsn, Offset, PartitionIndex};
use daybook_view::GrowingView;

use super::{Connection, Input, TargetWriter};
use crate::fault::Fault;
use crate::parking::{Parked, RowId, WHOLE_RECORD};

const LOST_PARKED_ROWS: &str = "the target can lack rows that were parked in entries that the log has lost";
const REPEATED_ROWS: &str = "the log has lost the entries that describe the last commit of the target, so the target can \
    have the rows after the last known batch twice";

impl TargetWriter {
    /// Creates the writer of a new connection, at the row that the target needs next. The view must have reached the
    /// last mark.
    ///
    /// The log has lost entries if a restore has set `restored_ends`, or if it `is_behind` a commit in the target.
    pub async fn resume_batches(connection: Connection, input: &GrowingView) -> Result<Self, Fault> {
        let stored = connection.log.stored();
        // `whole_rows` encodes a row that the target refuses, so that it can be parked.
        let mut writer = Self::new(connection, &stored, Input::Rows(input.whole_rows.clone()))?;
        let known = writer.progress.committed.clone();
        let stores_position = writer.connection.target.delivery().stores_position;
        let found = if stores_position { writer.connection.tables[0].found.take() } else { known.clone() };
        let found = found.unwrap_or_default();

        let has_lost_entries = stored.restored_ends.is_some() || writer.progress.is_behind(&found);
        if known.is_none() || has_lost_entries {
            writer.progress.begin_generation(writer.connection.epoch);
        }
        writer.position = match known {
            Some(known) => known,
            None => SinkPosition { lsn: writer.first_mark(input).await?, offsets: vec![0], ..SinkPosition::default() },
        };

        let known_rows = writer.next_row();
        // `first_unsent` is the first row that no earlier connection can have sent. A batch is stored in the log before
        // it is sent, so that is the row after the last batch.
        writer.first_unsent = vec![writer.progress.batch.map_or(known_rows, |batch| batch.next().max(known_rows)).0];
        // `stored.mark` is normally the sink's last mark, but a restore moves it to the last entry that it has kept.
        let mut notices = Vec::from_iter(writer.follow_target(&found, stored.restored_ends.and(stored.mark)));
        if has_lost_entries && found.parked.latest.iter().any(|row| row.origin.offset >= known_rows) {
            notices.push(LOST_PARKED_ROWS.to_owned());
        }

        let Self { connection, progress, position, .. } = &mut writer;
        position.sink = connection.sink;
        position.generation = progress.generation;
        progress.epoch = connection.epoch;
        // Record that the target may get rows up to this mark. If a later connection finds a higher one in the target,
        // it knows that the log has lost entries.
        progress.note_sent(position.lsn);
        progress.committed = Some(position.clone());
        // A member that computes the view again needs the offsets that its input had at this mark.
        if progress.inputs.iter().all(|input| input.lsn != position.lsn) {
            progress.inputs.extend(input.input_at(position.lsn));
        }

        // A row is no longer parked if the target's last commit has delivered it, or if it will be read again.
        writer.settle_parked(found.version);
        if !notices.is_empty() {
            writer.park_notice(notices.join("; "))?;
        }
        // Commit the new position, even without rows (`note_written` for the only table). Otherwise the next connection
        // would find the same difference.
        if !notices.is_empty() || has_lost_entries {
            writer.note_written(0, 0);
            writer.commit().await?;
        }
        writer.save().await?;
        Ok(writer)
    }

    /// The number of the next row of a growing result.
    pub fn next_row(&self) -> Offset {
        next_row_of(&self.position)
    }

    /// Reports a difference between the target and the result as a parked row, which the user can only skip.
    pub fn park_notice(&mut self, reason: String) -> Result<(), Fault> {
        tracing::error!(sink = self.connection.log.name, reason, "the target of a sink can differ from its input");
        let last = Offset(self.next_row().0 - 1);
        let parked = Parked {
            row: RowId::Append(Origin { partition: PartitionIndex(0), offset: last, ordinal: WHOLE_RECORD }),
            order_key: None,
            is_waiting: false,
            is_delete: false,
            lsn: self.position.lsn,
            time: self.connection.log.shard.now(),
            shown: "{}".to_owned(),
            reason,
        };
        self.parking.park(parked, &mut self.progress.last_parked_id)
    }

    /// The LSN after which the target of a new sink wants the rows. That is 0, unless the sink skips the rows from
    /// before its creation. If the view cannot tell which rows it had at that LSN, the sink begins at a new mark.
    async fn first_mark(&mut self, input: &GrowingView) -> Result<Lsn, Fault> {
        if !self.connection.skips_load {
            return Ok(Lsn(0));
        }
        let Connection { log, epoch, .. } = &self.connection;
        if input.is_divided_at(log.created)? {
            return Ok(log.created);
        }
        log.update(SinkChange::Mark { epoch: epoch.0 }).await.map(Lsn)
    }

    /// Advances the position to the last commit of the target, and returns a notice if that is not exactly possible.
    /// `restored_at` is the last LSN that a restore has kept.
    fn follow_target(&mut self, found: &SinkPosition, restored_at: Option<Lsn>) -> Option<String> {
        let known = self.next_row();
        let next = next_row_of(found);
        if found.version <= self.position.version {
            return (found.version < self.position.version && known > Offset(0)).then(|| {
                format!(
                    "the target has lost commits, or is a new one: its position is at row {next} of {known}. Delivered \
                     rows are not kept, so to send all rows again, drop the sink and create it again"
                )
            });
        }

        let batch = self.progress.batch.filter(|batch| batch.end > self.position.lsn);
        let row_after_batch = batch.map_or(known, |batch| batch.next());
        let is_in_batch = found.lsn == self.position.lsn && (known..=row_after_batch).contains(&next);
        let is_at_end = batch.is_some_and(|batch| found.lsn == batch.end && next == row_after_batch);
        self.position.version = found.version;
        if is_in_batch || is_at_end {
            self.position.lsn = found.lsn;
            self.position.offsets = vec![next.0];
            return None;
        }

        // The target has a commit that fits no batch in the log. Continue after the last mark that it has passed. Rows
        // can repeat unless that mark is exactly where the restored log ends.
        let marks = [restored_at, batch.map(|batch| batch.end)].into_iter().flatten();
        self.position.lsn = marks.filter(|mark| *mark <= found.lsn).fold(self.position.lsn, Lsn::max);
        // The numbering continues after the last batch even if the mark stays before it. The rows of that batch are
        // then sent again with new numbers.
        self.position.offsets = vec![row_after_batch.0];
        self.progress.batch = None;
        (Some(self.position.lsn) != restored_at).then(|| REPEATED_ROWS.to_owned())
    }
}

fn next_row_of(position: &SinkPosition) -> Offset {
    Offset(position.offsets.first().copied().unwrap_or(0))
}
