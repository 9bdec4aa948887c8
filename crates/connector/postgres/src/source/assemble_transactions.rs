//! Turns the messages of PostgreSQL's logical replication into records, and groups these into *steps*.
//!
//! A step is what the source writes to the log atomically, together with its *progress*, the state from which it can
//! continue. Readers must see whole transactions, but one transaction can be larger than the memory. [`Assembly::take`]
//! therefore handles each message as follows:
//!
//! 1. A `Relation` message describes the columns of a table. The description is kept for the changes that follow.
//! 2. An insert, update, delete or truncation becomes a record in `part`, unless a running copy of its table includes
//!    it. An update of the key becomes a delete and an insert.
//! 3. A commit moves `part` to `whole`, and advances the position. The caller takes `whole` as a step when no more
//!    messages are waiting, so several small transactions share one step.
//! 4. If `part` reaches [`STEP_BYTES`] before the commit, it leaves as an *open* step. Its records stay invisible until
//!    a later step ends the transaction.
//!
//! The stream omits statements such as `ALTER TABLE`, after which the earlier records of a table can be wrong. So a
//! step that ends a transaction can have to wait until the caller has checked the catalog.
//!
//! The existing rows of a table are copied while the stream runs. Suppose that the copy has read the keys up to 100. An
//! update of key 500 is then *left* to the copy: it gets no record here, and the snapshot that later reads that key
//! must see its transaction. An update of key 7 gets a record, unless the snapshot that read key 7 has seen it. Such a
//! range of keys with its own snapshot is a *piece*.
//!
//! [`Assembly`] also holds the state of the captured tables, by their oids. Its methods for migrations, masks,
//! inheritance, generated columns and second copies are in the submodules.

mod children;
mod columns;
mod comparisons;
mod gathered;
mod generated_values;
mod masks_and_grants;
mod migrations;
mod outbox_events;
mod read_back;
mod rows;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use daybook_connector_statements::source::{ComparisonReason, DatabaseSource, SnapshotMode, TableName};
use daybook_database::{
    CaptureStep, ComparisonInputs, CopyPosition, Envelope, Mark, Operation, OutboxEvent, Record, StoppedTables,
    TableEncoding, TableEvent, Value, tombstone,
};
use daybook_record::{USER_HEADER, header_of};
use pg_walstream::{LogicalReplicationMessage, TupleData};
use tokio::sync::watch;

use self::gathered::Gathered;
use self::generated_values::{GeneratedValues, StreamedChange};
use self::masks_and_grants::{Withholding, treatment_fingerprint};
use self::rows::{old_values, piece, values};
use crate::source::CaptureError;
use crate::source::catalog::{CatalogTable, Identity};
use crate::source::connection::Connection;
use crate::source::copy_query::{MustSee, fence};
use crate::source::copy_with_changes::{ChangeDecision, Copying, Seen};
use crate::source::dialect::{ChangePosition, TransactionPosition, lsn_text};
use crate::source::progress::{PostgresProgress, TableProgress};
use crate::source::replication_stream::Message;
use crate::source::synchronous_standby::Awaited;
use crate::source::value_to_json::Types;

/// The approximate size of a step in bytes, chosen to suit one log entry.
pub(crate) const STEP_BYTES: usize = 1024 * 1024;
/// The prefix of the message with which an application names the user of a transaction, and the flag that makes it a part
/// of that transaction.
const USER_PREFIX: &str = "daybook.user";
const TRANSACTIONAL: u8 = 1;
/// Each later record of the transaction has that name.
const USER_BYTES_MAX: usize = 1024;
/// PostgreSQL counts from 2000.
const EPOCH_US: i64 = 946_684_800_000_000;

#[derive(Debug)]
pub(crate) struct Assembly {
    pub source: Arc<DatabaseSource>,
    pub envelope: Envelope,
    pub connection: Connection,
    pub types: Types,
    pub progress: PostgresProgress,
    /// The captured tables, as last read from the catalog.
    pub tables: BTreeMap<u32, CatalogTable>,
    /// Whether the change stream has described a table differently since the catalog was last read.
    pub is_catalog_stale: bool,
    /// Whether the SQL columns of a table may have changed since this was last reset.
    pub has_column_change: bool,
    /// The tables that may have been rewritten or lost a partition before the changes that are not emitted yet. Their
    /// files are checked before the next step.
    unchecked: BTreeSet<u32>,
    /// Has the requests of users for *comparisons*. A comparison copies a table again, and corrects its topic.
    pub comparison_inputs: ComparisonInputs,
    /// Whether commits in the database can wait for this source as their synchronous standby.
    pub awaited: watch::Sender<Awaited>,
    pub stopped: StoppedTables,
    /// The names and grants of all tables, which decide together with the masks what may be published.
    withholding: Withholding,
    /// Whether a table has failed since this was last reset.
    pub has_new_stop: bool,
    /// The topics whose records the writer could not write since the last check of the catalog. `refusals_handled`
    /// counts the earlier refusals.
    pub refusals: Vec<(String, CaptureError)>,
    pub refusals_handled: u64,
    /// Tables as the change stream described them; `None` if the table is not captured.
    described: HashMap<u32, Option<Arc<TableEncoding>>>,
    children: children::Children,
    migrations: migrations::Migrations,
    generated: GeneratedValues,
    /// For partitioned tables: up to which commit position a partition can have logged only the keys of old rows.
    key_only_until: HashMap<u32, u64>,
    /// The relation that the previous message described. The first change in a partition follows its description.
    last_described: Option<u32>,
    open: Option<Transaction>,
    /// The output of complete transactions.
    whole: Gathered,
    /// The output of the open transaction.
    part: Gathered,
    /// Whether the last step of changes was open, so that a later step must still end its transaction.
    is_partly_out: bool,
    /// Transactions that must be visible in the next snapshot of each table.
    left: HashMap<u32, Vec<u32>>,
    /// Whether there is progress that no step has reported yet.
    has_moved: bool,
    /// The number and the WAL position of the newest step.
    pub last: Mark,
    /// The tables that a step last reported, and whether each was complete.
    reported: Option<Vec<(TableName, bool)>>,
}

#[derive(Debug)]
struct Transaction {
    xid: u32,
    commit_lsn: u64,
    committed_us: i64,
    order: u64,
    table_orders: HashMap<u32, u64>,
    /// Progress changes to apply on commit: table fingerprints, and tables to be copied from the beginning.
    fingerprints: Vec<(u32, u32)>,
    truncated: Vec<u32>,
    /// For each table, whether `read_back` can query it.
    readable: HashMap<u32, bool>,
}

impl Assembly {
    pub fn new(
        source: Arc<DatabaseSource>,
        envelope: Envelope,
        connection: Connection,
        progress: PostgresProgress,
    ) -> Self {
        Self {
            source,
            envelope,
            connection,
            types: Types::default(),
            withholding: Withholding::new(&progress),
            progress,
            tables: BTreeMap::new(),
            is_catalog_stale: false,
            has_column_change: false,
            unchecked: BTreeSet::new(),
            comparison_inputs: ComparisonInputs::default(),
            awaited: watch::Sender::default(),
            stopped: StoppedTables::default(),
            has_new_stop: false,
            refusals: Vec::new(),
            refusals_handled: 0,
            described: HashMap::new(),
            children: Default::default(),
            migrations: Default::default(),
            generated: GeneratedValues::default(),
            key_only_until: HashMap::new(),
            last_described: None,
            open: None,
            whole: Gathered::default(),
            part: Gathered::default(),
            is_partly_out: false,
            left: HashMap::new(),
            has_moved: false,
            last: Mark::default(),
            reported: None,
        }
    }

    /// Whether no transaction is open, so that other steps may be inserted.
    pub fn is_between(&self) -> bool {
        self.open.is_none()
    }

    /// Whether complete transactions are waiting to become a step.
    pub fn has_whole(&self) -> bool {
        !self.whole.is_empty()
    }

    /// The whole transactions that are waiting, as a step. Check [`Self::is_catalog_current`] first.
    pub fn flush(&mut self) -> Result<Option<CaptureStep>, CaptureError> {
        let ends_open_steps = self.is_partly_out && self.is_between();
        if self.whole.is_empty() && !ends_open_steps {
            return Ok(None);
        }

        self.is_partly_out = false;
        let mut whole = std::mem::take(&mut self.whole);
        self.finish_records(&mut whole)?;
        Ok(Some(self.step(whole, false)))
    }

    /// A step that contains only progress, if there was any since the last step.
    pub fn beat(&mut self) -> Option<CaptureStep> {
        (self.has_moved && self.whole.is_empty() && self.is_between()).then(|| self.step(Gathered::default(), false))
    }

    /// A step of records that were copied, or of a part of them.
    pub fn copied(&mut self, records: Vec<Record>, events: Vec<OutboxEvent>, is_open: bool) -> CaptureStep {
        CaptureStep { may_repeat: true, ..self.step(Gathered { records, events, ..Gathered::default() }, is_open) }
    }

    fn step(&mut self, gathered: Gathered, is_open: bool) -> CaptureStep {
        let may_repeat = self.progress.history.repeats_before.is_some_and(|end| self.last.lsn < end);
        self.last = Mark { number: self.last.number + 1, lsn: if is_open { self.last.lsn } else { self.progress.lsn } };
        let Gathered { records, events, unfinished, .. } = gathered;
        assert!(unfinished.is_empty(), "the records of a step have their generated values");
        if !is_open {
            self.has_moved = false;
        }
        CaptureStep {
            records,
            events,
            may_repeat,
            is_open,
            progress: if is_open { Bytes::new() } else { self.progress.write_for_step() },
            position: lsn_text(self.last.lsn),
            mark: self.last,
            topics: if is_open { None } else { self.take_topics() },
            first_topics: Vec::new(),
            described: std::mem::take(&mut self.migrations.described),
            comparisons: self
                .progress
                .tables
                .listed_comparisons(&self.source, |oid| Some(self.tables.get(oid)?.name.clone())),
            is_awaited: *self.awaited.borrow() != Awaited::No,
            refusals_handled: self.refusals_handled,
        }
    }

    /// The transactions that must be visible in the next snapshot of a table.
    pub fn must_see(&mut self, oid: u32) -> MustSee {
        let before = self.progress.tables.copy(&oid).map_or(0, |copying| copying.after);
        MustSee { before, xids: self.left.get(&oid).cloned().unwrap_or_default() }
    }

    /// Records that the rows of a table are copied up to the key `upto`, or to its end if that is `None`. `seen`
    /// describes the snapshot that has read these `rows`.
    pub fn copied_upto(&mut self, oid: u32, upto: Option<Vec<String>>, seen: &Seen, rows: u64) {
        let lsn = self.progress.lsn;
        self.progress.tables.move_copy(&oid, |copying| {
            copying.add(upto, seen, rows);
            // On an idle database the change stream has already passed the snapshot.
            copying.settle(lsn);
        });
    }

    /// Records that a snapshot of the table has seen the required transactions.
    pub fn saw(&mut self, oid: u32) {
        self.left.remove(&oid);
    }

    /// Processes a message. Returns a step when enough data has accumulated.
    pub fn take(&mut self, message: Message) -> Result<Option<CaptureStep>, CaptureError> {
        use LogicalReplicationMessage as M;
        let (lsn, mut change) = match message {
            Message::Alive { lsn } => {
                if self.is_between() {
                    self.moved_to(lsn);
                }
                return Ok(None);
            }
            Message::Change { lsn, change } => (lsn, change),
        };
        let described = if let M::Relation { relation_id, .. } = *change { Some(relation_id) } else { None };
        // The history remembers the last transaction, so that the next connection can notice a restored database.
        let end = self.progress.history.note(&change);
        // A change of a table with `INHERITS` also goes to its parents. For a parent itself, nothing remains to do.
        // Below, the `key_type` `'O'` means that the message declares its old row as whole.
        let is_taken = self.take_for_parents(&mut change, lsn)?;
        if let M::Insert { relation_id, .. } | M::Update { relation_id, .. } | M::Delete { relation_id, .. } = *change {
            self.withhold_excluded_partition(relation_id)?;
        }
        match *change {
            _ if is_taken => {}
            M::Begin { final_lsn, timestamp, xid } => {
                self.open = Some(Transaction {
                    xid,
                    commit_lsn: final_lsn,
                    committed_us: timestamp + EPOCH_US,
                    order: 0,
                    table_orders: HashMap::new(),
                    fingerprints: Vec::new(),
                    truncated: Vec::new(),
                    readable: HashMap::new(),
                });
            }
            M::Commit { end_lsn, .. } => return self.commit(end_lsn),
            M::Relation { relation_id, namespace, relation_name, replica_identity, columns } => {
                let name = TableName { schema: namespace.to_string(), table: relation_name.to_string() };
                self.describe(relation_id, name, Identity::from_char(replica_identity), &columns, lsn)?;
            }
            M::Insert { relation_id, tuple } => self.insert(relation_id, &tuple, lsn)?,
            M::Update { relation_id, old_tuple, new_tuple, key_type } => {
                self.update(
                    relation_id,
                    old_tuple.as_ref(),
                    key_type == Some('O') && self.logs_old_rows(relation_id),
                    &new_tuple,
                    lsn,
                )?;
            }
            M::Delete { relation_id, old_tuple, key_type } => {
                self.delete(relation_id, &old_tuple, key_type == 'O' && self.logs_old_rows(relation_id), lsn)?;
            }
            M::Truncate { relation_ids, .. } => relation_ids.into_iter().try_for_each(|oid| self.truncate(oid, lsn))?,
            M::Message { flags: TRANSACTIONAL, prefix, content, .. } if &*prefix == USER_PREFIX => {
                let user = Bytes::copy_from_slice(&content[..content.len().min(USER_BYTES_MAX)]);
                self.part.user = Some(header_of(USER_HEADER, Some(user)));
            }
            M::Message { lsn, prefix, content, .. } => self.message(&prefix, &content, lsn)?,
            // Messages about types and origins are not needed. Types are looked up in the catalog.
            _ => {}
        }
        end.into_iter().for_each(|end| self.moved_to(end));
        self.last_described = described;
        if self.part.bytes < STEP_BYTES {
            return Ok(None);
        }
        // Complete transactions are emitted first, as their own step; the large part follows with the next message.
        if self.has_whole() && self.is_catalog_current() {
            return self.flush();
        }
        // If the catalog must be checked first, the complete transactions join the open step. They then stay invisible
        // until that check, which follows this transaction.
        self.is_partly_out = true;
        let mut part = std::mem::take(&mut self.whole);
        let user = self.part.user.take();
        part.append(std::mem::replace(&mut self.part, Gathered { user, ..Gathered::default() }));
        self.finish_records(&mut part)?;
        Ok(Some(self.step(part, true)))
    }

    /// Ends the open transaction. Returns a step if one is due, and need not wait for a check of the catalog.
    fn commit(&mut self, end_lsn: u64) -> Result<Option<CaptureStep>, CaptureError> {
        self.part.user = None;
        if let Some(transaction) = self.open.take() {
            for (oid, fingerprint) in transaction.fingerprints {
                self.progress.tables.entry(oid).or_default().described = fingerprint;
            }
            // The copy of a truncated table begins again, with a snapshot that sees the truncation.
            for oid in transaction.truncated {
                if let Some(Copying { key, after, .. }) = self.progress.tables.copy(&oid).cloned() {
                    self.progress.tables.move_copy(&oid, |copying| *copying = Copying::new(key, after));
                    self.left.entry(oid).or_default().push(transaction.xid);
                }
            }
        }
        self.moved_to(end_lsn);
        let part = std::mem::take(&mut self.part);
        self.whole.append(part);
        let is_due = self.is_partly_out || self.whole.bytes >= STEP_BYTES;
        if is_due && self.is_catalog_current() { self.flush() } else { Ok(None) }
    }

    /// Advances the position in the stream. A piece no longer needs its snapshot once the stream has passed that.
    fn moved_to(&mut self, lsn: u64) {
        if lsn <= self.progress.lsn {
            return;
        }
        self.progress.lsn = lsn;
        self.has_moved = true;
        let has_pieces = |table: &TableProgress| table.phase.copy().is_some_and(|copying| !copying.pieces.is_empty());
        for oid in
            Vec::from_iter(self.progress.tables.busy().filter(|(_, table)| has_pieces(table)).map(|(oid, _)| *oid))
        {
            self.progress.tables.move_copy(&oid, |copying| {
                copying.settle(lsn);
            });
        }
    }

    /// The initial progress of a newly published table.
    pub fn begin(&mut self, table: &CatalogTable) -> Result<TableProgress, CaptureError> {
        let filter = crate::source::publication::numbered_filter(&self.source, table);
        let name = self.observed_name(table.oid);
        let treatment = treatment_fingerprint(&self.source, table);
        let progress = TableProgress {
            name,
            filter,
            treatment,
            known: Some(self.known_at_beginning(table)),
            missed: self.progress.tables.get(&table.oid).and_then(|earlier| earlier.missed.clone()),
            ..TableProgress::default()
        };
        self.has_column_change = true;
        if self.source.snapshot == SnapshotMode::Never {
            return Ok(progress);
        }
        let has_records =
            self.comparison_inputs.has_records(&self.source.topic_of(&table.name)) && self.source.takes(&table.name);
        let event = if has_records { TableEvent::Outdated(ComparisonReason::Replaced) } else { TableEvent::NoRecords };
        let compared = self.progress.tables.phase(&table.oid).filter(|phase| phase.reason().is_some()).cloned();
        self.progress.has_new_copies = true;
        Ok(TableProgress { phase: compared.unwrap_or_default().after(event), ..progress })
    }

    /// Prepares the unfinished copies after a restart. The progress does not list the transactions whose changes were
    /// skipped, so the next snapshots must see all transactions that have begun by now.
    pub fn resume(&mut self) -> Result<(), CaptureError> {
        let tables = self.progress.tables.values_mut();
        let unread = tables.filter_map(|table| table.phase.copy_mut()).filter(|copying| !copying.is_read());
        let unread: Vec<_> = unread.map(|copying| &mut copying.after).collect();
        if !unread.is_empty() {
            let fence = fence(&mut self.connection)?;
            unread.into_iter().for_each(|after| *after = fence);
        }
        Ok(())
    }

    /// Turns a new row into a record, or into an event if its table is the *outbox* of the source.
    fn insert(&mut self, oid: u32, tuple: &TupleData, lsn: u64) -> Result<(), CaptureError> {
        let Some(table) = self.changed_table(oid, lsn)? else { return Ok(()) };
        let row = values(tuple);
        if self.source.is_outbox(&table.name) {
            return self.outbox_row(&table, &row, lsn);
        }
        if !self.source.skip.insert {
            self.change(&table, Operation::Create, None, Some(&row), lsn)?;
        }
        Ok(())
    }

    /// `old` is the earlier row or its key, if the stream has sent one, and `is_whole` says that it has all columns. A
    /// value is `Absent` if the stream has omitted it, because it is large and unchanged.
    fn update(
        &mut self,
        oid: u32,
        old: Option<&TupleData>,
        is_whole: bool,
        new: &TupleData,
        lsn: u64,
    ) -> Result<(), CaptureError> {
        let Some(table) = self.changed_table(oid, lsn)?.filter(|_| !self.source.skip.update) else { return Ok(()) };
        let mut new = values(new);
        let Some(old) = old.map(|old| old_values(&table, old, is_whole)) else {
            return self.change(&table, Operation::Update, None, Some(&new), lsn);
        };
        for (new, old) in new.iter_mut().zip(&old) {
            if *new == Value::Absent {
                *new = *old;
            }
        }
        let mut keys = table.columns.iter().zip(old.iter().zip(&new)).filter(|(column, _)| column.is_key);
        if keys.all(|(_, (old, new))| old == new) {
            return self.change(&table, Operation::Update, is_whole.then_some(&old), Some(&new), lsn);
        }
        // The key has changed. The new key has no earlier record with the absent values, so they are read from the
        // table.
        self.push_delete(&table, &old, lsn)?;
        let omitted = self.read_back(&table, &new)?;
        for (value, read) in new.iter_mut().filter(|value| **value == Value::Absent).zip(&omitted) {
            *value = read.as_ref().map_or(Value::Null, |text| Value::Text(text.as_bytes()));
        }
        self.change(&table, Operation::Create, None, Some(&new), lsn)
    }

    fn delete(&mut self, oid: u32, old: &TupleData, is_whole: bool, lsn: u64) -> Result<(), CaptureError> {
        let Some(table) = self.changed_table(oid, lsn)?.filter(|_| !self.source.skip.delete) else { return Ok(()) };
        self.push_delete(&table, &old_values(&table, old, is_whole), lsn)
    }

    /// Adds the record of a delete, and after it a tombstone if the source writes those.
    fn push_delete(&mut self, table: &Arc<TableEncoding>, row: &[Value<'_>], lsn: u64) -> Result<(), CaptureError> {
        let before = self.part.records.len();
        self.change(table, Operation::Delete, Some(row), None, lsn)?;
        let emitted = self.part.records.get(before).filter(|record| self.source.tombstones && record.key.is_some());
        if let Some(tombstone) = emitted.map(tombstone) {
            self.part.push(tombstone);
        }
        Ok(())
    }

    fn truncate(&mut self, oid: u32, lsn: u64) -> Result<(), CaptureError> {
        let Some(table) = self.changed_table(oid, lsn)?.filter(|_| !self.source.skip.truncate) else { return Ok(()) };
        if self.source.outbox.as_ref().is_some_and(|outbox| outbox.table == table.name) {
            return Ok(());
        }
        let table = self.with_generated_columns(&table)?;
        let position = self.next_position(oid, lsn);
        self.part.push(self.envelope.record(&table, Operation::Truncate, None, None, position));
        self.open.iter_mut().for_each(|open| open.truncated.push(oid));
        Ok(())
    }

    /// Adds the record of one changed row to `part`, unless the change is left to a copy or the table is stopped. It
    /// also notes what the row shows about its columns, such as a new label of an enum.
    fn change(
        &mut self,
        table: &Arc<TableEncoding>,
        operation: Operation,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
        lsn: u64,
    ) -> Result<(), CaptureError> {
        let Some(row) = after.or(before) else { return Ok(()) };
        if let Some(error) = self.invalid_text(table, before.into_iter().chain(after)) {
            return self.stop_table(table.oid, error);
        }
        if let Some(destination) = self.destination(table, row)? {
            self.measure(table, row);
            self.notice_labels(table, row);
            self.note_partition(table.oid);
            let position = self.next_position(table.oid, lsn);
            if let Some(layout) = self.layout(table)? {
                return self.push_unfinished(
                    &layout,
                    StreamedChange { operation, before, after, position },
                    destination,
                );
            }
            self.part.push(Record { destination, ..self.envelope.record(table, operation, before, after, position) });
        }
        Ok(())
    }

    /// The error for a value of these rows that is not UTF-8, which only a database without an encoding can send.
    fn invalid_text<'r>(
        &self,
        table: &TableEncoding,
        rows: impl Iterator<Item = &'r [Value<'r>]>,
    ) -> Option<CaptureError> {
        if !self.connection.has_unchecked_text {
            return None;
        }
        let is_invalid = |value: &Value<'_>| matches!(value, Value::Text(text) if str::from_utf8(text).is_err());
        let mut cells = rows.flat_map(|row| table.columns.iter().zip(row));
        let (column, _) = cells.find(|(column, value)| column.is_taken && !column.is_masked && is_invalid(value))?;
        let what = format!("a value in the column {} of {} is not valid UTF-8", column.name, table.name);
        Some(CaptureError::new(what).remedy("Correct that value in the database."))
    }

    /// Remembers a new partition of the table, because it can be dropped before the catalog is read again.
    fn note_partition(&mut self, root: u32) {
        if let Some(partition) = self.last_described.filter(|oid| *oid != root)
            && self.tables.get(&root).is_some_and(|table| !table.partitions.contains_key(&partition))
            && let Some(progress) = self.progress.tables.get_mut(&root)
        {
            progress.unchecked_partitions.insert(partition);
        }
    }

    /// Whether a change must be emitted here because the copy of its table does not include it.
    fn is_ours(&mut self, table: &TableEncoding, row: &[Value<'_>]) -> Result<bool, CaptureError> {
        let (Some(open), Some(progress)) = (&self.open, self.progress.tables.get(&table.oid)) else { return Ok(true) };
        let xid = open.xid;
        let Some(copying) = progress.phase.copy() else { return Ok(!progress.phase.is_stopped()) };
        let decision = match copying.decision(open.xid) {
            // It will be copied from the beginning.
            _ if open.truncated.contains(&table.oid) => ChangeDecision::Leave,
            ChangeDecision::ByPiece => {
                let of_catalog = self.tables.get(&table.oid);
                let piece = of_catalog.map(|found| piece(&mut self.connection, found, table, copying, row));
                match piece.transpose() {
                    Ok(piece) => copying.decision_in(piece.flatten(), open.xid),
                    Err(error) => return self.query_failed(table.oid, error).map(|()| false),
                }
            }
            decision => decision,
        };
        if decision == ChangeDecision::Leave {
            self.must_be_seen(table.oid, xid);
        }
        Ok(decision == ChangeDecision::Take)
    }

    /// Records that the next snapshot of the table must see the transaction `xid`, whose change was left to the copy.
    fn must_be_seen(&mut self, oid: u32, xid: u32) {
        let left = self.left.entry(oid).or_default();
        if left.last() != Some(&xid) {
            left.push(xid);
        }
    }
}

impl Assembly {
    fn table(&self, oid: u32) -> Option<Arc<TableEncoding>> {
        self.described.get(&oid)?.clone().filter(|table| !table.is_withheld && !self.is_stopped(oid))
    }

    /// Counts a change of the open transaction.
    fn next_position(&mut self, oid: u32, lsn: u64) -> ChangePosition {
        let Some(open) = &mut self.open else { return ChangePosition { lsn, ..ChangePosition::default() } };
        open.order += 1;
        let table_order = open.table_orders.entry(oid).or_default();
        *table_order += 1;
        let transaction = TransactionPosition { xid: open.xid, order: open.order, table_order: *table_order };
        ChangePosition {
            commit_lsn: open.commit_lsn,
            lsn,
            committed_us: open.committed_us,
            transaction: Some(transaction),
        }
    }
}
