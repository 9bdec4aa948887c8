//! Stops single tables, and continues them with a comparison (decision 196).
//!
//! For a cause that the catalog shows, add an obstacle in `look_at_tables`. For any other, call
//! [`Assembly::stop_table`].

use std::collections::BTreeSet;

use daybook_connector_statements::source::{ComparisonReason, SnapshotMode};
use daybook_database::{Obstacles, can_stop_alone};
use tokio::time::Instant;

use crate::source::CaptureError;
use crate::source::assemble_transactions::Assembly;
use crate::source::catalog::CatalogTable;
use crate::source::copy_with_changes::Copying;
use crate::source::error::ServerError;

impl Assembly {
    pub fn is_stopped(&self, oid: u32) -> bool {
        self.progress.tables.get(&oid).is_some_and(|table| table.is_stopped)
    }

    /// Stops a table until it is tried again. Returns the error if the whole source must stop instead.
    pub fn stop_table(&mut self, oid: u32, error: CaptureError) -> Result<(), CaptureError> {
        let Some(name) = self.tables.get(&oid).map(|table| &table.name) else { return Err(error) };
        if !can_stop_alone(&self.source, name, !self.is_stopped(oid)) {
            return Err(error);
        }
        self.stopped.fail(&self.source, name, error.classified(), Instant::now());
        self.has_new_stop = true;
        self.set_stopped(oid, true);
        Ok(())
    }

    /// Handles a failed query of a table. Calls [`Self::stop_table`] if the error is about the statement, and returns
    /// any other error, such as a lost connection.
    pub fn query_failed(&mut self, oid: u32, error: CaptureError) -> Result<(), CaptureError> {
        if !error.is_about_statement() {
            return Err(error);
        }
        let remedy = self.tables.get(&oid).and_then(|table| error.remedy_for_reading(&table.name));
        self.stop_table(oid, CaptureError { remedy: error.remedy.or(remedy), ..error })
    }

    /// Takes the obstacles that a check of the catalog has found in `tables`. Call it before new tables get a progress.
    pub fn set_obstacles<'t>(
        &mut self,
        tables: impl Iterator<Item = &'t CatalogTable>,
        obstacles: Obstacles,
    ) -> Result<(), CaptureError> {
        for (table, error) in tables.filter_map(|table| Some((table, obstacles.get(&table.name)?))) {
            let has_begun = self.progress.tables.get(&table.oid).is_some_and(|known| !known.is_stopped);
            if !can_stop_alone(&self.source, &table.name, has_begun) {
                return Err(error.clone());
            }
        }
        self.stopped.set_obstacles(&self.source, obstacles);
        Ok(())
    }

    /// Stops the tables that have an obstacle or a refused record, and continues those whose cause may be gone.
    pub fn apply_stops(&mut self) {
        for (topic, error) in std::mem::take(&mut self.refusals) {
            let tables = self.tables.values().filter(|table| self.source.topic_of(&table.name) == topic);
            for table in tables {
                self.stopped.fail(&self.source, &table.name, error.clone(), Instant::now());
            }
            self.refusals_handled += 1;
        }

        let wanted = Vec::from_iter(self.tables.values().map(|table| (table.oid, self.stopped.contains(&table.name))));
        wanted.into_iter().for_each(|(oid, is_stopped)| self.set_stopped(oid, is_stopped));
    }

    /// Forgets the failures of the tables that have caught up. Call it only when all copied rows are stored.
    pub fn forget_recovered(&mut self) {
        let Self { stopped, tables, progress, source, .. } = self;
        let is_behind = |oid: &u32| {
            progress.tables.get(oid).is_some_and(|known| !known.is_complete())
                || progress.comparisons.reason(oid).is_some()
        };
        let behind = tables.values().filter(|table| is_behind(&table.oid)).map(|table| &table.name);
        let behind = BTreeSet::from_iter(behind);
        stopped.forget_recovered(source, |name| !behind.contains(name));
    }

    fn set_stopped(&mut self, oid: u32, is_stopped: bool) {
        let progress = &mut self.progress;
        let Some(known) = progress.tables.get_mut(&oid).filter(|known| known.is_stopped != is_stopped) else {
            return;
        };
        known.is_stopped = is_stopped;
        if self.source.snapshot == SnapshotMode::Never {
            return;
        }

        if is_stopped {
            // Other comparisons would wait for this one.
            let is_compared = progress.comparisons.reason(&oid).is_some();
            progress.comparisons.retain(|other| *other != oid);
            known.was_complete = is_compared || known.copying.as_ref().is_none_or(Copying::is_read);
            // It misses changes from now on, so it needs a new copy.
            known.copying = Some(Copying::default());
        } else {
            if std::mem::take(&mut known.was_complete) {
                progress.comparisons.add(oid, ComparisonReason::MissedChanges);
            }
            progress.compare(oid, ComparisonReason::MissedChanges);
        }
    }
}
