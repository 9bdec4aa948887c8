//! Stops single tables, and continues them with a comparison (decision 196).
//!
//! For a cause that the catalog shows, add an obstacle in `read_catalog`. For any other, call [`Capture::stop_table`].

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{ComparisonReason, SnapshotMode, TableName};
use daybook_database::{Obstacles, can_stop_alone};
use tokio::time::Instant;

use super::Capture;

impl Capture {
    /// Stops a table until it is tried again. Returns the error if the whole source must stop instead.
    pub(super) fn stop_table(&mut self, name: &TableName, error: CaptureError) -> Result<(), CaptureError> {
        let Some(table) = self.progress.tables.get(name) else { return Err(error) };
        if error.stops || !can_stop_alone(&self.source, name, !table.is_stopped) {
            return Err(error);
        }
        self.stopped.fail(&self.source, name, error, Instant::now());
        self.set_stopped(name, true);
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
            let has_begun = self.progress.tables.get(name).is_some_and(|table| !table.is_stopped);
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
        let changed =
            self.progress.tables.iter().filter(|(name, table)| table.is_stopped != self.stopped.contains(name));
        for (name, is_stopped) in Vec::from_iter(changed.map(|(name, table)| (name.clone(), !table.is_stopped))) {
            self.set_stopped(&name, is_stopped);
        }
    }

    pub(super) fn stop_refused_tables(&mut self) {
        while let Some((topic, error)) = self.output.take_refusal() {
            let names = self.progress.tables.keys().filter(|name| self.source.topic_of(name) == topic);
            for name in Vec::from_iter(names.cloned()) {
                self.stopped.fail(&self.source, &name, error.clone(), Instant::now());
                self.set_stopped(&name, true);
            }
            self.monitor.has_unannounced_stop = true;
        }
    }

    /// Forgets the failures of the tables that have caught up. Call it only when all copied rows are stored.
    pub(super) fn forget_recovered(&mut self) {
        self.stop_refused_tables();
        let progress = &self.progress;
        self.stopped.forget_recovered(&self.source, |name| {
            progress.tables.get(name).is_none_or(|table| table.is_complete())
                && progress.comparisons.reason(name).is_none()
        });
    }

    fn set_stopped(&mut self, name: &TableName, is_stopped: bool) {
        self.monitor.has_unannounced_stop = true;
        let progress = &mut self.progress;
        let Some(table) = progress.tables.get_mut(name).filter(|table| table.is_stopped != is_stopped) else { return };
        table.is_stopped = is_stopped;
        self.copier.discard_snapshot_of(name);
        if self.source.snapshot == SnapshotMode::Never {
            return;
        }

        if is_stopped {
            // Other comparisons would wait for this one.
            table.was_complete = table.copy.is_none() || progress.comparisons.reason(name).is_some();
            progress.comparisons.retain(|other| other != name);
            // It misses changes from now on, so it needs a new copy.
            table.restart_copy(true);
            self.interrupt_cascades(name);
        } else {
            if std::mem::take(&mut table.was_complete) {
                progress.comparisons.add(name.clone(), ComparisonReason::MissedChanges);
            }
            progress.compare(name, ComparisonReason::MissedChanges);
        }
    }
}
