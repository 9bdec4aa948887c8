//! Begins and finishes the *comparisons* of the MySQL source.
//!
//! A comparison copies a table a second time, and corrects the rows that differ in its topic. A user can request one,
//! and the source starts one if the binlog lacks changes of the table. A *report* is a comparison for `VERIFY SOURCE`,
//! which only counts the differences.
//!
//! For example, a user requests a comparison of `orders`. The main loop of [`Capture`], the running source, calls
//! [`Capture::take_requests`], which marks the table as being compared in `progress.tables`. The copy is then read like
//! a first one, in chunks that each have a snapshot (`copier`). All later changes go to it too, so it equals the table
//! from its last chunk on. Before it begins another chunk, the copier calls [`Capture::finish_comparisons`].
//!
//! Both call `announce_tables`, which passes the new state of the tables to the task that writes the log. That task
//! computes the difference. It builds those records from a *template*, which has everything except the row.

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::TableName;
use daybook_database::TableEvent;

use super::Capture;

impl Capture {
    /// Begins the requested comparisons, and ends the reports for which no caller waits.
    pub(super) async fn take_requests(&mut self) {
        let Self { source, progress, catalog, comparison_inputs, .. } = self;
        let find = |name: &TableName| (source.takes(name) && catalog.tables.contains_key(name)).then(|| name.clone());
        let has_requests = comparison_inputs.begin_requested(&mut progress.tables, find);

        let abandoned = progress.tables.end_abandoned_reports();
        abandoned.iter().for_each(|name| self.copier.discard_snapshot_of(name));
        if has_requests || !abandoned.is_empty() {
            self.announce_tables().await;
        }
    }

    /// Finishes the comparisons whose copies equal their tables. Returns whether there were any.
    pub(super) async fn finish_comparisons(&mut self) -> bool {
        let finished = self.progress.tables.finished_comparisons();
        for name in &finished {
            let Some(table) = self.catalog.tables.get(name) else {
                // The catalog no longer has the table, so its comparison ends without a difference.
                self.progress.tables.apply(name, TableEvent::Compared);
                continue;
            };
            let template = self.copied_format(table).template(&self.copy_origin(table));
            self.output.finished.extend(self.progress.tables.finish_comparison(name, name.clone(), template));
        }

        if !finished.is_empty() {
            self.announce_tables().await;
        }
        !finished.is_empty()
    }

    /// Handles the error of a query of a copy. A report fails alone, because its table has missed nothing.
    pub(super) async fn copy_failed(&mut self, name: &TableName, error: CaptureError) -> Result<(), CaptureError> {
        if !self.progress.tables.fail_report(name, &error) {
            return self.stop_table(name, error);
        }
        self.copier.discard_snapshot_of(name);
        self.announce_tables().await;
        Ok(())
    }
}
