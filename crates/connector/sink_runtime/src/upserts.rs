//! Keeps the tables of a target equal to the views or stored tables that a sink reads.
//!
//! The sink has no queue of changes. The history of a view tells it which keys have changed, and it then looks up their
//! rows. [`run`] repeats these steps for as long as one connection lasts:
//!
//! 1. Choose one LSN for all tables, and find the keys that have changed up to it (`changes`).
//! 2. Look up the rows of these keys at that LSN. Write each row, or a delete if the key has none (`send`).
//! 3. *Load* each table that is new or whose history is no longer available: send all its rows (`load`).
//! 4. Commit, if that is due. Then handle erasures, check a few keys in the target (`check_target`), and answer
//!    `VERIFY SINK` (`verify`).
//!
//! Steps 1 to 3 and the commit are one *round*. For example, key 7 is updated at the LSNs 18 and 21, and key 9 is
//! deleted at LSN 20. A round at LSN 21 sends one delete for key 9, and one row for key 7. The value of LSN 18 is never
//! sent.
//!
//! The *changelog* of a view, which is a topic with its changes, uses the same code. It sends each step of its view
//! instead of only the latest one, never sets a refused row aside, and never sends the same state of a key twice.
//!
//! Invariant: at a commit, all tables that have been loaded are at the same LSN, unless the progress says that they are
//! behind.
//!
//! The *basis* of a table is a hash of the input from which the rows in the target were computed. If it changes, the
//! table needs a load, unless a replaced view provides the difference to its predecessor. A *parked* row is one that
//! the target has refused. A connection *omits* the tables that have failed repeatedly, and these are then *behind*.
//!
//! `writer` (`writer.rs`) passes rows to the target. `writer.commit` commits them there together with
//! `writer.position`, and `writer.save` stores `writer.progress` in the log. An *erasure* removes a person's data from
//! Daybook, and each sink must confirm that its target has followed. `Fault::Incomplete` is not an error, and only
//! makes the sink connect again.

mod changes;
mod check_target;
mod load;
mod parked_keys;
mod send;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use daybook_connector_api::sink::TargetGroup;
use daybook_connector_statements::sink::SinkState;
use daybook_handle::ShardClient;
use daybook_types::Lsn;
use daybook_view::{KeyedView, LaterKeys, SnapshotError, ViewHandle};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};

use self::check_target::TableCheck;
use self::load::Load;
pub(crate) use self::verify::VerifyRequest;
use crate::fault::Fault;
use crate::incomplete_tables::CapturedTopics;
use crate::progress::{Basis, Losses};
use crate::table_progress::{LoadState, ONLY_TABLE};
use crate::writer::{Connection, TargetWriter};

/// How often a view that is being built is asked again.
const VIEW_INTERVAL: Duration = Duration::from_millis(20);
/// How often a busy sink counts the rows that its tables omit.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

struct Upserts {
    writer: TargetWriter,
    shard: ShardClient,
    /// In the order of the connection's tables.
    tables: Vec<InputTable>,
    /// The indexes of `tables`, in the order in which they are written.
    order: Vec<usize>,
    /// The tables whose load has not ended.
    unloaded: BTreeSet<usize>,
    scratch: PathBuf,
    /// Whether a load also sends the rows that the target already has.
    writes_all: bool,
    /// Until the first round: the LSNs from which earlier connections can have left rows in the target.
    sent_earlier: Option<[Lsn; 2]>,
    /// Whether a step was sent that must be committed before the next one; see [`Self::needs_commit`].
    must_commit: bool,
    /// The rows of the input whose keys did not fit, and when they were counted.
    omitted_rows: Option<(u64, Instant)>,
    /// The table whose target is checked next.
    next_checked: usize,
    /// How often the target of each table has lost rows, as the log stores it.
    losses: BTreeMap<String, Losses>,
    saved_cursors: BTreeMap<String, Vec<u8>>,
}

struct InputTable {
    view: KeyedView,
    captured: CapturedTopics,
    progress: watch::Receiver<Lsn>,
    /// Its changes up to here were sent. `None` until its load begins. An unchanged table stays at an earlier LSN than
    /// the sink.
    sent_up_to: Option<Lsn>,
    /// Set if the target has the rows of an earlier input, and gets the difference to this one in the first round.
    next_basis: Option<Basis>,
    /// Set while its rows are scanned.
    load: Option<Load>,
    /// What the lookups of one round remember about the keys that have changed after its LSN.
    later_keys: LaterKeys,
    check: TableCheck,
}

/// Waits until the view has reached `lsn`, and fails if it has failing rows.
pub(crate) async fn check_view(view: &KeyedView, lsn: Lsn) -> Result<(), Fault> {
    when_readable(&view.view, || view.check_failure(view.latest(lsn)?)).await
}

/// `ahead` has the tables whose target can be the only copy of writes that a restore has lost.
pub(crate) async fn run(
    connection: Connection,
    views: Vec<KeyedView>,
    ahead: &[usize],
    scratch: PathBuf,
    requests: &mut mpsc::Receiver<VerifyRequest>,
) -> Result<Infallible, Fault> {
    // If a view has replaced an earlier input, wait until the difference between the two is computed.
    for view in &views {
        when_readable(&view.view, || view.check_switches()).await?;
    }
    let mut sink = Upserts::resume(connection, views, scratch)?;
    sink.convert_parked_keys().await?;
    sink.refuse_to_undo_writes(ahead).await?;
    // This also ends the protection of the target after a restore.
    sink.writer.save().await?;
    sink.resume_checks().await?;

    let mut request = None;
    loop {
        sink.tables.iter_mut().for_each(|table| table.progress.mark_unchanged());
        let has_read = sink.round().await?;
        sink.handle_erasures().await?;
        sink.check_target().await?;
        sink.retry_omitted_tables().await?;

        if let Some(request) = request.take().or_else(|| requests.try_recv().ok()) {
            sink.answer(request).await?;
        } else if has_read {
            sink.writer.pace().await;
        } else {
            let mut changes = FuturesUnordered::from_iter(sink.tables.iter_mut().map(|table| table.progress.changed()));
            let input = async {
                tokio::select! {
                    Some(_) = changes.next() => {}
                    received = requests.recv() => request = received,
                }
            };
            sink.writer.idle(input).await?;
        }
    }
}

impl Upserts {
    fn resume(connection: Connection, views: Vec<KeyedView>, scratch: PathBuf) -> Result<Self, Fault> {
        let bases = Vec::from_iter(views.iter().enumerate().map(|(table, view)| basis_of(view, &connection, table)));
        let writer = TargetWriter::resume_upserts(connection, &views, &bases)?;
        let TargetWriter { connection, progress, position, .. } = &writer;

        let mut tables = Vec::new();
        let mut unloaded = BTreeSet::new();
        for (index, mut view) in views.into_iter().enumerate() {
            let stored = writer.tables.get(&connection.tables[index].id);
            if stored.load != LoadState::Complete {
                unloaded.insert(index);
            }
            if connection.target.delivery().needs_every_change {
                view.read_every_step();
            }

            tables.push(InputTable {
                captured: CapturedTopics::of(&view, connection.tables.len() > 1),
                progress: view.view.lsn(),
                view,
                sent_up_to: stored.load.can_continue().then_some(stored.reached(position.lsn)),
                next_basis: Some(bases[index])
                    .filter(|basis| stored.load == LoadState::Complete && stored.basis != Some(*basis)),
                load: None,
                later_keys: LaterKeys::default(),
                check: TableCheck::default(),
            });
        }

        Ok(Self {
            shard: connection.log.shard.clone(),
            order: write_order(&*connection.target, tables.len()),
            sent_earlier: Some([progress.sent_before.unwrap_or(progress.sent), progress.sent]),
            must_commit: false,
            losses: BTreeMap::new(),
            saved_cursors: BTreeMap::new(),
            next_checked: 0,
            writer,
            tables,
            unloaded,
            scratch,
            writes_all: false,
            omitted_rows: None,
        })
    }

    /// Sends changes and loads, and commits if that is due. Returns whether there was anything to read.
    async fn round(&mut self) -> Result<bool, Fault> {
        let lsn = self.next_lsn().await?;
        self.writer.read_requests().await?;

        let is_first = self.sent_earlier.is_some();
        let changes = self.read_changes(lsn).await?;
        if changes.gaps.iter().any(|(table, _)| self.writer.has_uncommitted_writes(*table)) {
            self.writer.commit().await?;
        }
        let has_changes = self.send_changes(changes).await?;
        if std::mem::take(&mut self.must_commit) {
            self.writer.commit().await?;
        }
        if is_first {
            self.note_returned_tables();
            self.store_next_bases().await?;
        }
        let has_loaded = self.load_tables().await?;

        // A new connection can have found the end of a load, which the log does not know yet.
        let has_all_tables = self.unloaded.is_empty() && self.writer.connection.omitted.is_none();
        let lacks_commit = has_all_tables && self.writer.progress.committed.is_none();
        let has_read = has_changes || has_loaded || lacks_commit;
        self.report_state().await?;
        self.writer.end_round(has_read).await?;
        Ok(has_read || self.writer.is_awaited())
    }

    /// The tables that an earlier connection has omitted have got their changes now. The next commit records that.
    fn note_returned_tables(&mut self) {
        for table in 0..self.tables.len() {
            if self.tables[table].sent_up_to.is_some() && self.writer.tables.get(self.id(table)).is_behind {
                self.writer.note_written(table, 0);
            }
        }
    }

    /// Records that the target has the rows of the new inputs. The log gets that together with the position, because a
    /// connection at an earlier position still needs the difference.
    async fn store_next_bases(&mut self) -> Result<(), Fault> {
        if self.tables.iter().all(|table| table.next_basis.is_none()) {
            return Ok(());
        }

        self.writer.commit().await?;
        for table in 0..self.tables.len() {
            if self.tables[table].next_basis.take().is_some() {
                self.store_basis(table, LoadState::Complete);
            }
        }
        self.writer.save().await
    }

    /// Ends the connection if the next one should try the omitted tables.
    async fn retry_omitted_tables(&mut self) -> Result<(), Fault> {
        if self.writer.connection.omitted.as_ref().is_none_or(|omitted| Instant::now() < omitted.retry_at) {
            return Ok(());
        }
        self.writer.commit().await?;
        self.writer.save().await?;
        self.save_cursors().await?;
        Err(Fault::Incomplete)
    }

    /// Confirms the erasures whose rows the target no longer has.
    ///
    /// An erasure gives a view a new state. The sink has already corrected the target, with a load or with the difference.
    /// But a target outside this cluster can still have the earlier version of a parked row.
    async fn handle_erasures(&mut self) -> Result<(), Fault> {
        let Some(due) = self.writer.take_follow_ups() else { return Ok(()) };
        if self.writer.parking.has_rows_of(ONLY_TABLE) && due.rule(&self.shard).is_none() {
            return Ok(());
        }
        self.writer.commit().await?;

        // There is a rule only if the target is a topic of this cluster. It erases all values that the topic has now,
        // so every current row must be written again before the rule is proposed.
        let rule = due.rule(&self.shard);
        if rule.is_some() {
            self.writes_all = true;
            self.load_again(self.order.clone()).await?;
            self.writes_all = false;
        }

        self.writer.save().await?;
        due.propose(&self.shard, rule).await;
        Ok(())
    }

    async fn report_state(&mut self) -> Result<(), Fault> {
        let stopped = self.writer.connection.omitted.as_ref().map(|omitted| (omitted.state, omitted.reason.clone()));
        let problems = stopped.into_iter().chain(self.repeated_loss().map(|reason| (SinkState::Failed, reason)));
        if let Some((state, reason)) = problems.min_by_key(|(state, _)| *state != SinkState::Failed) {
            return self.writer.report(state, Some(reason)).await;
        }

        if let Some(table) = self.order.iter().find(|table| self.unloaded.contains(table)) {
            let reason = format!(
                "\"{}\" does not have all its rows yet, and the other tables continue without it; daybook.source_tables or \
                 daybook.views shows its progress",
                self.tables[*table].view.view.name()
            );
            return self.writer.report(SinkState::Waiting, Some(reason)).await;
        }

        self.omitted_rows.take_if(|(rows, counted)| *rows > 0 || counted.elapsed() >= COUNT_INTERVAL);
        let count = || self.tables.iter().map(|table| table.view.view.omitted_row_count()).sum();
        let (omitted, _) = *self.omitted_rows.get_or_insert_with(|| (count(), Instant::now()));
        let remark = (omitted > 0).then(|| {
            format!(
                "the target lacks rows of the input whose keys do not fit their columns in Daybook (rows: {omitted}); \
                 their table skips them, and daybook.table_errors lists them"
            )
        });
        self.writer.report(SinkState::Running, remark).await
    }

    fn id(&self, table: usize) -> &str {
        &self.writer.connection.tables[table].id
    }
}

/// Puts each table after those that it refers to, unless they form a cycle.
fn write_order(target: &dyn TargetGroup, tables: usize) -> Vec<usize> {
    let mut order = Vec::new();
    let mut visited = BTreeSet::new();

    // Each table on the path has the references that remain to be followed. The start refers to all tables.
    let mut path = vec![(None, Vec::from_iter((0..tables).rev()))];
    while let Some((table, references)) = path.last_mut() {
        match references.pop() {
            Some(next) if visited.insert(next) => path.push((Some(next), target.referenced_tables(next))),
            Some(_) => {}
            None => {
                order.extend(*table);
                path.pop();
            }
        }
    }
    order
}

fn basis_of(view: &KeyedView, connection: &Connection, table: usize) -> Basis {
    basis_with(view.identity(), view, connection, table)
}

/// Computes the basis for the view with this `identity`. It includes the option `format`, and the `labels`, which are
/// the names by which the target knows the table and its columns. Without a load after their change, unchanged rows
/// would keep the earlier format or names.
pub(crate) fn basis_with(identity: u64, view: &KeyedView, connection: &Connection, table: usize) -> Basis {
    let format = connection.options.text("format").unwrap_or_default();
    let notation = format!("{format}{}", connection.tables[table].labels);
    let input = xxhash_rust::xxh3::xxh3_64_with_seed(notation.as_bytes(), identity);
    Basis { input, columns: view.columns_version(), reloads: connection.reloads }
}

/// Repeats `read` until `view` has reached what it needs.
pub(crate) async fn when_readable<T>(
    view: &ViewHandle,
    mut read: impl FnMut() -> Result<T, SnapshotError>,
) -> Result<T, Fault> {
    let mut progress: Option<watch::Receiver<Lsn>> = None;
    loop {
        match (read(), &mut progress) {
            // This also wakes an idle view, which advances only on request.
            (Err(SnapshotError::NotYet { .. }), None) => progress = Some(view.lsn()),
            (Err(SnapshotError::NotYet { .. }), Some(progress)) => {
                let _ = tokio::time::timeout(VIEW_INTERVAL, progress.changed()).await;
            }
            (result, _) => return Ok(result?),
        }
    }
}
