//! Begins and finishes the second copies of tables (decision 192).
//!
//! Such a copy is read like a first one, and all later changes go to it too. So it equals the table from its last chunk on.

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{ComparisonReason, TableName};

use super::Capture;

impl Capture {
    /// Begins the requested comparisons, and ends the reports for which no caller waits.
    pub(super) async fn take_requests(&mut self) {
        let Self { source, progress, catalog, comparison_inputs, .. } = self;
        let requests = comparison_inputs.take_requests(|name| {
            let table = progress.tables.get(name).filter(|table| !table.is_stopped)?;
            let is_past_first_copy = table.copy.is_none() || progress.comparisons.reason(name).is_some();
            (source.takes(name) && catalog.tables.contains_key(name)).then_some(((), is_past_first_copy))
        });

        let has_requests = !requests.is_empty();
        for ((), request) in requests {
            if request.reason != ComparisonReason::Report || progress.comparisons.reason(&request.table).is_none() {
                progress.compare(&request.table, request.reason);
            }
            progress.comparisons.reply_to(&request.table, request.reply);
        }

        let abandoned = progress.comparisons.take_abandoned();
        abandoned.iter().for_each(|name| self.end_copy(name));
        if has_requests || !abandoned.is_empty() {
            self.announce_tables().await;
        }
    }

    /// Finishes the comparisons whose copies equal their tables. Returns whether there were any.
    pub(super) async fn finish_comparisons(&mut self) -> bool {
        let tables = &self.progress.tables;
        let finished =
            self.progress.comparisons.finished(|name| tables.get(name).is_none_or(|table| table.copy.is_none()));
        for name in &finished {
            let Some(table) = self.catalog.tables.get(name) else {
                self.progress.comparisons.retain(|other| other != name);
                continue;
            };
            let template = table.format(&self.source).template(&self.copy_origin(table));
            self.output.finished.extend(self.progress.comparisons.finish(name, name.clone(), template));
        }

        if !finished.is_empty() {
            self.announce_tables().await;
        }
        !finished.is_empty()
    }

    /// Handles the error of a query of a copy. A report fails alone, because its table has missed nothing.
    pub(super) async fn copy_failed(&mut self, name: &TableName, error: CaptureError) -> Result<(), CaptureError> {
        if !self.progress.comparisons.fail_report(name, &error) {
            return self.stop_table(name, error);
        }
        self.end_copy(name);
        self.announce_tables().await;
        Ok(())
    }

    /// The number of rows that were read, while the status shows the table as being copied.
    pub(super) fn copied_rows(&self, name: &TableName) -> Option<u64> {
        let table = self.progress.tables.get(name).filter(|table| !table.is_stopped)?;
        let rows = table.copy.as_ref().map(|copy| copy.rows);
        match self.progress.comparisons.reason(name) {
            None => rows,
            Some(ComparisonReason::Report) => None,
            Some(_) => rows.or(self.catalog.tables.get(name).map(|found| found.rows_about)),
        }
    }

    fn end_copy(&mut self, name: &TableName) {
        self.copier.discard_snapshot_of(name);
        if let Some(table) = self.progress.tables.get_mut(name) {
            table.copy = None;
        }
    }
}
