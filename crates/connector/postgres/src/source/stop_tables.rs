//! Stops one table of the PostgreSQL source while the others continue, and resumes it later.
//!
//! Suppose that the user of the source loses its grant for `orders`. The next check of the catalog finds this
//! *obstacle*, and passes it to `set_obstacles`. `apply_stops` then stops the table, and its changes are omitted. When
//! a later check no longer finds the obstacle, the table is copied again, and its topic gets the difference.
//!
//! A table also stops after a *failure*, and is then tried again after a pause. That is a failed query, or a *refusal*:
//! the task that writes the log could not store the records of its topic. If no copy could replace the changes that a
//! running table would miss, as with `snapshot = 'never'`, the whole source stops instead. `can_stop_alone` decides
//! that.
//!
//! These are methods of [`Assembly`] (`assemble_transactions.rs`), which turns the change stream into records. Its
//! `stopped` has the obstacles and failures, which say what should happen. The `phase` in `progress.tables` says what
//! the source really does with a table, and is stored for a restart.
//!
//! For a new cause that the catalog shows, add an obstacle in `look_at_tables`. For any other, call
//! [`Assembly::stop_table`].

use std::collections::BTreeSet;

use daybook_database::{Obstacles, can_stop_alone};
use tokio::time::Instant;

use crate::source::CaptureError;
use crate::source::assemble_transactions::Assembly;
use crate::source::catalog::CatalogTable;
use crate::source::error::ServerError;

impl Assembly {
    pub fn is_stopped(&self, oid: u32) -> bool {
        self.progress.tables.get(&oid).is_some_and(|table| table.phase.is_stopped())
    }

    /// Stops a table until it is tried again. Returns the error if the whole source must stop instead.
    pub fn stop_table(&mut self, oid: u32, error: CaptureError) -> Result<(), CaptureError> {
        let Some(name) = self.tables.get(&oid).map(|table| &table.name) else { return Err(error) };
        if !can_stop_alone(&self.source, name, !self.is_stopped(oid)) {
            return Err(error);
        }
        self.stopped.fail(&self.source, name, error.classified(), Instant::now());
        self.has_new_stop = true;
        self.stop_or_continue(oid);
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
            let has_begun = self.progress.tables.is_running(&table.oid);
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

        Vec::from_iter(self.tables.keys().copied()).into_iter().for_each(|oid| self.stop_or_continue(oid));
    }

    /// Forgets the failures of the tables that have caught up. Call it only when all copied rows are stored.
    pub fn forget_recovered(&mut self) {
        let Self { stopped, tables, progress, source, .. } = self;
        let is_behind = |oid: &u32| progress.tables.phase(oid).is_some_and(|phase| !phase.has_caught_up());
        let behind = tables.values().filter(|table| is_behind(&table.oid)).map(|table| &table.name);
        let behind = BTreeSet::from_iter(behind);
        stopped.forget_recovered(source, |name| !behind.contains(name));
    }

    /// Stops a table that has an obstacle or a failure, or continues a stopped one that no longer has any.
    fn stop_or_continue(&mut self, oid: u32) {
        if let Some((table, phase)) = self.tables.get(&oid).zip(self.progress.tables.phase(&oid))
            && let Some(event) = self.stopped.event_for(&self.source, &table.name, phase)
        {
            self.progress.tables.apply(&oid, event);
        }
    }
}
