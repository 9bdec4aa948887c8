//! *Loads* the tables of a sink: sends all their rows, one table after another, and removes what else the target has.
//!
//! A load is needed for a new table, and whenever the changes that the target lacks are no longer available. It can
//! take longer than a view keeps its history, so changes are sent during the load too:
//!
//! 1. If the target can be read, scan it, and remember a digest of each *old row*.
//! 2. Scan the input in batches. Omit the rows that equal an old row, and those whose keys were already sent as
//!    changes.
//! 3. After each batch, send the changes of all tables up to a recent LSN.
//! 4. At the end, delete the old rows whose keys the input does not have.
//!
//! For example, the target has the keys 1, 2 and 3, and the input has 1 with the same row, 2 with another row, and 4.
//! The load writes 2 and 4, and deletes 3. The target then equals the input at one LSN. The exception is a key whose
//! new row the target has refused (a *parked* row), which keeps its earlier row.
//!
//! A load commits in parts, each with a *cursor*: the key at which a later connection continues. It does not do that
//! while old rows remain to be compared, because a reader would see those beside newer ones. The exception is a
//! target that publishes a long load anyway. There, the changes of the other tables are committed at intervals.
//!
//! The changelog topic of a view must not repeat a row, so it omits step 3. It loads the rows of one LSN, and the view
//! keeps the later changes for it.
//!
//! `sent_up_to` is the LSN up to which the changes of a table are sent, and `catch_up` performs step 3. The *basis* of
//! a table is a hash of the input from which its rows are computed. A table `can_wait` if the sink has never committed
//! it, so that the other tables may continue without it.
//!
//! These are methods of [`Upserts`] (`upserts.rs`), one connection of a sink that keeps the tables of a target equal to
//! views. A `table: usize` is an index into its `tables`, each of which has the `view` that it reads. `unloaded` has
//! the tables whose load has not ended. `writer` (`writer.rs`) passes rows to the target. `writer.commit` commits them
//! there together with `writer.position`, and `writer.save` stores `writer.progress` in the log. `writer.tables` has
//! the stored state of each table. `when_readable` repeats a read until the view has reached the LSN that it needs.
//! Each write has a higher *version* than all earlier ones. A *captured* table is one that a source copies from a
//! database, and is *complete* when that copy has ended.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use daybook_connector_api::sink::WriteVersion;
use daybook_connector_statements::sink::SinkState;
use daybook_view::{ResumableRows, RowKey, RowKeys, ScannedRows, SnapshotError};
use xxhash_rust::xxh3::xxh3_128;

use super::{InputTable, Upserts, basis_of, when_readable};
use crate::fault::Fault;
use crate::incomplete_tables::are_complete;
use crate::parking::RowId;
use crate::table_progress::{LoadState, ONLY_TABLE};
use crate::target_rows::TargetRows;

/// How many old rows are deleted in the target with one call.
const REMOVED_MAX: usize = 1024;
/// If more keys change during a load, it looks up every scanned row instead of remembering them.
const SENT_KEYS_MAX: usize = if cfg!(test) { 8 } else { 400_000 };

/// The state of the running load of one table.
pub(super) struct Load {
    version: WriteVersion,
    /// The rows that the target had before, and that the load has not reached yet. `None` if none are known.
    pub old_rows: Option<TargetRows>,
    /// Whether the target is known to have had no rows when the scan began.
    began_empty: bool,
    /// The hashes of the keys that the scan must not send again. `None` if they were too many.
    sent_keys: Option<HashSet<u128>>,
}

impl Upserts {
    /// Schedules a load. Until it begins, the changes of the table are ignored.
    pub(super) fn require_load(&mut self, table: usize) {
        self.writer.require_load(table);
        self.tables[table].sent_up_to = None;
        self.tables[table].next_basis = None;
        self.unloaded.insert(table);
    }

    pub(super) async fn load_again(&mut self, tables: Vec<usize>) -> Result<(), Fault> {
        self.writer.commit().await?;
        tables.into_iter().for_each(|table| self.require_load(table));
        self.load_tables().await.map(drop)
    }

    /// Loads all tables that need it and are ready, and commits. Returns false if there were none.
    pub(super) async fn load_tables(&mut self) -> Result<bool, Fault> {
        let mut ready = self.ready_tables()?;
        if ready.is_empty() {
            return Ok(false);
        }
        self.writer.report(SinkState::Loading, None).await?;

        let mut part_began = Instant::now();
        while !ready.is_empty() {
            let mut has_compared = false;
            for table in ready {
                has_compared |= self.load(table, &mut part_began).await?;
                if !self.unloaded.is_empty() && self.is_part_due(table, part_began) {
                    self.writer.commit().await?;
                    part_began = Instant::now();
                }
            }

            // An earlier row can have been the reason for a refusal, for example by its value in a unique column.
            if has_compared && self.ready_tables()?.is_empty() {
                self.writer.flush().await?;
                self.retry_parked_rows().await?;
            }
            ready = self.ready_tables()?;
        }

        self.writer.commit().await?;
        self.report_state().await?;
        self.writer.save().await.map(|()| true)
    }

    /// The tables whose load can begin, in their order. A new table waits until it has all its rows, and so do the new tables
    /// that refer to it.
    fn ready_tables(&self) -> Result<Vec<usize>, Fault> {
        let mut tables = Vec::from_iter(self.order.iter().copied().filter(|table| self.unloaded.contains(table)));
        let captured = Vec::from_iter(tables.iter().map(|table| &self.tables[*table].captured));
        let complete = are_complete(&captured, &self.shard, self.shard.applied())?;

        let can_wait = |table: &usize| self.writer.tables.can_wait(self.id(*table));
        let mut waiting = BTreeSet::new();
        for (table, is_complete) in tables.iter().zip(complete).filter(|(table, _)| can_wait(table)) {
            let view = &self.tables[*table].view;
            if !is_complete || matches!(view.latest(view.view.latest()), Err(SnapshotError::NotYet { .. })) {
                waiting.insert(*table);
            }
        }

        // Each pass finds the tables that have a foreign key to a waiting table of the previous pass.
        while !waiting.is_empty() {
            tables.retain(|table| !waiting.contains(table));
            let target = &self.writer.connection.target;
            let refers = |table: &usize| target.referenced_tables(*table).iter().any(|other| waiting.contains(other));
            waiting = tables.iter().copied().filter(can_wait).filter(refers).collect();
        }
        Ok(tables)
    }

    /// Sends one table. Returns whether it was compared with rows that the target had.
    async fn load(&mut self, table: usize, part_began: &mut Instant) -> Result<bool, Fault> {
        let connection = &self.writer.connection;
        let stored = self.writer.tables.get(self.id(table)).clone();
        // A sink that skips its load still loads after `ALTER SINK … RELOAD`, which `reloads` counts.
        let is_requested =
            stored.basis.is_some() || self.writer.progress.last_commit().is_none() && connection.reloads > 0;
        if connection.skips_load && !is_requested {
            return self.skip_load(table).await.map(|()| false);
        }

        // Scanning the target can take long, and the sink cannot commit meanwhile.
        self.commit_other_tables(Duration::ZERO).await?;
        let (load, scan) = match stored.load {
            LoadState::Running { version, cursor: Some(cursor) } => self.continue_load(table, version, &cursor).await?,
            _ => self.begin_load(table).await?,
        };
        let version = load.version;
        let compares = load.old_rows.is_some();
        let is_changelog = self.tables[table].view.is_changelog();
        self.tables[table].load = Some(load);

        if is_changelog {
            self.writer.position.lsn = scan.lsn;
        } else {
            self.catch_up().await?;
        }
        for scanned in scan.batches {
            let ScannedRows { rows, cursor } = scanned?;
            self.send_scanned(table, &rows).await?;
            if is_changelog {
                continue;
            }

            if !compares && self.is_part_due(table, *part_began) {
                self.writer.note_load(table, LoadState::Running { version, cursor: Some(cursor) });
                self.writer.commit().await?;
                self.writer.save().await?;
                *part_began = Instant::now();
            }
            self.commit_other_tables_if_due(table).await?;
            self.catch_up().await?;
        }

        self.end_load(table).await?;
        // The comparison could not commit, so its time does not count toward the next part.
        if compares {
            *part_began = Instant::now();
        }
        Ok(compares)
    }

    async fn begin_load(&mut self, table: usize) -> Result<(Load, ResumableRows), Fault> {
        self.restart_check(table).await?;
        let old_rows = match self.writer.connection.target.contents(table) {
            Some(contents) => Some(TargetRows::scan(contents, &self.scratch).await?),
            None => None,
        };
        let began_empty = old_rows.as_ref().is_some_and(TargetRows::was_empty);

        self.tables[table].view.restart();
        // The empty cursor begins at the first key.
        let scan = self.scan(table, &[]).await?;
        self.tables[table].sent_up_to = Some(scan.lsn);

        let id = self.id(table).to_owned();
        let version = self.writer.next_version()?;
        self.store_basis(table, LoadState::Running { version, cursor: None });
        self.writer.progress.note_sent(scan.lsn);
        // The load sends every row, so it replaces the parked rows of this table. Those that still fail are parked
        // again.
        self.writer.parking.deliver_where(|_, parked| parked.row.table() == Some(&id));
        // Lost changes can be in any table. A restore can also repeat the load of only the tables that an interrupted
        // reload had not finished, which does not correct the others.
        if self.unloaded.len() == self.tables.len() {
            self.writer.parking.deliver(&RowId::LostChanges);
        }
        self.writer.save().await?;

        self.writer.connection.target.begin_load(table, version).await?;
        let old_rows = old_rows.filter(|_| !began_empty);
        Ok((Load { version, old_rows, began_empty, sent_keys: Some(HashSet::new()) }, scan))
    }

    async fn continue_load(
        &self,
        table: usize,
        version: WriteVersion,
        cursor: &[u8],
    ) -> Result<(Load, ResumableRows), Fault> {
        let load = Load { version, old_rows: None, began_empty: false, sent_keys: Some(HashSet::new()) };
        Ok((load, self.scan(table, cursor).await?))
    }

    /// Begins with the changes after the creation of the sink, or after the first copy of a captured table.
    async fn skip_load(&mut self, table: usize) -> Result<(), Fault> {
        let InputTable { view, captured, .. } = &self.tables[table];
        let mut lsn = self.writer.connection.log.created;
        if !captured.were_copied_at(&self.shard, lsn) {
            lsn = self.shard.applied();
        }

        self.tables[table].sent_up_to = Some(when_readable(&view.view, || view.earliest(lsn)).await?);
        self.unloaded.remove(&table);
        self.catch_up().await?;
        self.store_basis(table, LoadState::Complete);
        // Make the commit store a position for this table, even if it has got no row.
        self.writer.note_written(table, 0);
        self.writer.commit().await
    }

    /// Scans the input from `cursor` on. The LSN of the scan is not before that of any row which the target can already
    /// have (`progress.sent`).
    async fn scan(&self, table: usize, cursor: &[u8]) -> Result<ResumableRows, Fault> {
        let view = &self.tables[table].view;
        let Self { writer, shard, .. } = self;
        let wanted = if view.is_changelog() { writer.connection.log.created } else { shard.applied() };
        let lsn_min = wanted.max(writer.progress.sent);

        let scan = when_readable(&view.view, || view.scan(lsn_min, cursor, writer.batch_rows_max())).await;
        let scan = scan.map_err(|fault| fault.of_table(writer.connection.tables[table].name.as_ref()))?;
        assert!(scan.lsn >= writer.progress.sent, "the target has no row from after the start of a load");
        Ok(scan)
    }

    pub(super) fn store_basis(&mut self, table: usize, load: LoadState) {
        let id = self.id(table).to_owned();
        let basis = Some(basis_of(&self.tables[table].view, &self.writer.connection, table));
        self.writer.progress.basis = basis.filter(|_| id == ONLY_TABLE);

        let stored = self.writer.tables.change(&id);
        stored.basis = basis;
        stored.load = load;
    }

    /// Whether the load of `table` should commit what it has sent since `part_began`.
    fn is_part_due(&mut self, table: usize, part_began: Instant) -> bool {
        let connection = &mut self.writer.connection;
        if connection.target.load_commit_interval(table).is_none_or(|interval| part_began.elapsed() < interval) {
            return false;
        }

        // Do not commit while a table whose load has not begun can have old rows in the target. A reader would see
        // these beside the newer rows of other tables.
        let has_earlier_rows = |other: &usize| {
            let claimed = &connection.tables[*other];
            let was_written = claimed.had_position || !self.writer.tables.can_wait(&claimed.id);
            was_written && self.tables[*other].sent_up_to.is_none() && connection.target.contents(*other).is_some()
        };
        !self.unloaded.iter().any(has_earlier_rows)
    }

    async fn commit_other_tables_if_due(&mut self, loading: usize) -> Result<(), Fault> {
        let Some(interval) = self.writer.connection.target.load_commit_interval(loading) else { return Ok(()) };
        self.commit_other_tables(interval).await
    }

    /// For a target that publishes a long load by itself: commits if the tables that are already loaded have changes in
    /// a transaction that is at least `age_min` old. The target cannot publish those without their position.
    async fn commit_other_tables(&mut self, age_min: Duration) -> Result<(), Fault> {
        let is_due = self.writer.changes_uncommitted_since().is_some_and(|since| since.elapsed() >= age_min);
        if is_due && self.writer.connection.target.delivery().publishes_long_loads {
            self.writer.commit().await?;
        }
        Ok(())
    }

    async fn end_load(&mut self, table: usize) -> Result<(), Fault> {
        let load = self.tables[table].load.take().expect("only a running load ends");
        if let Some(old_rows) = load.old_rows {
            self.remove_stale_rows(table, old_rows).await?;
        }

        // A target that cannot be scanned removes the rows that are older than the load by itself. It gets the parked
        // keys, because their earlier rows must stay.
        let upserts = self.writer.parking.rows().filter(|parked| !parked.is_delete);
        let of_table = upserts.filter_map(|parked| parked.row.as_upsert()).filter(|(id, _)| *id == self.id(table));
        let keys = Vec::from_iter(of_table.map(|(_, key)| key.clone()));
        let rows = self.writer.connection.tables[table].keys.to_rows(&keys)?;

        let mut parked = self.writer.batch(rows, self.writer.position.lsn);
        parked.version = self.writer.next_version()?;
        self.writer.connection.target.end_load(table, load.version, &parked).await?;

        self.writer.note_load(table, LoadState::Complete);
        self.unloaded.remove(&table);
        Ok(())
    }

    async fn remove_stale_rows(&mut self, table: usize, mut old_rows: TargetRows) -> Result<(), Fault> {
        let mut stale = old_rows.remaining()?.peekable();
        while stale.peek().is_some() {
            let ids: Vec<_> = stale.by_ref().take(REMOVED_MAX).collect::<Result<_, _>>()?;
            let version = self.writer.next_version()?;
            if let Some(contents) = self.writer.connection.target.contents(table) {
                contents.remove(&ids, version).await?;
            }
            self.writer.note_written(table, ids.len());
            self.commit_other_tables_if_due(table).await?;
        }
        Ok(())
    }

    async fn retry_parked_rows(&mut self) -> Result<(), Fault> {
        if self.writer.parking.is_empty() {
            return Ok(());
        }
        self.writer.parking.retry_all();
        self.catch_up().await
    }
}

impl InputTable {
    /// Keeps the scan of a running load from sending these keys.
    pub(super) fn note_sent<'k>(&mut self, keys: impl IntoIterator<Item = &'k RowKey>) {
        let Some(Load { sent_keys, .. }) = &mut self.load else { return };
        if let Some(sent) = sent_keys {
            sent.extend(keys.into_iter().map(|key| xxh3_128(key)));
        }
        // A changelog must not repeat a key.
        sent_keys.take_if(|sent| sent.len() > SENT_KEYS_MAX && !self.view.is_changelog());
    }
}

impl Load {
    pub fn knows_sent_keys(&self) -> bool {
        self.sent_keys.is_some()
    }

    /// Whether the target lacks the keys of all [`Self::unsent_rows`].
    pub fn writes_only_new_keys(&self) -> bool {
        self.began_empty && self.knows_sent_keys()
    }

    /// The scanned `rows` without those that are known to have been sent.
    pub fn unsent_rows(&self, rows: &RecordBatch, keys: &RowKeys) -> Result<RecordBatch, Fault> {
        let Some(sent) = self.sent_keys.as_ref().filter(|sent| !sent.is_empty()) else { return Ok(rows.clone()) };
        let is_unsent = Vec::from_iter(keys.of(rows)?.iter().map(|key| !sent.contains(&xxh3_128(key))));
        Ok(filter_record_batch(rows, &BooleanArray::from(is_unsent))?)
    }
}
