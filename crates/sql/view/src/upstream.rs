//! Reads the stored results of other materialized views (decision 75).
//!
//! A dependent follows the change history of an upstream view while that continues what it has consumed. After anything
//! else (a start, a long delay, a copied state, a replacement) it compares the consumed rows with a snapshot. So an upstream
//! view never waits or keeps anything for its dependents, and their checkpoints are independent.

mod consumed;
mod pass;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{LogicalPlan, TableScan};
use daybook_dataflow::{Input, Source, SourceId, ZBatch};
use daybook_kv::Tables;
use daybook_types::Lsn;

use self::consumed::ConsumedRows;
use crate::change_history::Change;
use crate::difference::{difference, encoded};
use crate::error::SnapshotError;
use crate::names::StoredResult;
use crate::row_codec::RowCodec;
use crate::runner::{RunError, Runner};
use crate::shared::{Published, Shared};
use crate::snapshot::Snapshot;
use crate::step::{Goal, Live, Step, cannot_encode, state_failed};

/// Another view's result, as a plan sees it.
#[derive(Clone, Debug)]
pub(crate) struct ViewInput {
    /// The name in the query.
    pub name: String,
    /// All columns are nullable, because they can become so when that view is replaced.
    pub table: Arc<dyn TableProvider>,
    pub key: Option<Vec<String>>,
    /// The columns that the plan reads.
    pub read: SchemaRef,
}

pub(crate) struct Upstream {
    input: ViewInput,
    /// For the columns that the plan reads.
    codec: Arc<RowCodec>,
    pub consumed: ConsumedRows,
    /// The history whose rows at the dependent's LSN equal `consumed`.
    followed: Option<History>,
    /// The input of the next step.
    next: Option<(History, Feed)>,
}

/// Identifies an uninterrupted sequence of changes.
struct History {
    view: Arc<Shared>,
    /// A view gets a new codec whenever it opens its state.
    opening: Arc<RowCodec>,
    copies: u64,
}

enum Feed {
    Changes(Vec<Arc<Change>>),
    Snapshots(Box<[Snapshot; 2]>),
}

impl ViewInput {
    /// `None` if `plan` does not scan the result.
    pub fn of(name: String, result: StoredResult, plan: &LogicalPlan) -> datafusion::common::Result<Option<Self>> {
        let schema = result.table.schema();
        let input = Self { name, table: result.table, key: result.key, read: Arc::clone(&schema) };

        let mut columns = None::<BTreeSet<usize>>;
        plan.apply(|node| {
            if let LogicalPlan::TableScan(scan) = node
                && input.is_read_by(scan)
            {
                let all = || (0..schema.fields().len()).collect();
                columns.get_or_insert_default().extend(scan.projection.clone().unwrap_or_else(all));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;

        let Some(columns) = columns else { return Ok(None) };
        Ok(Some(Self { read: Arc::new(schema.project(&Vec::from_iter(columns))?), ..input }))
    }

    pub fn is_read_by(&self, scan: &TableScan) -> bool {
        source_as_provider(&scan.source).is_ok_and(|table| Arc::ptr_eq(&table, &self.table))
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

impl Upstream {
    pub fn open_all(runner: &Runner, tables: &Tables) -> Result<Vec<Self>, RunError> {
        let open = |(number, input): (usize, &ViewInput)| {
            let consumed = ConsumedRows::new(tables.table(&format!("consumed {number}")).map_err(state_failed)?);
            let codec = Arc::new(RowCodec::new(Arc::clone(&input.read), None).map_err(cannot_encode)?);
            Ok(Self { input: input.clone(), codec, consumed, followed: None, next: None })
        };
        runner.compiled.views.iter().enumerate().map(open).collect()
    }

    /// The changes of `view` after `from` and up to `to`, if they continue the consumed rows.
    fn changes(&self, view: &Shared, kept: &Published, from: Lsn, to: Lsn) -> Option<Vec<Arc<Change>>> {
        let followed = self.followed.as_ref().filter(|_| kept.is_exact)?;
        if !Arc::ptr_eq(&followed.opening, &kept.codec) || followed.copies != view.copies.load(Ordering::Acquire) {
            return None;
        }

        Some(kept.window.after(from).ok()?.take_while(|change| change.lsn <= to).cloned().collect())
    }

    /// The input for a step from `from` to `to`. `None` if `view` cannot be read at `to`.
    fn feed(&self, view: &Arc<Shared>, from: Lsn, to: Lsn) -> Result<Option<(History, Feed)>, RunError> {
        let guard = view.kept.read();
        let is_readable = |kept: &&Published| kept.is_exact && to <= kept.lsn && kept.window.after(to).is_ok();
        let Some(kept) = guard.as_ref().filter(is_readable) else { return Ok(None) };

        let copies = view.copies.load(Ordering::Acquire);
        let history = History { view: Arc::clone(view), opening: Arc::clone(&kept.codec), copies };
        if let Some(changes) = self.changes(view, kept, from, to) {
            return Ok(Some((history, Feed::Changes(changes))));
        }
        drop(guard);

        self.check_columns(view)?;
        let (Ok(first), Ok(second)) = (view.snapshot(Some(to)), view.snapshot(Some(to))) else { return Ok(None) };
        Ok(Some((history, Feed::Snapshots(Box::new([first, second])))))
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
        Err(RunError::Stalled("a view that it reads now has other columns or another key; create it again".to_owned()))
    }
}

impl Live<'_> {
    /// Passes the prepared input of each upstream view to the dataflow.
    pub fn read_upstreams(&mut self, goal: Goal<'_>, step: &mut Step) -> Result<(), RunError> {
        for number in 0..self.views.len() {
            let Some((history, feed)) = self.views[number].next.take() else { continue };
            let (codec, runner) = (Arc::clone(&self.views[number].codec), self.runner);

            match feed {
                Feed::Changes(changes) => {
                    for change in changes.iter().filter(|change| !change.batch.is_empty()) {
                        let rows = with_columns(&change.batch.rows, codec.schema())?;
                        self.consume(number, ZBatch { rows, weights: change.batch.weights.clone() }, goal, step)?;
                    }
                }
                Feed::Snapshots(snapshots) => {
                    let narrow = |rows: Result<RecordBatch, SnapshotError>| match rows {
                        _ if runner.is_stopping() => Err(RunError::Stopped),
                        Ok(rows) => with_columns(&rows, codec.schema()),
                        Err(error) => Err(RunError::Blocked(error.to_string())),
                    };
                    if !self.is_exact {
                        step.of += history.view.kept.read().as_ref().map_or(0, |kept| kept.result.count());
                    }

                    let (old, new) = (self.views[number].consumed.scan(), (*snapshots).map(|rows| rows.map(narrow)));
                    difference(&codec, old, new, |change| self.consume(number, change, goal, step))?;
                }
            }
            self.views[number].followed = Some(history);
        }
        Ok(())
    }

    fn consume(&mut self, number: usize, change: ZBatch, goal: Goal<'_>, step: &mut Step) -> Result<(), RunError> {
        // The upstream view was corrected, so the rows that were published for this LSN are wrong too.
        if self.is_exact && goal.cut.lsn <= self.position.lsn {
            self.publish_part(goal, step)?;
            self.runner.shared.copies.fetch_add(1, Ordering::AcqRel);
        }

        let upstream = &mut self.views[number];
        for (row, weight) in encoded(&upstream.codec, &change.rows)?.into_iter().zip(&change.weights) {
            step.input_bytes += row.len();
            upstream.consumed.add(row, *weight);
        }
        self.is_dirty = true;
        (step.records, step.done) = (step.records + change.len(), step.done + change.len() as u64);

        let change = ZBatch { rows: with_columns(&change.rows, &upstream.input.table.schema())?, ..change };
        step.inputs.push((SourceId(self.inputs.len() + number), Input::Changes(change)));
        if self.is_chunk_full(step) {
            self.step_dataflow(goal, step)?;
            self.publish_if_large(goal, step)?;
        }
        Ok(())
    }

    /// The size of the consumed rows, or of the records of a table, that are not stored yet.
    pub fn consumed_bytes(&self) -> usize {
        let of_table = self.table.as_ref().map_or(0, |table| table.lock().dirty_bytes());
        of_table + self.views.iter().map(|upstream| upstream.consumed.dirty_bytes).sum::<usize>()
    }
}

pub(crate) fn key_names(schema: &SchemaRef, key: Option<&[usize]>) -> Option<Vec<String>> {
    Some(key?.iter().map(|column| schema.field(*column).name().clone()).collect())
}

/// Selects columns by name. Those that `rows` lacks are NULL.
fn with_columns(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, RunError> {
    let count = rows.num_rows();
    let column = |field: &FieldRef| {
        rows.column_by_name(field.name()).cloned().unwrap_or_else(|| new_null_array(field.data_type(), count))
    };

    let options = RecordBatchOptions::new().with_row_count(Some(count));
    RecordBatch::try_new_with_options(Arc::clone(schema), schema.fields().iter().map(column).collect(), &options)
        .map_err(cannot_encode)
}
