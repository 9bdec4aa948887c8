//! Reads the stored rows of tables and of other materialized views (decisions 75 and 177).
//!
//! A view follows the changes of an input while they continue what it has consumed. It holds those of a table, so they do
//! after a restart too. If they do not, a view that reads only stored rows is built again. A view that also reads a topic
//! cannot be, so it stores the consumed rows and compares them with a snapshot. It does the same for each view that it reads,
//! because that view can be replaced.

mod consumed;
mod pass;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{LogicalPlan, TableScan};
use daybook_dataflow::{Source, SourceId, ZBatch};
use daybook_kv::{Tables, TablesBatch};
use daybook_relation::Relation;
use daybook_types::Lsn;

use self::consumed::ConsumedRows;
pub(crate) use self::pass::{Span, before};
use crate::change_history::Piece;
use crate::difference::{difference, encoded};
use crate::error::SnapshotError;
use crate::live::Phase;
use crate::names::StoredResult;
use crate::row_codec::RowCodec;
use crate::runner::{RunError, Runner};
use crate::shared::{Published, Shared};
use crate::sink_input::nullable;
use crate::snapshot::Snapshot;
use crate::step::{cannot_encode, state_failed};

/// A view takes a checkpoint after it has consumed this much of a table, so that the table need not hold these changes.
const HELD_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Another view's result or the rows of a table, as a plan sees them.
#[derive(Clone, Debug)]
pub(crate) struct ViewInput {
    /// The name in the query.
    pub name: String,
    /// All columns are nullable, because they can become so when that view is replaced.
    pub table: Arc<dyn TableProvider>,
    pub key: Option<Vec<String>>,
    /// The columns that the plan reads.
    pub read: SchemaRef,
    /// `None` for a view.
    pub relation: Option<Arc<Relation>>,
}

/// The materialized views and the tables whose stored rows a view reads.
pub(crate) struct Upstreams {
    all: Vec<Upstream>,
    /// The last LSN at which all of them were asked to end a step.
    awaited: Lsn,
}

struct Upstream {
    input: ViewInput,
    /// For the columns that the plan reads.
    codec: Arc<RowCodec>,
    /// `None` for a table, if the view can be built again.
    consumed: Option<ConsumedRows>,
    /// For a table, the history whose changes were consumed.
    history: Option<u64>,
    /// The size of the changes since the last checkpoint.
    held_bytes: usize,
    /// The history whose rows at the dependent's LSN equal `consumed`.
    followed: Option<History>,
}

/// Identifies an uninterrupted sequence of changes.
pub(crate) struct History {
    view: Arc<Shared>,
    /// A view gets a new codec whenever it opens its state.
    opening: Arc<RowCodec>,
    copies: u64,
    of_table: Option<u64>,
}

/// The input of one step from one upstream relation.
pub(crate) struct Feed {
    history: History,
    rows: FeedRows,
}

/// A feed with all that is needed to read it, so that the view can change meanwhile.
pub(crate) struct Reading {
    feed: Feed,
    codec: Arc<RowCodec>,
    /// The consumed rows, if the feed is compared with them.
    old: Option<Box<dyn Iterator<Item = Result<(Bytes, i64), RunError>>>>,
}

enum FeedRows {
    Changes(Vec<Piece>),
    Snapshots(Box<[Snapshot; 2]>),
}

impl ViewInput {
    /// `None` if `plan` does not scan the result.
    pub fn of(name: String, result: StoredResult, plan: &LogicalPlan) -> datafusion::common::Result<Option<Self>> {
        let read = result.table.schema();
        Self { name, table: result.table, key: result.key, read, relation: None }.in_plan(plan)
    }

    /// The same for a table with keys.
    pub fn of_table(
        name: String,
        relation: Arc<Relation>,
        plan: &LogicalPlan,
    ) -> datafusion::common::Result<Option<Self>> {
        let (read, key) = (nullable(relation.schema()), key_names(relation.schema(), relation.key_columns()));
        Self { name, table: Arc::new(EmptyTable::new(Arc::clone(&read))), key, read, relation: Some(relation) }
            .in_plan(plan)
    }

    fn in_plan(self, plan: &LogicalPlan) -> datafusion::common::Result<Option<Self>> {
        let schema = self.table.schema();
        let mut columns = None::<BTreeSet<usize>>;
        plan.apply(|node| {
            if let LogicalPlan::TableScan(scan) = node
                && self.is_read_by(scan)
            {
                let all = || (0..schema.fields().len()).collect();
                columns.get_or_insert_default().extend(scan.projection.clone().unwrap_or_else(all));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;

        let Some(columns) = columns else { return Ok(None) };
        Ok(Some(Self { read: Arc::new(schema.project(&Vec::from_iter(columns))?), ..self }))
    }

    pub fn is_read_by(&self, scan: &TableScan) -> bool {
        match &self.relation {
            Some(relation) => crate::names::Input::of(scan).is_some_and(|scanned| scanned.id() == relation.id()),
            None => source_as_provider(&scan.source).is_ok_and(|table| Arc::ptr_eq(&table, &self.table)),
        }
    }

    pub fn source(&self, id: SourceId) -> Source {
        let schema = self.table.schema();
        let key = self.key.as_ref().and_then(|key| key.iter().map(|name| schema.index_of(name).ok()).collect());
        Source { id, keyed: false, append_only: false, key, event_time: None, is_event_topic: false }
    }

    /// Identifies the encoding of the consumed rows.
    pub fn layout(&self) -> String {
        let column =
            |field: &FieldRef| format!("{}\0{}\0", field.name(), daybook_dataflow::type_digest(field.data_type()));
        self.read.fields().iter().map(column).collect()
    }
}

impl Upstreams {
    /// `histories` are those of the last checkpoint.
    pub fn open(runner: &Runner, tables: &Tables, histories: Option<Bytes>) -> Result<Self, RunError> {
        let mut histories = histories.unwrap_or_default();
        let open = |(number, input): (usize, &ViewInput)| {
            let keeps_rows = input.relation.is_none() || !runner.compiled.inputs.is_empty();
            let table = keeps_rows.then(|| tables.table(&format!("consumed {number}"))).transpose();
            Ok(Upstream {
                input: input.clone(),
                codec: Arc::new(RowCodec::new(Arc::clone(&input.read), None).map_err(cannot_encode)?),
                consumed: table.map_err(state_failed)?.map(ConsumedRows::new),
                history: histories.try_get_u64().ok().filter(|history| *history != 0),
                held_bytes: 0,
                followed: None,
            })
        };
        let all = runner.compiled.views.iter().enumerate().map(open).collect::<Result<_, RunError>>()?;
        Ok(Self { all, awaited: Lsn(0) })
    }

    /// The caller must commit `batch`, or drop this value.
    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), RunError> {
        for upstream in &mut self.all {
            upstream.held_bytes = 0;
            upstream.consumed.iter_mut().try_for_each(|consumed| consumed.commit_into(batch))?;
        }
        Ok(())
    }

    /// In the middle of a step, the view has a part of some changes, and so continues no history.
    pub fn encode_histories(&self, phase: Phase) -> Vec<u8> {
        let histories = self.all.iter().map(|upstream| upstream.history.filter(|_| phase.is_exact()).unwrap_or(0));
        histories.flat_map(u64::to_be_bytes).collect()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the view stores the rows that it has consumed from each of them.
    pub fn keep_all_rows(&self) -> bool {
        self.all.iter().all(|upstream| upstream.consumed.is_some())
    }

    /// The size of the consumed rows that are not stored yet.
    pub fn dirty_bytes(&self) -> usize {
        self.all.iter().flat_map(|upstream| &upstream.consumed).map(|rows| rows.dirty_bytes).sum()
    }

    pub fn hold_many_changes(&self) -> bool {
        self.all.iter().any(|upstream| upstream.held_bytes > HELD_BYTES_MAX)
    }

    /// The input of each for a step from `from` to `to`. `None` if one cannot be read at `to`.
    pub fn feeds(&self, spans: &[Span], from: Lsn, to: Lsn) -> Result<Option<Vec<Feed>>, RunError> {
        self.all.iter().zip(spans).map(|(upstream, span)| upstream.feed(&span.view, from, to)).collect()
    }

    pub fn begin_reading(&self, number: usize, feed: Feed) -> Reading {
        let upstream = &self.all[number];
        let compared = upstream.consumed.as_ref().filter(|_| matches!(feed.rows, FeedRows::Snapshots(_)));
        let old = compared.map(|rows| Box::new(rows.scan()) as Box<dyn Iterator<Item = _>>);
        Reading { feed, codec: Arc::clone(&upstream.codec), old }
    }

    pub fn add_held_bytes(&mut self, number: usize, bytes: usize) {
        self.all[number].held_bytes += bytes;
    }

    /// Records a change from [`Reading::run`], and returns it with the columns that the dataflow expects.
    pub fn consume(&mut self, number: usize, change: ZBatch) -> Result<ZBatch, RunError> {
        let upstream = &mut self.all[number];
        if let Some(consumed) = &mut upstream.consumed {
            let rows = encoded(&upstream.codec, &change.rows)?;
            rows.into_iter().zip(&change.weights).for_each(|(row, weight)| consumed.add(row, *weight));
        }
        Ok(ZBatch { rows: with_columns(&change.rows, &upstream.input.table.schema())?, ..change })
    }

    /// Returns whether the next checkpoint has to store another history.
    pub fn end_reading(&mut self, number: usize, history: History) -> bool {
        let upstream = &mut self.all[number];
        let has_changed = std::mem::replace(&mut upstream.history, history.of_table) != history.of_table;
        upstream.followed = Some(history);
        has_changed
    }
}

impl Feed {
    /// Whether a step from `from` to `to` with this input passes LSNs at which the input has changed.
    pub fn skips_lsns(&self, from: Lsn, to: Lsn) -> bool {
        match &self.rows {
            FeedRows::Changes(changes) => changes.iter().any(|change| change.skips_lsns || change.lsn < to),
            FeedRows::Snapshots(_) => from < before(to),
        }
    }

    /// The number of rows that are compared.
    pub fn snapshot_rows(&self) -> u64 {
        match self.rows {
            FeedRows::Changes(_) => 0,
            FeedRows::Snapshots(_) => self.history.view.kept.read().as_ref().map_or(0, |kept| kept.result.count()),
        }
    }
}

impl Reading {
    /// Passes each change to `consume`, with the size that the upstream relation holds for it.
    pub fn run(
        self,
        runner: &Runner,
        mut consume: impl FnMut(ZBatch, usize) -> Result<(), RunError>,
    ) -> Result<History, RunError> {
        let Self { feed: Feed { history, rows }, codec, old } = self;
        match rows {
            FeedRows::Changes(changes) => {
                for piece in changes.iter().filter(|piece| !piece.is_empty) {
                    let change = history.view.load(piece)?;
                    let held_bytes = if history.view.is_table { change.batch.rows.get_array_memory_size() } else { 0 };

                    let rows = with_columns(&change.batch.rows, codec.schema())?;
                    consume(ZBatch { rows, weights: change.batch.weights.clone() }, held_bytes)?;
                }
            }
            FeedRows::Snapshots(snapshots) => {
                let narrow = |rows: Result<RecordBatch, SnapshotError>| match rows {
                    _ if runner.is_stopping() => Err(RunError::Stopped),
                    Ok(rows) => with_columns(&rows, codec.schema()),
                    Err(error) if history.view.is_table => Err(RunError::Reopen(error.to_string())),
                    Err(error) => Err(RunError::Blocked(error.to_string())),
                };
                let new = (*snapshots).map(|rows| rows.map(narrow));
                difference(&codec, old.into_iter().flatten(), new, |change| consume(change, 0))?;
            }
        }
        Ok(history)
    }
}

impl Upstream {
    /// The changes of `view` after `from` and up to `to`, if they continue the consumed rows.
    fn changes(&self, view: &Shared, kept: &Published, from: Lsn, to: Lsn) -> Option<Vec<Piece>> {
        let continues = match &kept.table {
            Some(table) => self.history == Some(table.identity.history),
            None => self.is_following(kept) && self.followed.as_ref()?.copies == view.copies.load(Ordering::Acquire),
        };
        if !continues || !kept.is_readable(&view.shard) {
            return None;
        }
        Some(kept.window.pieces_after(from).ok()?.take_while(|piece| piece.lsn <= to).collect())
    }

    /// Whether the last step has read the same opening of the state.
    fn is_following(&self, kept: &Published) -> bool {
        self.followed.as_ref().is_some_and(|followed| Arc::ptr_eq(&followed.opening, &kept.codec))
    }

    /// The input for a step from `from` to `to`. `None` if `view` cannot be read at `to`.
    fn feed(&self, view: &Arc<Shared>, from: Lsn, to: Lsn) -> Result<Option<Feed>, RunError> {
        let guard = view.kept.read();
        let is_readable =
            |kept: &&Published| kept.is_readable(&view.shard) && to <= kept.lsn && kept.window.pieces_after(to).is_ok();
        let Some(kept) = guard.as_ref().filter(is_readable) else { return Ok(None) };
        if !self.is_following(kept) {
            self.check_columns(view)?;
        }

        let copies = view.copies.load(Ordering::Acquire);
        let of_table = kept.table.as_ref().map(|table| table.identity.history);
        let history = History { view: Arc::clone(view), opening: Arc::clone(&kept.codec), copies, of_table };
        if let Some(changes) = self.changes(view, kept, from, to) {
            return Ok(Some(Feed { history, rows: FeedRows::Changes(changes) }));
        }
        drop(guard);

        if self.consumed.is_none() && self.history.is_some() {
            let cause = match self.history == of_table {
                true => "no longer has the changes after the position of the view",
                false => "was erased, altered or built again",
            };
            return Err(RunError::Reload(format!("table \"{}\" {cause}", view.name())));
        }

        let (Ok(first), Ok(second)) = (view.snapshot(Some(to)), view.snapshot(Some(to))) else { return Ok(None) };
        // The table can have been written again since the lock was released.
        Ok(view
            .is_opened_with(&history.opening)
            .then(|| Feed { history, rows: FeedRows::Snapshots(Box::new([first, second])) }))
    }

    /// A materialized view is planned again when its input changes in this way, but a subscription is not.
    fn check_columns(&self, view: &Shared) -> Result<(), RunError> {
        let ViewInput { key, read, .. } = &self.input;
        let exists = |field: &FieldRef| {
            view.schema.field_with_name(field.name()).is_ok_and(|found| found.data_type() == field.data_type())
        };
        let uses_key = key.as_ref().is_some_and(|key| key.iter().all(|name| read.index_of(name).is_ok()));

        if read.fields().iter().all(exists) && (!uses_key || *key == key_names(&view.schema, view.key.as_deref())) {
            return Ok(());
        }
        let kind = view.kind();
        Err(RunError::Stalled(format!("a {kind} that it reads now has other columns or another key; create it again")))
    }
}

pub(crate) fn key_names(schema: &SchemaRef, key: Option<&[usize]>) -> Option<Vec<String>> {
    Some(key?.iter().map(|column| schema.field(*column).name().clone()).collect())
}

/// Selects columns by name. Those that `rows` lacks are NULL.
pub(crate) fn with_columns(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, RunError> {
    let count = rows.num_rows();
    let column = |field: &FieldRef| {
        rows.column_by_name(field.name()).cloned().unwrap_or_else(|| new_null_array(field.data_type(), count))
    };

    let options = RecordBatchOptions::new().with_row_count(Some(count));
    RecordBatch::try_new_with_options(Arc::clone(schema), schema.fields().iter().map(column).collect(), &options)
        .map_err(cannot_encode)
}
