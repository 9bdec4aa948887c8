//! Runs a sink that appends the rows of a view that only grows, such as a join of events, or closed time windows.
//!
//! Such a row has no offset that identifies it, and each member computes the view in other steps. A new leader must
//! still know which rows were delivered. So the sink divides the result into *batches* that are equal on every member:
//!
//! 1. It proposes a *mark*, which is the LSN of that entry. The view ends a step there on every member.
//! 2. When the view has reached the mark, the rows since the previous mark are sorted, which gives each a number.
//! 3. The sink stores the batch in the log, with its marks and a digest of its rows.
//! 4. It sends the rows. For the target, their numbers are the offsets of one partition.
//!
//! The position in the target has the number of the next row, and the last mark that is complete.
//!
//! Invariant: the log has a batch before any of its rows is sent, and keeps it until all of them are committed.
//!
//! The *position* has the delivered mark in `lsn`, and the number of the next row in `offsets`. `writer.commit` stores
//! it in the target, whereas `writer.save` stores the sink's *progress* in the log. A *parked* row is one that the
//! target has refused, and that waits for a retry. A *switch* replaces the view, after a change of its query or an
//! *erasure* (the removal of a person's data). No batch may begin while a switch is pending.
//!
//! `writer.append` writes rows, and its last argument says whether they are retries. `end_round` commits if that is
//! due. `when_readable` repeats a read until the view has reached the LSN that it needs. A *step* is one atomic update
//! of the view.

use std::convert::Infallible;
use std::time::Duration;

use arrow::array::RecordBatch;
use daybook_command::SinkChange;
use daybook_connector_api::sink::{Origin, TargetError, last_group_start};
use daybook_connector_statements::sink::SinkState;
use daybook_types::{Lsn, Offset, PartitionIndex};
use daybook_view::{BatchCursor, GrowingView, MarkedBatch, NextBatch, RowsDigest};
use tokio::time::{Instant, timeout};

use crate::fault::Fault;
use crate::parking::RowId;
use crate::upserts::when_readable;
use crate::writer::{Connection, TargetWriter};

/// How long the sink waits for the view to reach a mark before it stores the offsets that its input has there. A member
/// that computes the view again needs those offsets, and the log could forget them meanwhile.
const MARK_WAIT: Duration = Duration::from_millis(200);
/// How often a sink without new rows checks whether its input has new records, if its target needs a recent position.
const INPUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many rows of a batch that the target already has are passed at once.
const SKIPPED_ROWS_MAX: usize = 16_384;
const AWAITS_SWITCH: &str =
    "a statement or an erasure is about to replace its view; daybook.erasures lists the erasures";
pub(crate) const UNKNOWN_ROWS: &str = "this member has computed the result again, and its input at the position of the \
    sink is no longer available, so it cannot tell which rows are new. The sink moves to a member that can. If there is \
    none, drop the sink and create it again";

struct Batches {
    writer: TargetWriter,
    input: GrowingView,
    /// The next row of the batch that is being sent.
    cursor: BatchCursor,
    /// Until then, rows collect for a target that commits rarely.
    next_batch_at: Instant,
    input_checked_at: Instant,
}

/// Waits until the view has reached `lsn` or waits for the sink, and fails if a view that it reads has failing rows.
pub(crate) async fn check_view(input: &GrowingView, lsn: Lsn) -> Result<(), Fault> {
    let check = || match input.is_divided_at(lsn) {
        Err(_) if input.is_full() => Ok(()),
        reached => reached.and_then(|_| input.view.check_rows()),
    };
    when_readable(&input.view, check).await
}

pub(crate) async fn run(connection: Connection, input: GrowingView) -> Result<Infallible, Fault> {
    let writer = TargetWriter::resume_batches(connection, &input).await?;
    let mut progress = input.view.lsn();
    let now = Instant::now();
    let mut sink = Batches { writer, input, cursor: BatchCursor::default(), next_batch_at: now, input_checked_at: now };
    sink.continue_batch().await?;

    loop {
        progress.mark_unchanged();
        sink.writer.read_requests().await?;
        let has_read = sink.retry().await? || sink.round().await?;
        sink.writer.end_round(has_read).await?;
        sink.handle_erasures().await?;

        let pause = sink.next_batch_at.saturating_duration_since(Instant::now());
        if sink.current_batch().is_some() {
            tokio::task::yield_now().await;
        } else if has_read {
            sink.writer.pace().await;
        } else if pause.is_zero() {
            sink.writer.idle(progress.changed()).await?;
        } else {
            sink.writer.idle(tokio::time::sleep(pause)).await?;
        }
    }
}

impl Batches {
    /// Passes the rows of an interrupted batch that the target already has.
    async fn continue_batch(&mut self) -> Result<(), Fault> {
        let Some(batch) = self.current_batch() else { return Ok(()) };
        if self.digest(batch.end).await? != Some(batch.digest) {
            return self.abandon(batch).await;
        }

        let mut remaining = (self.writer.next_row().0 - batch.first.0) as usize;
        while remaining > 0 {
            remaining -= self.read(&batch, remaining.min(SKIPPED_ROWS_MAX)).await?.num_rows();
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Gives up a batch that the view has computed again with other rows. The next batch has them, with new numbers.
    async fn abandon(&mut self, batch: MarkedBatch) -> Result<(), Fault> {
        // This fails if this member cannot tell which rows are new. The batch then stays in the log, because another
        // member may still be able to continue it exactly.
        self.next_batch().await?;

        self.writer.progress.batch = None;
        self.writer.position.offsets = vec![batch.next().0];
        self.writer.park_notice(format!(
            "records of the input were erased or compacted, or the query was replaced, while a batch was interrupted, so \
             that batch was sent again; the target can have up to {} rows twice",
            batch.digest.rows
        ))?;
        self.writer.commit().await?;
        self.writer.save().await
    }

    /// Sends the next part of a batch, and begins one if that is due. Returns false if there is nothing to send.
    async fn round(&mut self) -> Result<bool, Fault> {
        if self.current_batch().is_none() {
            let next = self.next_batch().await?;
            if next == NextBatch::AfterSwitch {
                return self.writer.report(SinkState::Waiting, Some(AWAITS_SWITCH.to_owned())).await.map(|()| false);
            }
            let is_due = next == NextBatch::Needed && self.next_batch_at <= Instant::now();
            if self.writer.is_awaited() || is_due || self.is_mark_outdated() {
                self.begin_batch().await?;
            }
        }

        let batch = self.current_batch();
        if let Some(batch) = &batch {
            self.send_part(batch).await?;
        }

        let has_failures = self.input.view.failing_count() > 0;
        if has_failures && batch.is_none() {
            // The view of a sink of events does not omit failing rows. Report that even if no other row is waiting.
            self.input.view.check_rows()?;
        }
        let remark = has_failures.then_some("the target lacks the rows over which the query fails; see daybook.errors");
        self.writer.report(SinkState::Running, remark.map(str::to_owned)).await?;
        Ok(batch.is_some())
    }

    /// Whether a target that needs a recent position must get a batch, even an empty one, because the input has new records.
    fn is_mark_outdated(&mut self) -> bool {
        let needs_recent_position = self.writer.connection.target.delivery().needs_recent_position;
        if !needs_recent_position || self.input_checked_at.elapsed() < INPUT_CHECK_INTERVAL {
            return false;
        }
        self.input_checked_at = Instant::now();

        let Some(present) = self.input.input_at(self.writer.connection.log.shard.applied()) else { return false };
        let delivered = self.writer.progress.inputs.iter().find(|input| input.lsn == self.writer.position.lsn);
        delivered.is_none_or(|delivered| !delivered.has_same_records(&present))
    }

    /// Announces a batch with all rows up to now, unless the view skips its mark or is about to be replaced.
    async fn begin_batch(&mut self) -> Result<(), Fault> {
        let Connection { log, epoch, .. } = &self.writer.connection;
        let start = self.writer.position.lsn;
        let end = Lsn(log.update(SinkChange::Mark { epoch: epoch.0 }).await?);
        self.writer.progress.inputs.retain(|input| input.lsn == start);
        self.writer.progress.inputs.extend(self.input.input_at(end));

        if timeout(MARK_WAIT, self.digest(end)).await.is_err() {
            self.writer.save().await?;
        }
        let Some(digest) = self.digest(end).await? else { return Ok(()) };
        self.input.check_rows_at(end)?;
        self.input.view.check_rows()?;

        self.writer.progress.batch = Some(MarkedBatch { start, end, first: self.writer.next_row(), digest });
        self.writer.progress.note_sent(end);
        self.writer.save().await?;
        self.cursor = BatchCursor::default();
        self.next_batch_at = Instant::now() + self.writer.connection.target.commit_interval();

        // An erasure or a statement can have checked for a running batch just before this one was stored, and now
        // replace the view. The batch is then withdrawn before any row is sent.
        if self.next_batch().await? == NextBatch::AfterSwitch {
            self.writer.progress.batch = None;
        }
        Ok(())
    }

    async fn send_part(&mut self, batch: &MarkedBatch) -> Result<(), Fault> {
        let first = self.writer.next_row();
        if first < batch.next() {
            let rows = self.read_part(batch).await?;
            let next = first.0 + rows.num_rows() as i64;
            let origin = |number| Origin { partition: PartitionIndex(0), offset: Offset(number), ordinal: 0 };
            self.writer.append(&rows, &Vec::from_iter((first.0..next).map(origin)), batch.end, false).await?;
            self.writer.position.offsets = vec![next];
        }

        assert!(self.writer.next_row() <= batch.next(), "a batch has the rows that were announced");
        if self.writer.next_row() == batch.next() {
            self.writer.position.lsn = batch.end;
            self.writer.commit().await?;
        }
        Ok(())
    }

    /// Reads the rows for the next commit.
    ///
    /// A target can need the rows with one value of its `group_column` in one commit. The rows with the last value, of
    /// which more can follow, then wait for the next part. That is not possible if they are the only rows.
    async fn read_part(&mut self, batch: &MarkedBatch) -> Result<RecordBatch, Fault> {
        let start = self.cursor.clone();
        let rows = self.read(batch, self.writer.batch_rows_max()).await?;
        let ends_batch = self.writer.next_row().0 + rows.num_rows() as i64 == batch.next().0;
        let group_column = self.writer.connection.target.delivery().group_column;
        let Some(column) = group_column.filter(|_| !ends_batch) else { return Ok(rows) };

        let complete_rows = last_group_start(&rows, column);
        if complete_rows == 0 {
            return Ok(rows);
        }
        self.cursor = start;
        self.read(batch, complete_rows).await
    }

    /// Sends the parked rows that are due. Returns false if there are none.
    async fn retry(&mut self) -> Result<bool, Fault> {
        let mut origins = Vec::new();
        let mut rows = Vec::new();
        for id in self.writer.parking.due() {
            if let RowId::Computed(origin, row) = &id {
                origins.push(*origin);
                rows.push(row.clone());
                self.writer.parking.deliver(&id);
            }
        }
        if rows.is_empty() {
            return Ok(false);
        }

        let rows = self.input.whole_rows.to_rows(&rows)?;
        self.writer.append(&rows, &origins, self.writer.progress.sent, true).await.map(|()| true)
    }

    /// Confirms to the log that the sink has handled the erasures that have replaced the view. That waits until no row
    /// is parked, because a parked row is stored with its values, which can be erased ones.
    async fn handle_erasures(&mut self) -> Result<(), Fault> {
        let Some(due) = self.writer.take_follow_ups() else { return Ok(()) };
        if self.writer.parking.rows().any(|parked| matches!(parked.row, RowId::Computed(..))) {
            return Ok(());
        }

        self.writer.commit().await?;
        self.writer.save().await?;
        due.propose(&self.writer.connection.log.shard, None).await;
        Ok(())
    }

    fn current_batch(&self) -> Option<MarkedBatch> {
        self.writer.progress.batch.filter(|batch| batch.end > self.writer.position.lsn)
    }

    async fn next_batch(&mut self) -> Result<NextBatch, Fault> {
        let delivered = self.writer.position.lsn;
        let input = &self.input;
        match when_readable(&input.view, || input.next_batch(delivered)).await? {
            NextBatch::Unknown => Err(TargetError::invalid(UNKNOWN_ROWS).into()),
            next => Ok(next),
        }
    }

    /// Waits for the rows from the position up to the mark `end`.
    async fn digest(&mut self, end: Lsn) -> Result<Option<RowsDigest>, Fault> {
        let start = self.writer.position.lsn;
        let input = &self.input;
        when_readable(&input.view, || input.digest(start..end)).await
    }

    async fn read(&mut self, batch: &MarkedBatch, rows_max: usize) -> Result<RecordBatch, Fault> {
        let Self { input, cursor, .. } = self;
        when_readable(&input.view, || input.rows(batch, cursor, rows_max)).await
    }
}
