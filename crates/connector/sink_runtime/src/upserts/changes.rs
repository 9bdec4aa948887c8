//! Brings all tables of a sink to one LSN, so that its target shows a state that really existed.
//!
//! Each table is maintained by its own view, and these advance independently. A *round* of the sink therefore:
//!
//! 1. chooses the latest LSN that any table has reached, and asks the others to stop there;
//! 2. reads from the history of each table which keys have changed since the last round, and adds the refused keys
//!    whose retry is due;
//! 3. sends the rows of these keys.
//!
//! If the history of a table no longer reaches back far enough, there is a *gap*, and all rows of that table are sent
//! again.
//!
//! Terms of this file:
//!
//! - A *step* is one atomic update of a view, which can cover several LSNs. Its changed keys are usually merged with
//!   those of the other steps of the round. They stay separate if the target `needs_every_change`, and for a
//!   *changelog*, which is the topic to which a view writes its changes.
//! - A *parked* key is one whose row the target has refused. A *load* sends all rows of a table.
//! - The *basis* of a table is a hash of the input from which the rows in the target were computed.
//!
//! Three LSNs say how far the sink is:
//!
//! - `sent_up_to` of a table: its changes up to there are sent. It is `None` while the table waits for a load.
//! - `writer.position.lsn`: all tables are sent up to there, so the next commit stores this LSN.
//! - `writer.progress.sent`: the target can have rows up to there, also from an earlier connection. The writer
//!   *announces* this LSN in the log before it sends such rows.
//!
//! These are methods of [`Upserts`] (`upserts.rs`), one connection of a sink that keeps the tables of a target equal to
//! views. A `table: usize` is an index into its `tables`, each of which has the `view` that it reads. `order` lists
//! them so that each follows those to which it has foreign keys. `writer` (`writer.rs`) passes rows to the target.
//! `writer.commit` commits them there together with `writer.position`, and `writer.save` stores `writer.progress` in
//! the log. `when_readable` repeats a read until the view has reached the LSN that it needs. A sink that `skips_load`
//! sends only changes, so it cannot repair a gap.

use std::collections::HashMap;

use daybook_connector_api::sink::TargetError;
use daybook_types::Lsn;
use daybook_view::{ChangedKeys, LaterKeys, RowKey};

use super::{InputTable, Upserts, VIEW_INTERVAL, basis_of, when_readable};
use crate::fault::Fault;
use crate::incomplete_tables::check_complete;

/// The input of one round.
pub(super) struct Changes {
    lsn: Lsn,
    /// The changed keys, each group with the index of its table, in the order in which they are sent.
    steps: Vec<(usize, ChangedKeys)>,
    /// The tables that no longer have the changes that the target lacks, each with the cause.
    pub gaps: Vec<(usize, String)>,
}

/// The LSN of a round, and the tables that can have changed up to it. All of these can be read there.
pub(super) struct CommonLsn {
    lsn: Lsn,
    is_changed: Vec<bool>,
}

impl Upserts {
    /// Sends the changes up to a recent LSN, without a commit.
    pub(super) async fn catch_up(&mut self) -> Result<(), Fault> {
        let lsn = self.next_lsn().await?;
        let changes = self.read_changes(lsn).await?;
        self.send_changes(changes).await.map(drop)
    }

    /// Chooses the latest LSN that any table has reached, and waits for the other tables.
    pub(super) async fn next_lsn(&self) -> Result<CommonLsn, Fault> {
        let reached = self.tables.iter().filter_map(|table| Some(table.sent_up_to?.max(table.view.view.latest())));
        let mut lsn = reached.fold(self.writer.progress.sent.max(self.writer.position.lsn), Lsn::max);
        // A user waits for the sink to reach a recent LSN, so the round must not end where the views happen to be.
        if self.writer.is_awaited() {
            lsn = lsn.max(self.shard.applied());
        }

        loop {
            let is_changed = Vec::from_iter(self.tables.iter().map(InputTable::can_have_changed));
            let changed = self.tables.iter().zip(&is_changed).filter(|(_, is_changed)| **is_changed);
            let changed = Vec::from_iter(changed.map(|(table, _)| &table.view));
            changed.iter().for_each(|view| view.request(lsn));

            // A single table need not agree with others, so any LSN from `lsn` on will do.
            if let ([_], [only]) = (&self.tables[..], &changed[..]) {
                return Ok(CommonLsn { lsn: when_readable(&only.view, || only.latest(lsn)).await?, is_changed });
            }

            let mut has_skipped = false;
            for view in changed {
                has_skipped = has_skipped || when_readable(&view.view, || view.has_skipped(lsn)).await?;
            }
            if !has_skipped {
                return Ok(CommonLsn { lsn, is_changed });
            }

            // A view that is behind takes large steps, and one has passed `lsn` without stopping there. So try again
            // with the newest LSN of the log, which that view may not have begun to read.
            tokio::time::sleep(VIEW_INTERVAL).await;
            lsn = lsn.max(self.shard.applied());
        }
    }

    /// Finds the changed keys of all tables, and adds the parked keys that are due.
    pub(super) async fn read_changes(&mut self, CommonLsn { lsn, is_changed }: CommonLsn) -> Result<Changes, Fault> {
        let mut due = HashMap::<String, Vec<RowKey>>::new();
        for (table, key) in self.writer.parking.due().iter().filter_map(|row| row.as_upsert()) {
            due.entry(table.to_owned()).or_default().push(key.clone());
        }

        let mut changes = Changes { lsn, steps: Vec::new(), gaps: Vec::new() };
        for table in self.order.clone() {
            let due = due.remove(self.id(table)).unwrap_or_default();
            let is_needed = is_changed[table] || !due.is_empty();
            let Some(after) = self.tables[table].sent_up_to.filter(|_| is_needed) else { continue };

            let mut steps = match self.changed_keys(table, after, if is_changed[table] { lsn } else { after }).await {
                Err(Fault::Gap(cause)) => {
                    changes.gaps.push((table, cause));
                    continue;
                }
                steps => steps?,
            };
            if let Some(last) = steps.last_mut() {
                // The number of a key says how many rows it has gained. A key that is only retried has gained none.
                last.keys.extend(due.into_iter().map(|key| (key, 0)));
                // A changelog does not stop at `lsn`. It reads up to the latest step at which the query of its view
                // fails for no row.
                if self.tables[table].view.is_changelog() {
                    changes.lsn = last.lsn;
                }
            }
            changes.steps.extend(steps.into_iter().map(|step| (table, step)));
        }
        self.sent_earlier = None;

        let started = self.tables.iter().filter(|table| table.sent_up_to.is_some());
        // Fail if a source is still copying a table that we have begun to send. Its missing rows would become deletes.
        check_complete(&Vec::from_iter(started.map(|table| &table.captured)), &self.shard, lsn)?;
        if self.writer.connection.target.delivery().needs_every_change {
            changes.steps.sort_by_key(|(_, step)| step.lsn);
        }
        Ok(changes)
    }

    /// Sends the steps, and schedules loads for the tables with gaps. Returns whether there was anything to read.
    pub(super) async fn send_changes(&mut self, Changes { lsn, steps, gaps }: Changes) -> Result<bool, Fault> {
        for (table, cause) in gaps {
            self.handle_gap(table, cause)?;
        }

        let has_read = steps.iter().any(|(_, step)| step.has_steps || !step.keys.is_empty());
        self.note_next_steps(&steps);

        let mut steps = steps.into_iter();
        while let Some((table, step)) = steps.next() {
            let reached = step.lsn;
            self.must_commit |= self.needs_commit(&step);
            self.send_step(table, step).await?;
            self.tables[table].sent_up_to = Some(reached);

            // A long round commits in parts, but only where all tables have been sent up to the same LSN.
            let ends_lsn = steps.as_slice().first().is_some_and(|(_, next)| next.lsn > reached);
            let is_due = self.must_commit || self.writer.is_full();
            let is_common = || !self.tables.iter().any(|table| table.view.combines_steps_at(reached));
            if ends_lsn && reached > self.writer.position.lsn && is_due && is_common() {
                self.writer.position.lsn = reached;
                self.writer.commit().await?;
                if std::mem::take(&mut self.must_commit) {
                    self.note_next_steps(steps.as_slice());
                }
            }
        }

        // The lookups have cached which keys have changed after `lsn`. That is valid for this round only.
        self.tables.iter_mut().for_each(|table| table.later_keys = LaterKeys::default());
        self.writer.position.lsn = lsn;
        Ok(has_read)
    }

    /// Whether `step` must be committed before the sink announces a later LSN.
    ///
    /// The progress names only the last two announced LSNs. Suppose that a step has skipped from LSN 51 to 55, and the
    /// connection ends after it has announced 55 and 70. The next one must assume that the target has rows of LSN 53,
    /// which that step cannot correct. Other sinks then load their target, but one that `skips_load` would fail.
    fn needs_commit(&self, step: &ChangedKeys) -> bool {
        self.writer.connection.skips_load && step.skips_lsns()
    }

    /// Raises `progress.sent` to the last of `steps`, or to the first that needs a commit. The first write then announces
    /// all these steps with one entry of the log, instead of one entry for each step.
    fn note_next_steps(&mut self, steps: &[(usize, ChangedKeys)]) {
        let Some(next) = steps.split_inclusive(|(_, step)| self.needs_commit(step)).next() else { return };
        if !next.iter().all(|(_, step)| step.is_empty()) {
            next.iter().for_each(|(_, step)| self.writer.progress.note_sent(step.lsn));
        }
    }

    /// The keys of `table` that have changed after `after`, up to `lsn`. Fails with a gap if sending these would not
    /// make the target equal to the view.
    async fn changed_keys(&mut self, table: usize, after: Lsn, lsn: Lsn) -> Result<Vec<ChangedKeys>, Fault> {
        // `next_basis` is set if the view was replaced, and its changes include the difference to the earlier view.
        let basis = self.tables[table].next_basis.or(self.writer.tables.get(self.id(table)).basis);
        // In the first round, the target can have uncommitted rows of an earlier connection. `sent_earlier` says that
        // these are from an LSN up to its first value, or exactly from its second. If a step has skipped such an LSN,
        // it can lack keys to correct, which is a gap. Later rounds pass `after`, which adds no condition.
        let sent = self.sent_earlier.unwrap_or([after; 2]);
        let view = &mut self.tables[table].view;
        let steps = when_readable(&view.view.clone(), || view.changed_keys(after, lsn, sent)).await?;

        let connection = &self.writer.connection;
        if basis != Some(basis_of(view, connection, table)) && !connection.skips_load {
            return Err(Fault::Gap("the view was computed from other records".to_owned()));
        }
        Ok(steps)
    }

    fn handle_gap(&mut self, table: usize, cause: String) -> Result<(), Fault> {
        if self.writer.connection.skips_load {
            // The cause has only LSNs. If the target has the rows of another result, the view has usually been built again.
            let InputTable { view, next_basis, .. } = &self.tables[table];
            let cause = if next_basis.is_some() && !view.view.is_table() {
                format!(
                    "{cause}. The view has changed since the sink last read it. For example, it is built again when a \
                     migration changes the type of a column that it reads"
                )
            } else {
                cause
            };
            return Err(TargetError::Invalid(format!(
                "changes that the sink has not sent are no longer available: {cause}. Send all current rows with ALTER \
                 SINK … RELOAD, or drop the sink and create it again to continue without those changes"
            ))
            .into());
        }
        // A load can begin only when its table has no uncommitted writes and no running load. Here the round is inside
        // a load, and cannot commit them. So the connection ends, and the next one begins without these writes.
        if self.writer.has_uncommitted_writes(table) || self.tables[table].load.is_some() {
            return Err(Fault::Gap(cause));
        }

        tracing::info!(sink = self.writer.connection.log.name, cause, "sink loads its target again");
        self.require_load(table);
        Ok(())
    }
}

impl InputTable {
    fn can_have_changed(&self) -> bool {
        self.sent_up_to.is_some_and(|lsn| !self.view.is_unchanged_after(lsn))
    }
}
