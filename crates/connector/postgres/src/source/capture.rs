//! The main loop of the PostgreSQL source, for one connection.
//!
//! A [`Capture`] merges two inputs into one ordered sequence of *steps*: the transactions of the change stream, and
//! chunks of existing rows. Each step has records, and the *progress* from which the source continues after a restart.
//! The caller writes the steps to the log, and confirms them.
//!
//! Between transactions, the loop also does its *upkeep*: it reads the catalog to find new, altered and dropped tables,
//! updates the publications, checks the replication slot, and reports the status.
//!
//! A new source first stores its intent to create the slot, and only then creates it. So a slot that a crash leaves
//! behind is known to belong to this source.
//!
//! For example, a source begins with a table of a million rows. Each call of `next` returns one step: the transactions
//! that the `assembly` has built from the messages of the `feed`, or a chunk that the `copier` has read. If both have
//! work, they take turns. When the caller has stored a step, it reports the number and the WAL position of that step
//! (its `Mark`) through `kept`. Only then may the slot release that WAL.
//!
//! If the upkeep finds a change that the stream omits, such as an attached partition, it *compares* the table: the
//! table is copied again, and the rows that differ are corrected in its topic.

mod idle_checks;
mod wait_for_source;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use daybook_connector_api::source::SourceContext;
use daybook_connector_statements::source::{
    ComparisonReason, CopyingRows, DatabaseSource, SnapshotMode, SourceState, SourceStatus, quote_identifier,
};
use daybook_database::{CaptureStep, Changes, ComparisonInputs, Envelope, Keeper, Mark, Phase};
use pg_walstream::sql_builder::build_start_replication_sql;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use self::idle_checks::IdleChecks;
use self::wait_for_source::WaitingClients;
use crate::source::assemble_transactions::Assembly;
use crate::source::catalog::CatalogTable;
use crate::source::connection::{Connection, Purpose};
use crate::source::copy_workers::Copier;
use crate::source::dialect::DIALECT;
use crate::source::error::from_library;
use crate::source::missed_changes::MissedChanges;
use crate::source::progress::{PostgresProgress, TableProgress};
use crate::source::replication_stream::{Confirmation, Feed};
use crate::source::synchronous_standby::Awaited;
use crate::source::transaction_visibility::Snapshot;
use crate::source::{
    CaptureError, catalog, collation, failover_check, omissions, outbox_gaps, publication, set_replica_identity, slot,
};

/// The minimum time between two steps of changes. Each step costs a write to a disk that the database may share, so
/// changes in quick succession are combined.
const GATHERING: Duration = Duration::from_millis(5);
/// How long changes are processed before copying resumes, if both have work.
const TURN: Duration = Duration::from_millis(200);
/// The approximate time until copied rows are stored in the log.
const COPIED_SOON: Duration = Duration::from_millis(500);
/// While tables are being copied, the status is reported this many times as often as a copy causes a check of the
/// catalog.
const REPORTS_PER_CHECK: u32 = 20;
/// How often tables and the slot are checked if heartbeats are disabled.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A running capture of a PostgreSQL database, which turns copied rows and changes into steps. It needs a
/// multi-threaded runtime, because its queries block their thread.
#[derive(Debug)]
pub struct Capture {
    source: Arc<DatabaseSource>,
    assembly: Assembly,
    copier: Copier,
    /// `None` until the slot is created.
    feed: Option<Feed>,
    kept: watch::Sender<Mark>,
    confirmation: Confirmation,
    /// The first step must be stored before the slot is created.
    is_new: bool,
    /// The steps that `next` has not returned yet.
    ready: VecDeque<CaptureStep>,
    /// When the changes must let a waiting copy continue.
    turn_ends: Instant,
    /// Complete transactions are held until this time, to be combined with later ones.
    gathers_until: Instant,
    /// The last step with copied rows. The copy is not complete until this step is stored.
    last_copied: u64,
    upkeep_due: Instant,
    idle_checks: IdleChecks,
    report_due: Instant,
    clients: WaitingClients,
    status: watch::Sender<SourceStatus>,
}

impl Capture {
    /// Resumes after `progress`, which comes from the last stored step and is empty for a new source. Reports its state
    /// in `status`. With a `context`, changes stay in the slot until a standby or the bucket has them.
    pub fn open(
        source: &DatabaseSource,
        progress: &Bytes,
        status: watch::Sender<SourceStatus>,
        context: Option<SourceContext>,
    ) -> Result<Self, CaptureError> {
        let mut progress = PostgresProgress::read(progress)?;
        let is_new = progress.system.is_empty();
        let (source, mut queries, mut replication) = failover_check::connect(source, &progress)?;
        failover_check::resume(&source, &mut progress, &mut queries, &mut replication)?;

        let source = Arc::new(source.with_lineage(progress.lineage.clone()));
        let database = queries.value("SELECT current_database()")?.unwrap_or_default();
        let envelope = Envelope::new(&DIALECT, source.first_name(), &database);
        let kept = watch::Sender::default();
        let assembly = Assembly::new(Arc::clone(&source), envelope, queries, progress);
        let awaited = assembly.awaited.subscribe();
        let mut capture = Self {
            assembly,
            copier: Copier::new(Arc::clone(&source)),
            feed: None,
            confirmation: Confirmation { kept: kept.subscribe(), hold: watch::Sender::default(), awaited, context },
            kept,
            is_new,
            ready: VecDeque::new(),
            turn_ends: Instant::now(),
            gathers_until: Instant::now(),
            last_copied: 0,
            upkeep_due: Instant::now(),
            idle_checks: IdleChecks::default(),
            report_due: Instant::now(),
            clients: WaitingClients::new(Default::default()),
            status,
            source,
        };
        capture.assembly.resume()?;
        if capture.assembly.progress.has_slot {
            capture.stream(replication)?;
        } else if is_new {
            // The intent to create a slot is stored first, so that a slot left by a crash is known to belong to this
            // source.
            let intent = capture.assembly.copied(Vec::new(), Vec::new(), false);
            capture.ready.push_back(intent);
        }
        Ok(capture)
    }

    pub(crate) fn restores(&self) -> u32 {
        self.assembly.progress.history.restores
    }

    /// Returns the capture, which now takes requests for comparisons, and knows which topics have records.
    pub(crate) fn comparing(mut self, inputs: ComparisonInputs) -> Self {
        self.assembly.comparison_inputs = inputs;
        self
    }
}

impl Changes for Capture {
    fn keeper(&self) -> Keeper {
        Keeper(self.kept.clone())
    }

    fn take_column_change(&mut self) -> Option<Bytes> {
        std::mem::take(&mut self.assembly.has_column_change).then(|| self.assembly.progress.write())
    }

    /// Notes that the caller could not write to `topic`. The next upkeep stops its table, while the others continue.
    fn refuse(&mut self, topic: String, error: CaptureError) {
        self.assembly.refusals.push((topic, error));
        self.upkeep_due = self.upkeep_due.min(Instant::now() + COPIED_SOON);
    }

    async fn next(&mut self) -> Result<CaptureStep, CaptureError> {
        loop {
            if let Some(step) = self.ready.pop_front() {
                return Ok(step);
            }
            if self.feed.is_none() {
                self.prepare().await?;
                continue;
            }
            // A table without a key is copied in one piece, and no change may come in between.
            if self.copier.is_midway() {
                self.copy().await?;
                continue;
            }
            if std::mem::take(&mut self.assembly.has_new_stop) {
                self.upkeep_due = self.upkeep_due.min(Instant::now() + COPIED_SOON);
            }
            if self.assembly.is_between() && (self.needs_catalog() || Instant::now() >= self.upkeep_due) {
                if self.skips_check()? {
                    self.schedule_upkeep();
                } else {
                    self.upkeep()?;
                }
                continue;
            }
            if self.assembly.is_between() && self.answer_clients()? {
                continue;
            }
            let message = match self.feed.as_mut().map_or(Ok(None), Feed::try_receive)? {
                Some(message) => message,
                None => {
                    // No more messages are available now, so emit the complete transactions.
                    let gathers = self.assembly.has_whole() && Instant::now() < self.gathers_until;
                    if !gathers && self.assembly.has_whole() && self.flush()? {
                        self.gathers_until = Instant::now() + GATHERING;
                        continue;
                    }
                    if !gathers && self.assembly.is_between() && self.copy().await? {
                        continue;
                    }
                    match self.wait(gathers).await? {
                        Some(message) => message,
                        None => continue,
                    }
                }
            };
            self.ready.extend(self.assembly.take(message)?);
            if self.assembly.is_between()
                && Instant::now() >= self.turn_ends
                && self.copier.due(&self.assembly).is_some()
            {
                self.flush()?;
                self.copy().await?;
            }
        }
    }
}

impl Capture {
    fn needs_catalog(&self) -> bool {
        self.assembly.is_catalog_stale || self.assembly.is_comparison_due()
    }

    /// Queues the *whole* transactions, whose commits were read, as a step. A check of the catalog may have to come
    /// first, which is possible only between transactions. Returns `false` if they must wait for the end of the open
    /// one.
    fn flush(&mut self) -> Result<bool, CaptureError> {
        let is_current = self.assembly.is_catalog_current();
        if self.assembly.is_between() && self.needs_catalog() {
            self.upkeep()?;
        } else if is_current {
            self.ready.extend(self.assembly.flush()?);
        }
        Ok(!self.assembly.has_whole())
    }

    /// Waits for the next message. Returns `None` if other work is due first. `gathers` says that whole transactions
    /// wait for `gathers_until`.
    async fn wait(
        &mut self,
        gathers: bool,
    ) -> Result<Option<crate::source::replication_stream::Message>, CaptureError> {
        let Some(feed) = &mut self.feed else { return Ok(None) };
        let due = if gathers { Some(self.gathers_until) } else { self.copier.due(&self.assembly) };
        let until = due.map_or(self.upkeep_due, |due| due.min(self.upkeep_due));
        let received = tokio::select! {
            received = timeout_at(until, feed.receive()) => received,
            () = self.clients.due(), if self.assembly.is_between() => return Ok(None),
            () = self.assembly.comparison_inputs.new_request(), if self.assembly.is_between() => return Ok(None),
        };
        received.ok().transpose()
    }

    /// Copies some rows. `false`: there were none to copy now.
    async fn copy(&mut self) -> Result<bool, CaptureError> {
        let steps = self.copier.turn(&mut self.assembly).await?;
        self.turn_ends = Instant::now() + TURN;
        Ok(self.copied(steps))
    }

    /// Queues steps of copied rows. Returns `false` if there are none.
    fn copied(&mut self, steps: Vec<CaptureStep>) -> bool {
        let has_copied = !steps.is_empty();
        if let Some(last) = steps.last() {
            self.last_copied = last.mark.number;
            if Instant::now() >= self.report_due {
                self.report(|_| ());
                self.report_due = Instant::now() + self.assembly.progress.tables.report_pause();
            }
            self.check_after_copy();
        }
        self.ready.extend(steps);
        has_copied
    }

    /// Schedules a check, so that the end of a copy is reported promptly. A check reads the whole catalog, so it is rarer
    /// while many tables are being copied.
    fn check_after_copy(&mut self) {
        let has_more = self.copier.due(&self.assembly).is_some();
        let pause =
            if has_more { self.assembly.progress.tables.report_pause() * REPORTS_PER_CHECK } else { Duration::ZERO };
        self.upkeep_due = self.upkeep_due.min(Instant::now() + COPIED_SOON.max(pause));
    }

    /// Creates the slot after the intent to create it is stored, and starts the stream. Here and elsewhere,
    /// `assembly.copied` without records makes a step that only stores the progress.
    async fn prepare(&mut self) -> Result<(), CaptureError> {
        if self.is_new {
            // This cannot fail, because `self` holds a sender.
            let _ = self.kept.subscribe().wait_for(|mark| mark.number > 0).await;
        }
        self.look_at_tables()?;
        let connection = &mut self.assembly.connection;
        // The stored intent shows that such a slot is this source's own, from an attempt that has read nothing.
        if slot::look(connection, &self.source.slot)?.0.is_some() {
            slot::drop(connection, &self.source.slot)?;
        }
        let lsn = slot::create(connection, &self.source)?;
        self.assembly.progress.lsn = lsn;
        self.assembly.progress.has_slot = true;
        self.assembly.progress.history.begin(lsn);
        let made = self.assembly.copied(Vec::new(), Vec::new(), false);
        let Assembly { tables, source, .. } = &self.assembly;
        let is_copied = |table: &&CatalogTable| source.takes(&table.name) && !self.assembly.is_stopped(table.oid);
        let keyed = tables.values().filter(is_copied).filter(|table| !table.key().is_empty());
        let first_topics = keyed.map(|table| source.topic_of(&table.name)).collect();
        self.ready.push_back(CaptureStep { first_topics, ..made });
        let replication = Connection::open(&self.source, Purpose::Replication)?;
        self.stream(replication)
    }

    fn stream(&mut self, mut connection: Connection) -> Result<(), CaptureError> {
        let names: Vec<_> = publication::names(&self.source).iter().map(|name| quote_identifier(name)).collect();
        let names = names.join(",");
        let options = [("proto_version", "1"), ("publication_names", names.as_str()), ("messages", "true")];
        let lsn = self.assembly.progress.lsn;
        let start = build_start_replication_sql(&self.source.slot, lsn, &options).map_err(from_library)?;
        self.assembly.awaited.send_replace(Awaited::of(&mut connection)?);
        slot::once_free(|| connection.query(&start))?;
        self.kept.send_modify(|mark| mark.lsn = mark.lsn.max(lsn));
        self.look_at_slot()?;
        self.feed = Some(Feed::start(connection, self.confirmation.clone()));
        Ok(())
    }

    /// Returns the slot and the end of the database's WAL.
    fn look_at_slot(&mut self) -> Result<(slot::Slot, u64), CaptureError> {
        let (slot, server_lsn) = slot::look(&mut self.assembly.connection, &self.source.slot)?;
        let slot = slot.unwrap_or_default();
        self.confirmation.hold.send_modify(|hold| hold.observe(&slot, self.source.wal_retained_warning_bytes));
        Ok((slot, server_lsn))
    }

    /// Periodic work: checks the tables, emits the whole transactions, checks the slot, and emits a heartbeat.
    fn upkeep(&mut self) -> Result<(), CaptureError> {
        let is_stored = self.kept.borrow().number >= self.last_copied;
        let refusals_handled = self.assembly.refusals_handled;
        if is_stored && self.assembly.refusals.is_empty() {
            self.assembly.forget_recovered();
        }
        let mut warnings = self.look_at_tables()?;
        let progress = &mut self.assembly.progress;
        if is_stored && let Some(recovery) = &mut progress.history.recovery {
            recovery.note_progress(&progress.tables);
        }
        self.ready.extend(self.assembly.flush()?);
        if let Some(step) = self.assembly.finish_comparisons()? {
            self.last_copied = step.mark.number;
            self.ready.push_back(step);
        }
        let (slot, server_lsn) = self.look_at_slot()?;
        let retained = slot.retained_bytes;
        warnings.extend(slot.warnings(&self.source));
        warnings.extend(self.confirmation.hold.borrow().warning());
        warnings.extend(self.assembly.progress.history.warning());
        warnings.extend(self.assembly.awaited.borrow().warning());
        let has_refusals = self.assembly.refusals_handled > refusals_handled;
        if self.assembly.has_column_change || self.assembly.has_unreported_tables() || has_refusals {
            let step = self.assembly.copied(Vec::new(), Vec::new(), false);
            self.ready.push_back(step);
        } else if self.source.heartbeat_interval_ms > 0 {
            self.ready.extend(self.assembly.beat());
        }
        self.report(|status| {
            status.server_lsn = server_lsn;
            status.wal_retained_bytes = Some(retained);
            status.spare_bytes = slot.spare_bytes;
            status.warnings = warnings;
        });
        if let Some(rows) = self.status.borrow().copying() {
            let CopyingRows { copied, of_about } = rows;
            info!(source = self.source.name, copied, of_about, "rows are being copied: {:.0} %", rows.share() * 100.0);
        }
        self.schedule_upkeep();
        Ok(())
    }

    /// The interval begins at the end of a check, so that changes are processed however long that took.
    fn schedule_upkeep(&mut self) {
        let heartbeat = Duration::from_millis(self.source.heartbeat_interval_ms);
        self.upkeep_due = Instant::now() + if heartbeat.is_zero() { UPKEEP_INTERVAL } else { heartbeat };
        let Assembly { progress, comparison_inputs, .. } = &self.assembly;
        if progress.tables.has_comparisons()
            || comparison_inputs.has_requests()
            || self.kept.borrow().number < self.last_copied
        {
            self.check_after_copy();
        }
        if let Some(retry) = self.assembly.stopped.due() {
            self.upkeep_due = self.upkeep_due.min(retry.max(Instant::now() + COPIED_SOON));
        }
    }

    /// Checks the catalog for new, altered and dropped tables. Returns warnings for the user.
    ///
    /// 1. It follows renames and masks, because these decide which tables and columns are selected.
    /// 2. It sets replica identities, which decide in which publication a table belongs, and updates the publications.
    /// 3. It begins each table that is new, or whose publication entry, row filter or topic has changed.
    /// 4. It compares the tables that have missed updates, or whose children, columns, partitions or masks have changed.
    /// 5. It stops and continues tables, and then prepares all copies that the earlier steps have requested.
    fn look_at_tables(&mut self) -> Result<Vec<String>, CaptureError> {
        let assembly = &mut self.assembly;
        outbox_gaps::check_running(&mut assembly.connection, &self.source, &mut assembly.progress.history.outbox)?;
        let mut tables = catalog::tables(&mut assembly.connection)?;
        let mut warnings = assembly.observe_tables()?;
        assembly.take_names(&mut tables);
        self.source = Arc::clone(&assembly.source);
        self.copier.source = Arc::clone(&assembly.source);
        tables.values_mut().for_each(|table| table.allow_unique_key(&self.source));
        let mut had_only_inserts = publication::with_only_inserts(&mut assembly.connection, &self.source)?;
        had_only_inserts.retain(|oid| assembly.progress.tables.contains_key(oid));
        let identities =
            set_replica_identity::apply(&mut assembly.connection, &self.source, &assembly.progress, &mut tables)?;
        self.idle_checks.has_unset_identities = identities.waits_for_lock();
        warnings.extend(identities.warnings(&tables));
        let mut taken = publication::keep_up(&mut assembly.connection, &self.source, &assembly.progress, tables)?;
        if assembly.progress.history.outbox.is_none() {
            outbox_gaps::check_running(&mut assembly.connection, &self.source, &mut assembly.progress.history.outbox)?;
            assembly.has_column_change |= assembly.progress.history.outbox.is_some();
        }
        taken.tables.values_mut().for_each(|table| table.add_generated_columns(&self.source));
        let omissions = omissions::find(&self.source, assembly.observed_tables(), &taken.tables, taken.lacks_changes);
        let causes = BTreeMap::from_iter(taken.tables.values().filter_map(|table| {
            let of_children = || taken.families.get(&table.oid)?.missed_changes.clone();
            let cause = table.missed_changes(&self.source, taken.lacks_changes).or_else(of_children)?;
            Some((table.oid, MissedChanges::from(identities.explained(table.oid, cause))))
        }));
        assembly.has_column_change |= self.status.borrow().omissions != omissions;
        self.status.send_modify(|status| status.omissions = omissions);
        assembly.stopped.retry(Instant::now());
        taken.obstacles.extend(assembly.withheld_tables(taken.tables.values()));
        assembly.set_obstacles(taken.tables.values(), taken.obstacles)?;

        for (oid, table) in &taken.tables {
            let filter = publication::numbered_filter(&self.source, table);
            let entry = taken.entries.get(oid).copied().unwrap_or_default();
            let is_past_first_copy = assembly.progress.tables.phase(oid).is_some_and(Phase::is_past_first_copy);
            let known =
                assembly.progress.tables.get_mut(oid).filter(|known| known.filter == filter && !known.has_other_topic);
            // `copied_again` has one entry for each `ALTER SOURCE … COPY TABLE`, and `known.asked` counts those that
            // are handled. `entry` is the oid of the table's entry in the publication. A new one means that the table
            // was unpublished for a while, and can have missed changes.
            let asked = self.source.copied_again.iter().filter(|name| **name == table.name).count() as u32;
            match known {
                // The known entry is 0 if the change stream has described the table before any check has found it.
                Some(known) if known.entry == entry || known.entry == 0 => {
                    known.entry = entry;
                    known.name = Some(table.name.clone());
                    if is_past_first_copy && asked > std::mem::replace(&mut known.asked, asked) {
                        assembly.progress.compare(*oid, ComparisonReason::Request);
                    }
                }
                known => {
                    if known.is_some() {
                        let source = &self.source.name;
                        let table = table.name.to_string();
                        warn!(source, table, "the publication of the table has changed; copying its rows again");
                    }
                    let begun = assembly.begin(table)?;
                    assembly.progress.tables.insert(*oid, TableProgress { entry, asked, ..begun });
                }
            }
        }
        assembly.retain_tables(&taken.tables)?;
        assembly.tables = taken.tables;
        assembly.is_catalog_stale = false;
        assembly.follow_missed_changes(causes, &had_only_inserts);
        let (mut differences, of_collations) = collation::differences(&self.source, assembly.tables.values());
        warnings.extend(of_collations);
        differences.extend(assembly.set_families(taken.families));
        self.status.send_modify(|status| status.differences = differences);
        warnings.extend(self.assembly.follow_tables()?);
        self.look_at_partitions()?;
        self.assembly.compare_treated_otherwise();
        self.assembly.apply_stops();
        self.assembly.prepare_copies()?;
        warnings.extend(taken.warnings);
        warnings.extend(self.copier.check_delays(&self.assembly));
        Ok(warnings)
    }

    /// Finds partitions that were attached with existing rows, which do not appear in the change stream.
    fn look_at_partitions(&mut self) -> Result<(), CaptureError> {
        let Assembly { connection, progress, tables, .. } = &mut self.assembly;
        if self.source.snapshot == SnapshotMode::Never || !tables.values().any(|table| table.is_partitioned) {
            return Ok(());
        }
        let now = connection.value("SELECT pg_current_snapshot()")?.unwrap_or_default();
        let now: Snapshot = now.parse().map_err(CaptureError::new)?;
        let Some(before) = progress.partitions.replace(now.clone()) else { return Ok(()) };
        for root in catalog::with_attached_rows(connection, |oid| tables.contains_key(&oid), &before, &now)? {
            progress.compare(root, ComparisonReason::Partitions);
        }
        Ok(())
    }

    fn report(&self, more: impl FnOnce(&mut SourceStatus)) {
        let Assembly { progress, tables, stopped, .. } = &self.assembly;
        let mut tables = progress.statuses(&self.source, tables);
        tables.iter_mut().for_each(|table| table.stop = stopped.status(&table.name));
        let is_copying =
            tables.iter().any(|table| table.copying.is_some()) || self.kept.borrow().number < self.last_copied;
        self.status.send_modify(|status| {
            status.state = if is_copying { SourceState::Copying } else { SourceState::Streaming };
            status.tables = tables;
            more(status);
        });
    }
}

/// Microseconds since 1970.
pub(crate) fn now_us() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX)
}
