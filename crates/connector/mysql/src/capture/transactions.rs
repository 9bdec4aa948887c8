//! Groups the events of MySQL's binlog into transactions.
//!
//! The binlog is a flat sequence of events, but readers must see a transaction completely or not at all. So the main
//! loop of the source ([`Capture`], in `capture.rs`) passes each event to `take`, which collects the records of the
//! open [`Transaction`] until its last event.
//!
//! For example, an insert arrives as `Gtid` (the id of the transaction), `BEGIN`, `TableMap` (the columns of the
//! table), `Rows` and `Commit`. `Rows` adds a record to the transaction. `Commit` passes the record to `output`, which
//! leads to the task that writes the log. It also adds the GTID to `progress.captured`, the set that is stored with the
//! records so that a restart continues after them. A large transaction is passed on in parts.
//!
//! Some statements, such as `DROP DATABASE`, change a table without logging its rows. The transaction collects each
//! such [`Effect`] until its commit, where it can make the source copy that table again.
//!
//! An XA transaction logs its rows at `XA PREPARE`, and a later transaction commits them. In between, its events are
//! *held* in `prepared`, which is only in memory. After a restart, the source therefore reads the binlog again from the
//! oldest prepared transaction, and skips the others that it has captured. `reread` has the GTIDs that this second
//! reading has passed, and becomes `None` when it has caught up.
//!
//! Invariant: nothing of a transaction is visible to readers, or in the stored position, before its last event.

use std::collections::{BTreeMap, BTreeSet};

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::TableName;
use mysql_async::binlog::events::Event;

use super::Capture;
use crate::binlog::event::{Content, Query};
use crate::binlog::table_map::TableMap;
use crate::binlog_bytes::Malformed;
use crate::connection::Flavor;
use crate::failover_check::Digest;
use crate::gtid::Gtid;
use crate::output::Batch;
use crate::records::Provenance;
use crate::statement::{Effect, Statement};
use crate::table_definitions::selects;
use crate::xa::HeldEvents;

const MAPPED_TABLES_MAX: usize = 10_000;

pub(super) struct Transaction {
    pub gtid: Gtid,
    pub provenance: Provenance,
    /// A hash of its events. The last one is stored, so that the next connection can notice a restored server.
    digest: Digest,
    /// Whether it began with a statement such as `BEGIN`. Otherwise its first statement also ends it.
    has_begun: bool,
    /// An earlier run has captured it.
    is_reread: bool,
    /// For the first phase of an XA transaction.
    held: Option<HeldEvents>,
    pub changes: TransactionChanges,
}

#[derive(Default)]
pub(super) struct TransactionChanges {
    pub batch: Batch,
    pub is_partly_sent: bool,
    pub is_xa: bool,
    /// Whether an exchange of a partition makes a table wait for a decision, and the whole source must stop with it.
    pub has_stopping_exchange: bool,
    /// The number of changes in each table.
    pub counts: BTreeMap<TableName, u64>,
    /// The records and events in `batch` at each savepoint since the last part was sent.
    pub savepoints: BTreeMap<String, (usize, usize)>,
    pub effects: BTreeSet<(TableName, Effect)>,
}

impl Capture {
    /// Handles the next event of the binlog, which begins a transaction, continues the open one, or ends it.
    pub(super) async fn take(&mut self, event: &Event) -> Result<(), CaptureError> {
        match (Content::of(event)?, self.open.take()) {
            (Content::Nothing, open) | (Content::NewFile, open @ None) => self.open = open,
            (Content::Gtid { gtid, committed_us, has_begun, is_xa }, None) => {
                let header = event.header();
                let provenance = Provenance {
                    committed_us,
                    server_id: header.server_id(),
                    gtid: Some(gtid.to_string()),
                    file: self.binlog.file.clone(),
                    offset: header.log_pos().saturating_sub(header.event_size()),
                };

                // Without `gtid_strict_mode`, a new transaction of MariaDB can have a lower number than a captured one.
                // So for MariaDB, a GTID proves a repetition only during a rereading.
                let can_repeat = self.reread.is_some() || self.connection.flavor == Flavor::MySql;
                let is_reread = can_repeat && self.progress.captured.contains(&gtid);
                let held = is_xa.then(HeldEvents::default);
                let digest = Digest::new(&gtid, committed_us);
                let changes = TransactionChanges::default();
                self.open = Some(Transaction { gtid, provenance, digest, has_begun, is_reread, held, changes });
            }
            // A crash of MariaDB can leave the beginning of a transaction at the end of a file.
            (Content::NewFile, Some(mut open)) => {
                self.roll_back(&mut open.changes, None);
                self.publish(open.changes).await?;
            }
            // The server could not log some changes, and does not say in which tables.
            (Content::Incident, None) => self.apply_effects(self.all_tables_written()).await?,
            (Content::WithoutGtid, _) => {
                return Err(CaptureError::lost(
                    "the binlog has a transaction without a GTID",
                    "Set gtid_mode to ON, then run DROP SOURCE and CREATE SOURCE to copy the tables again.",
                ));
            }
            (Content::Gtid { .. }, Some(_)) => return Err(Malformed("the transaction before it has no end").into()),
            (_, None) => return Err(Malformed("it is outside a transaction").into()),
            (content, Some(mut open)) => match self.continue_transaction(&mut open, content, event).await? {
                true => self.end_transaction(open).await?,
                false => self.open = Some(open),
            },
        }
        Ok(())
    }

    /// Applies an event to the open transaction, or holds it if that is an XA transaction. Returns whether the event is
    /// the last one.
    async fn continue_transaction(
        &mut self,
        open: &mut Transaction,
        content: Content<'_>,
        event: &Event,
    ) -> Result<bool, CaptureError> {
        open.digest.add(&content, event);
        let statement = self.statement(&content).await?;
        let ends = matches!(statement, Statement::Commit | Statement::Rollback(None));
        let ends = ends || matches!(content, Content::Commit | Content::Prepare { .. });
        open.has_begun |=
            matches!(statement, Statement::Begin | Statement::BeginXa | Statement::CreateTable { begins: true, .. });

        match (content, statement, &mut open.held) {
            (_, Statement::BeginXa, held) => *held = Some(HeldEvents::default()),
            (Content::Prepare { xid }, _, held) => {
                let before = self.reread.as_ref().unwrap_or(&self.progress.captured).clone();
                self.prepared.prepare(xid, before, held.take().unwrap_or_default());
            }
            (_, Statement::EndPrepared { xid, commits }, held) => {
                let prepared = self.prepared.end(&xid).or(held.take());
                // The source has not seen the first phase, so any table can have changed.
                if commits && prepared.is_none() {
                    open.changes.effects.extend(self.all_tables_written());
                }
                *held = prepared.filter(|_| commits);
                return Ok(true);
            }
            (content, _, Some(held)) => {
                if let Content::TableMap { definition, .. } = content {
                    held.tables.insert(TableMap::parse(definition)?.name);
                }
                self.prepared.hold(held, event);
            }
            _ if open.is_reread => {}
            (content, statement, None) => self.change(open, content, statement).await?,
        }
        Ok(ends || !open.has_begun)
    }

    /// Applies one event to the open transaction. An error in the rows of a table stops only that table, if possible.
    async fn change(
        &mut self,
        open: &mut Transaction,
        content: Content<'_>,
        statement: Statement,
    ) -> Result<(), CaptureError> {
        if let Content::Query(query) = &content
            && !matches!(statement, Statement::Begin | Statement::Commit)
        {
            let text = self.text_of(query).await?;
            self.alter_columns(&text, &query.database);
            self.follow_names(open, &text, &query.database).await?;
        }

        let changes = &mut open.changes;
        match (content, statement) {
            (Content::TableMap { id, definition }, _) => {
                let mapped = self.map_table(id, definition, changes).await;
                mapped.or_else(|error| self.stop_mapped_table(id, error))?;
            }
            (Content::Rows(rows), _) => {
                self.take_rows(open, &rows).await.or_else(|error| self.stop_mapped_table(rows.table_id, error))?;
                self.cascade(open, &rows).await.or_else(|error| self.stop_mapped_table(rows.table_id, error))?;
            }
            (Content::Incident, _) => changes.effects.extend(self.all_tables_written()),
            (_, Statement::Savepoint(name)) => {
                changes.savepoints.insert(name, (changes.batch.records.len(), changes.batch.events.len()));
            }
            (_, Statement::Rollback(savepoint)) => self.roll_back(changes, savepoint),
            (_, Statement::CreateTable { name, effect, .. }) => self.affect(open, effect, vec![name]),
            (_, Statement::Tables(effect, names)) => self.affect(open, effect, names),
            (_, Statement::DropDatabase(database)) => {
                let database = self.stored_name(database);
                let names = self.progress.tables.keys().filter(|name| name.schema == database).cloned().collect();
                self.affect(open, Effect::ReplacesRows, names);
            }
            _ => {}
        }
        Ok(())
    }

    /// Applies the held events if `open` commits an XA transaction, and advances the position. Then publishes the
    /// changes, unless an earlier run has captured them.
    async fn end_transaction(&mut self, mut open: Transaction) -> Result<(), CaptureError> {
        if let Some(held) = open.held.take().filter(|_| !open.is_reread) {
            open.changes.is_xa = true;
            for event in &held.events {
                let content = Content::of(event)?;
                let statement = self.statement(&content).await?;
                self.change(&mut open, content, statement).await?;
            }
            // Its events did not fit into memory, so its tables are copied again.
            if held.is_too_large {
                self.affect(&mut open, Effect::WritesRows, held.tables.into_iter().collect());
            }
        }

        if let Some(reread) = &mut self.reread {
            reread.insert(&open.gtid);
        }
        if !open.is_reread {
            self.progress.history.last = Some(open.digest.finish(&open.gtid, &self.progress.captured));
            self.progress.captured.insert(&open.gtid);
        }
        self.reread.take_if(|reread| reread.includes(&self.progress.captured));
        self.progress.reread_after = self.prepared.before_oldest().or(self.reread.as_ref()).cloned();

        if self.mapped.len() > MAPPED_TABLES_MAX {
            self.mapped.clear();
        }
        self.monitor.has_moved = true;
        self.monitor.committed_us = Some(open.provenance.committed_us);
        if open.is_reread { Ok(()) } else { self.publish(open.changes).await }
    }

    /// Passes the records of an ended transaction to the output, and applies its effects. A write without logged rows
    /// can have cascaded through foreign keys, so the tables that it can reach get an effect too.
    async fn publish(&mut self, mut changes: TransactionChanges) -> Result<(), CaptureError> {
        self.add_missed_cascades(&mut changes.effects);
        self.output.ready.append(changes.batch);
        // A decision counts only for the exchanges that were read before it. If the next run read this one again, the
        // table would wait again.
        if changes.has_stopping_exchange {
            self.output.flush(&self.progress).await;
        }
        if !changes.effects.is_empty() {
            self.apply_effects(changes.effects.into_iter().collect()).await?;
        }

        if changes.is_partly_sent || self.output.ready.is_full() {
            self.output.flush(&self.progress).await;
        }
        Ok(())
    }

    /// Removes the records after `savepoint`, or all of them. Records that were already sent cannot be removed, so
    /// their tables are copied again.
    ///
    /// A running copy of a table, and the index with which the source follows its foreign keys, have already seen the
    /// removed changes. So the snapshot of that copy and the index are discarded.
    fn roll_back(&mut self, changes: &mut TransactionChanges, savepoint: Option<String>) {
        let lengths_before = match savepoint {
            Some(name) => changes.savepoints.get(&name).copied(),
            None => (!changes.is_partly_sent).then_some((0, 0)),
        };
        if let Some((records, events)) = lengths_before {
            changes.batch.records.truncate(records);
            changes.batch.events.truncate(events);
        }

        for name in changes.counts.keys() {
            self.copier.discard_snapshot_of(name);
            self.cascades.discard_index(name);
            changes.effects.extend(lengths_before.is_none().then(|| (name.clone(), Effect::WritesRows)));
        }
    }

    /// Notes `effect` for those of the named tables that the source selects. A truncation also becomes a record.
    fn affect(&mut self, open: &mut Transaction, effect: Effect, names: Vec<TableName>) {
        for TableName { schema, table } in names {
            let name = TableName { schema: self.stored_name(schema), table: self.stored_name(table) };
            self.column_checks.forget_misfit(&name);
            if effect == Effect::Truncates {
                self.truncate(open, &name);
            }
            if selects(&self.source, &self.connection, &name) {
                open.changes.effects.insert((name, effect));
            }
        }
    }

    async fn statement(&mut self, content: &Content<'_>) -> Result<Statement, CaptureError> {
        let Content::Query(query) = content else { return Ok(Statement::Other) };
        Ok(Statement::parse(&self.text_of(query).await?, &query.database))
    }

    async fn text_of(&mut self, Query { text, collation, .. }: &Query<'_>) -> Result<String, CaptureError> {
        let mut decoded = Vec::new();
        match collation.filter(|_| !text.is_ascii()) {
            Some(id) => self.charsets.of_collation(&mut self.connection, id).await?.decode(text, &mut decoded),
            None => decoded.extend_from_slice(text),
        }
        Ok(String::from_utf8_lossy(&decoded).into_owned())
    }

    /// The name of a database or a table as the server stores it, which is in lower case on some servers.
    pub(super) fn stored_name(&self, name: String) -> String {
        if self.connection.folds_names { name.to_lowercase() } else { name }
    }

    fn all_tables_written(&self) -> Vec<(TableName, Effect)> {
        self.progress.tables.keys().map(|name| (name.clone(), Effect::WritesRows)).collect()
    }
}
