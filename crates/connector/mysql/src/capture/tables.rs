//! Keeps the list of tables that the MySQL source captures, and decides which of them must be copied.
//!
//! The source writes the changes in MySQL's binlog to one topic for each table. That is not enough for a new table,
//! whose existing rows need a first copy. Nor is it enough if the options of a table have changed, or if the binlog
//! lacks some of its changes. The table is then *compared*: it is copied again, and its topic gets the difference.
//!
//! For example, `ALTER TABLE orders DROP PARTITION p1` deletes rows, but the binlog has only the statement. Its
//! transaction therefore gets an [`Effect`] for `orders`. When it ends, [`Capture::apply_effects`] schedules a
//! comparison in `progress`, the state that is stored with the records for a restart.
//!
//! The main loop of [`Capture`], the running source, also calls these methods:
//!
//! - [`Capture::read_catalog`] regularly reads `information_schema`, the *catalog*, and adds or removes tables. The
//!   catalog shows the present, so it can be ahead of the position in the binlog.
//! - [`Capture::announce_tables`] stores in the log which topics have all their rows, and which tables are being
//!   compared. Setting `monitor.must_announce_tables` requests that call.
//!
//! There are two exceptions. The *outbox*, a table whose rows become events, is copied again instead of being compared.
//! With `snapshot = 'never'`, the source starts no copy by itself (`may_copy`).

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{
    ComparisonReason, CopyingRows, DatabaseSource, SnapshotMode, SourceState, SourceTable, TableName, TableStop,
};
use daybook_database::{TableEvent, fingerprint};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{CATALOG_INTERVAL, Capture, OBSTACLE_INTERVAL};
use crate::numbered_columns::NumberedColumns;
use crate::progress::TableProgress;
use crate::records::is_outbox;
use crate::server_settings;
use crate::statement::Effect;
use crate::table_definitions::{Catalog, CatalogTable, selects};
use crate::transaction_visibility::wait_until_executed;

impl Capture {
    /// Schedules copies for what a transaction has done without logging rows, and stores that with the transaction.
    pub(super) async fn apply_effects(&mut self, effects: Vec<(TableName, Effect)>) -> Result<(), CaptureError> {
        let mut needs_catalog = false;
        let mut is_relevant = false;
        for (name, effect) in &effects {
            self.copier.discard_snapshot_of(name);
            // This is true for `KeepsRows`, `ChangesValues` and `ReplacesRows`, the effects that alter a definition.
            needs_catalog |= *effect <= Effect::ReplacesRows;
            let Some(table) = self.progress.tables.get(name) else { continue };
            // A table `awaits_replacement` if it is stopped or its copy has not begun, so that copy will include the
            // effect. A comparison that a user has requested does not count, because it lets changes reach the old rows
            // in the topic. All others hold the changes back until they end (`holds_changes`).
            let will_be_copied = table.awaits_replacement()
                && self.progress.tables.reason(name).is_none_or(ComparisonReason::holds_changes);

            let source = &self.source;
            let is_outbox = is_outbox(&self.source, name);
            let may_copy = source.snapshot == SnapshotMode::Initial;
            match effect {
                Effect::WritesRows if !will_be_copied => {
                    let warning = format!(
                        "the binlog lacked the rows of a change to {name}, {}: check that no session overrides \
                         binlog_format, binlog_row_image or binlog_row_value_options",
                        if may_copy {
                            "so the table was copied again"
                        } else {
                            "and snapshot = 'never' prevents a copy"
                        }
                    );
                    warn!(source = source.name, "{warning}");
                    self.monitor.table_warnings.insert(name.clone(), warning);
                }
                Effect::MissesRows if !will_be_copied => {
                    info!(source = source.name, table = %name, "the table may have missed a cascade");
                }
                Effect::ChangesValues | Effect::ReplacesRows if !is_outbox => {
                    info!(source = source.name, table = %name, may_copy, "the table was altered");
                }
                _ => continue,
            }

            is_relevant = true;
            if may_copy {
                let reason = match effect {
                    Effect::ChangesValues => ComparisonReason::Columns,
                    Effect::ReplacesRows => ComparisonReason::Replaced,
                    _ => ComparisonReason::MissedChanges,
                };
                self.progress.compare(name, reason);
            }
        }

        if needs_catalog {
            self.read_catalog(&effects).await?;
        }
        if needs_catalog || is_relevant {
            self.announce_tables().await;
        }
        Ok(())
    }

    /// Reads the catalog, and adds, removes, compares and stops tables to match it. It first waits until the server
    /// shows all captured transactions, so the catalog is never behind the binlog. `effects` are those of the
    /// transaction that has just ended.
    ///
    /// A table stops if the catalog shows an *obstacle*, such as a missing grant. A name is `unexplained` if the
    /// catalog and the binlog disagree about it, probably because of a statement that is not read yet. The *lineage*
    /// records to which tables and columns the options apply after renames. `output.has_column_change` makes the task
    /// that writes the log update the SQL tables, and `mapped` is a cache of record formats that depends on the
    /// catalog.
    pub(super) async fn read_catalog(&mut self, effects: &[(TableName, Effect)]) -> Result<(), CaptureError> {
        let Self { connection, source, progress, .. } = self;
        wait_until_executed(connection, &progress.captured).await?;
        let mut catalog = Catalog::read(connection, source).await?;
        catalog.check_captured(source)?;
        self.monitor.server_warnings = server_settings::check(connection, &catalog).await?;

        // An unknown table can be a known one under a later name, so it is ignored until the binlog explains it. Then
        // the lineage is updated, which shows the tables that masks or grants keep from being published.
        self.postpone_unknown_tables(&mut catalog).await?;
        let obstacles = self.observe_tables(&catalog);
        self.output.source = Some(self.source.clone());
        self.stopped.retry(Instant::now());
        self.set_obstacles(obstacles)?;
        let Self { connection, source, progress, comparison_inputs, .. } = self;

        // The changes of a dropped or renamed table are captured until the binlog reaches that statement.
        progress.tables.retain(|name, _| {
            let is_wanted = || selects(source, connection, name) && !catalog.is_unsupported(name);
            let remains = catalog.tables.contains_key(name) || (self.unexplained.contains(name) && is_wanted());
            self.output.has_column_change |= !remains;
            remains
        });

        for (name, found) in &catalog.tables {
            // `copied_again` has one entry for each `ALTER SOURCE … COPY TABLE`, and `table.asked` counts those that
            // are already handled. `table.options` is the fingerprint of the options with which the records were
            // written.
            let asked = source.copied_again.iter().filter(|again| *again == name).count();
            let options = options_fingerprint(source, found, progress.tables.get(name));
            if progress.tables.get(name).is_some_and(|table| table.asked == asked && table.options == options) {
                continue;
            }

            let is_new = !progress.tables.contains_key(name);
            let new = || TableProgress { columns: NumberedColumns::of(found), asked, ..TableProgress::default() };
            let table = progress.tables.entry(name.clone()).or_insert_with(new);
            self.output.has_column_change = true;

            let may_copy = source.snapshot == SnapshotMode::Initial;
            if is_outbox(source, name) {
                // Its events do not depend on these options, and a second copy can repeat them.
                let needs_copy = asked > table.asked || (may_copy && is_new);
                table.asked = asked;
                table.options = options;
                if needs_copy {
                    progress.copy_outbox(name);
                }
                continue;
            }

            let reason = if may_copy && is_new {
                Some(ComparisonReason::Replaced)
            } else if may_copy && options != table.options {
                Some(ComparisonReason::Options)
            } else {
                (asked > table.asked).then_some(ComparisonReason::Request)
            };
            table.asked = asked;
            table.options = options;
            let Some(reason) = reason else { continue };

            progress.compare(name, reason);
            self.monitor.must_announce_tables = true;
            // A topic without records has nothing to compare with, so the comparison becomes a plain first copy.
            let has_new_topic = is_new || reason == ComparisonReason::Options;
            if has_new_topic && !comparison_inputs.has_records(&source.topic_of(name)) {
                progress.tables.apply(name, TableEvent::NoRecords);
            }
        }

        let [old, new] =
            [&self.catalog, &catalog].map(|of| of.tables.values().map(|table| (&table.name, &table.columns)));
        let has_other_columns = !old.eq(new);
        self.output.has_column_change |= has_other_columns;
        self.monitor.table_warnings.retain(|name, _| catalog.tables.contains_key(name));
        let has_obstacles = self.stopped.has_obstacles() || catalog.unsupported().next().is_some();
        self.monitor.catalog_due = Instant::now() + if has_obstacles { OBSTACLE_INTERVAL } else { CATALOG_INTERVAL };
        self.catalog = catalog;
        self.mapped.clear();
        // The rest works on the new catalog. The cascades are planned last, because a foreign key can be followed only
        // between tables that are not stopped.
        let may_be_replaced = effects.iter().any(|(_, effect)| *effect == Effect::ReplacesRows);
        self.define_columns(has_other_columns || may_be_replaced).await?;
        self.apply_stops();
        self.plan_cascades();
        Ok(())
    }

    /// Stores the progress and the list of complete tables. The status shows a table as complete only after that.
    pub(super) async fn announce_tables(&mut self) {
        self.progress.tables.check();
        let tables = self.progress.tables.iter();
        self.output.topics =
            Some(tables.map(|(name, table)| (self.source.topic_of(name), table.phase.is_complete())).collect());
        self.copier.has_work = self.progress.tables.values().any(|table| table.phase.copy().is_some());
        self.monitor.must_announce_tables = false;
        let is_copying = self.progress.tables.values().any(|table| table.phase.copied_rows().is_some());
        self.monitor.status.send_modify(|status| {
            if is_copying && status.state == SourceState::Streaming {
                status.state = SourceState::Copying;
            }
        });

        self.output.flush(&self.progress).await;
        // During a comparison, the writer can hold back all records until the compared tables are copied. Waiting for
        // the log would then block that copy.
        if !self.progress.tables.hold_changes() {
            self.output.stored().await;
            // The copied rows are stored now, so the earlier failures of the tables that have caught up are over.
            self.forget_recovered();
        }
        self.report();
    }

    /// Updates the status that users see: the progress of each copy, the stopped and unsupported tables, and the
    /// warnings.
    pub(super) fn report(&mut self) {
        if let Some(recovery) = &mut self.progress.history.recovery {
            recovery.note_progress(&self.progress.tables);
        }

        let tables = self.progress.tables.iter().map(|(name, table)| {
            let estimate = self.catalog.tables.get(name).map_or(0, |found| found.rows_about);
            let copying =
                table.phase.copied_rows().map(|copied| CopyingRows { copied, of_about: estimate.max(copied) });
            SourceTable {
                name: name.clone(),
                topic: self.source.topic_of(name),
                copying,
                stop: self.stopped.status(name),
            }
        });
        let unsupported = self.catalog.unsupported().map(|(name, reason)| {
            let remedy = format!("To omit it, add {name} to the option exclude_tables.");
            let stop = Some(TableStop { reason: reason.clone(), remedy, is_retrying: false, quotes_data: false });
            SourceTable { name: name.clone(), topic: self.source.topic_of(name), copying: None, stop }
        });
        let warnings =
            self.monitor.server_warnings.iter().chain(self.monitor.table_warnings.values()).chain(&self.copier.warning);
        let warnings = warnings.chain(&self.monitor.withholding_warnings);

        self.monitor.status.send_modify(|status| {
            status.tables = tables.chain(unsupported).collect();
            status.state = if status.copying().is_some() { SourceState::Copying } else { SourceState::Streaming };
            status.warnings = warnings.chain(&self.cascades.warnings).cloned().collect();
            status.differences.clone_from(&self.cascades.differences);
            status.warnings.extend(self.progress.history.warning());
        });
    }
}

/// A hash of the options and grants that determine the records of a table: its topic, its masked and omitted columns,
/// and the conversion of zero dates. If it changes, the earlier records are out of date.
fn options_fingerprint(source: &DatabaseSource, table: &CatalogTable, known: Option<&TableProgress>) -> u32 {
    let columns = Vec::from_iter(table.columns.iter().map(|column| (column.name.as_str(), column.is_key)));
    // The lineage has the names of the position in the binlog, and the catalog can be ahead of that.
    let logged = known.map(|known| known.columns.outline());
    // The first argument is the id of the table. The MySQL source knows tables only by name, and always passes 0.
    let mut summary = source.treatment_summary(0, &table.name, logged.as_ref().unwrap_or(&columns));

    // A column that is granted later looks like a new one, but has values.
    summary.extend(columns.iter().filter(|_| table.has_only_column_grants).map(|(name, _)| format!("|{name}")));
    if table.columns.iter().any(|column| column.has_null_zero_dates(source)) {
        summary.push_str("|null zero dates");
    }
    fingerprint(&summary)
}
