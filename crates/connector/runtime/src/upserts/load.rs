//! Sends the whole contents of a view, and removes what else the target has.
//!
//! Changes are sent between the batches, so a load can take longer than the view keeps its history. At its commit the target
//! equals the view at one LSN, except that a key whose row is parked keeps its earlier row.
//!
//! A changelog could then repeat a row. It loads one LSN, and its hold keeps the later changes.

use std::collections::HashSet;

use daybook_sink::SinkState;
use daybook_sink_target::{SinkPosition, WriteVersion};
use daybook_view::RowKey;

use super::{Upserts, input_of, when_readable};
use crate::fault::Fault;
use crate::parking::RowId;
use crate::progress::Basis;
use crate::target_rows::TargetRows;

/// Stale rows that are removed with one call.
const REMOVED_MAX: usize = 1024;

impl Upserts {
    /// There must be no uncommitted writes.
    pub(super) async fn load(&mut self) -> Result<(), Fault> {
        assert!(!self.writer.has_uncommitted_writes(), "a load begins after a commit");
        self.writer.report(SinkState::Loading).await?;
        if let Some(contents) = self.writer.connection.target.contents() {
            self.old_rows = Some(TargetRows::scan(contents, &self.scratch).await?).filter(|rows| !rows.was_empty());
        }

        self.view.restart();
        let lsn_min = self.writer.progress.sent.max(self.writer.connection.log.created);
        let snapshot = when_readable(|| self.view.scan(lsn_min)).await?;
        assert!(snapshot.lsn >= self.writer.progress.sent, "the target has no row from after the start of a load");
        self.check_complete(snapshot.lsn)?;

        let (view, writer) = (&self.view, &mut self.writer);
        if writer.progress.committed.is_some() {
            writer.progress.begin_generation(writer.connection.epoch);
        }
        writer.progress.basis =
            Some(Basis { input: input_of(view, &writer.connection), reloads: writer.connection.reloads });
        (writer.position, writer.progress.sent) =
            (SinkPosition { lsn: snapshot.lsn, ..Default::default() }, snapshot.lsn);
        writer.parking.deliver_where(|_, _| true);
        writer.save().await?;

        let version = writer.next_version()?;
        writer.connection.target.begin_load(version).await?;
        writer.note_written(0);
        let mut has_changed = false;
        for rows in snapshot {
            let (rows, rows_max) = (rows?, self.writer.batch_rows_max());
            for first in (0..rows.num_rows()).step_by(rows_max) {
                if !self.view.is_changelog() {
                    let changed = self.changed_keys().await?;
                    has_changed |= changed.iter().any(|step| !step.is_empty());
                    self.send_changes(changed).await?;
                }

                // Until the view changes, the scanned rows are current and need no lookup.
                let (rows, lsn) = (rows.slice(first, rows_max.min(rows.num_rows() - first)), self.writer.position.lsn);
                match self.view.scanned(&rows).filter(|_| !has_changed) {
                    Some(found) => self.write(found, lsn, true).await?,
                    None => self.send(self.writer.connection.keys.of(&rows)?, lsn, true).await?,
                }
            }
        }

        self.shared_keys = HashSet::new();
        self.remove_stale_rows().await?;
        self.end_load(version).await?;
        self.writer.commit().await?;
        self.writer.report(SinkState::Running).await?;
        self.writer.save().await
    }

    async fn remove_stale_rows(&mut self) -> Result<(), Fault> {
        let Some(mut old_rows) = self.old_rows.take() else { return Ok(()) };
        let mut stale = old_rows.remaining()?.peekable();
        if stale.peek().is_none() {
            return Ok(());
        }

        while stale.peek().is_some() {
            let ids: Vec<_> = stale.by_ref().take(REMOVED_MAX).collect::<Result<_, _>>()?;
            let version = self.writer.next_version()?;
            if let Some(contents) = self.writer.connection.target.contents() {
                contents.remove(&ids, version).await?;
            }
            self.writer.note_written(ids.len());
        }

        // A stale row can have been the reason for a refusal, for example by its value in a unique column.
        if self.writer.parking.is_empty() {
            return Ok(());
        }
        let changed = self.changed_keys().await?;
        self.send_changes(changed).await?;
        self.send(self.parked_keys(), self.writer.position.lsn, true).await
    }

    async fn end_load(&mut self, version: WriteVersion) -> Result<(), Fault> {
        let rows = self.writer.connection.keys.to_rows(&self.parked_keys())?;
        let mut parked = self.writer.batch(rows, self.writer.position.lsn);
        parked.version = self.writer.next_version()?;

        Ok(self.writer.connection.target.end_load(version, &parked).await?)
    }

    /// The keys that are in the view, and whose rows are parked.
    fn parked_keys(&self) -> Vec<RowKey> {
        let upserts = self.writer.parking.rows().filter(|parked| !parked.is_delete);
        upserts
            .filter_map(|parked| if let RowId::Upsert(key) = &parked.row { Some(key.clone()) } else { None })
            .collect()
    }
}
