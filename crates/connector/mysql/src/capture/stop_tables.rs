//! Stops one table of the MySQL source while the others continue, and resumes it later.
//!
//! A table stops if the catalog shows an *obstacle*, such as a missing grant, or if reading or writing it fails. Its
//! changes are then omitted. When it continues, it is copied again, and its topic gets the difference.
//!
//! For a cause that the catalog shows, add an obstacle in `read_catalog`. For any other, call [`Capture::stop_table`].
//!
//! If no copy could replace the changes that a table misses, as with `snapshot = 'never'`, the whole source stops
//! instead. A *refusal* reports that the writer could not store the records of a topic. Setting `must_announce_tables`
//! makes the main loop store the new state of the tables.
//!
//! These are methods of [`Capture`] (`capture.rs`), the running source, which writes each table to a topic of its own.
//! Its field `stopped` has the *causes*: the obstacles, and the failures with the time of their next attempt.
//! `progress` is the state that is stored with the records for a restart, and has the `phase` of each table, which says
//! what the source really does with it. The *writer* is the task that writes the log.

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::TableName;
use daybook_database::{Obstacles, Phase, can_stop_alone};
use tokio::time::Instant;

use super::Capture;

impl Capture {
    /// Stops a table until it is tried again. Returns the error if the whole source must stop instead.
    pub(super) fn stop_table(&mut self, name: &TableName, error: CaptureError) -> Result<(), CaptureError> {
        let Some(table) = self.progress.tables.get(name) else { return Err(error) };
        if error.stops || !can_stop_alone(&self.source, name, !table.phase.is_stopped()) {
            return Err(error);
        }
        self.stopped.fail(&self.source, name, error, Instant::now());
        self.monitor.must_announce_tables = true;
        self.stop_or_continue(name);
        Ok(())
    }

    /// Like [`Self::stop_table`], for the table that the binlog calls `id`.
    pub(super) fn stop_mapped_table(&mut self, id: u64, error: CaptureError) -> Result<(), CaptureError> {
        match self.mapped.get(&id).map(|table| table.name.clone()) {
            Some(name) => self.stop_table(&name, error),
            None => Err(error),
        }
    }

    /// Takes the obstacles that a check of the catalog has found. Call it before new tables get a progress.
    pub(super) fn set_obstacles(&mut self, obstacles: Obstacles) -> Result<(), CaptureError> {
        for (name, error) in &obstacles {
            let has_begun = self.progress.tables.is_running(name);
            if !can_stop_alone(&self.source, name, has_begun) {
                return Err(error.clone());
            }
        }
        self.stopped.set_obstacles(&self.source, obstacles);
        Ok(())
    }

    /// Stops the tables that have an obstacle or a refused record, and continues those whose cause may be gone.
    pub(super) fn apply_stops(&mut self) {
        self.stop_refused_tables();
        Vec::from_iter(self.progress.tables.keys().cloned()).iter().for_each(|name| self.stop_or_continue(name));
    }

    pub(super) fn stop_refused_tables(&mut self) {
        while let Some((topic, error)) = self.output.take_refusal() {
            let names = self.progress.tables.keys().filter(|name| self.source.topic_of(name) == topic);
            for name in Vec::from_iter(names.cloned()) {
                self.stopped.fail(&self.source, &name, error.clone(), Instant::now());
                self.stop_or_continue(&name);
            }
            self.monitor.must_announce_tables = true;
        }
    }

    /// Forgets the failures of the tables that have caught up. Call it only when all copied rows are stored.
    pub(super) fn forget_recovered(&mut self) {
        self.stop_refused_tables();
        let tables = &self.progress.tables;
        self.stopped.forget_recovered(&self.source, |name| tables.phase(name).is_none_or(Phase::has_caught_up));
    }

    /// Makes the phase of a table agree with its causes. A running copy loses its snapshot. If the table stops, its
    /// foreign keys can no longer be followed, so the tables that they change are noted as missing changes.
    fn stop_or_continue(&mut self, name: &TableName) {
        let phase = self.progress.tables.phase(name);
        let Some(event) = phase.and_then(|phase| self.stopped.event_for(&self.source, name, phase)) else { return };
        self.progress.tables.apply(name, event);

        self.monitor.must_announce_tables = true;
        self.copier.discard_snapshot_of(name);
        if self.stopped.contains(name) {
            self.interrupt_cascades(name);
        }
    }
}
