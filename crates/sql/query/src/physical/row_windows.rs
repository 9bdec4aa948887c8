//! Computes `row_number`, `rank`, `dense_rank`, `lag` and `lead` for a whole batch at once.
//!
//! DataFusion's operator keeps a state for each partition of a window, and computes one value at a time. With many small
//! partitions, such as the events of each session, that takes several times as long as the sort before it. These functions
//! ignore their frame, and depend only on where the partitions and their peers begin.
//!
//! The input is sorted. The operator keeps the last rows that it has returned, for `lag`, and holds back the last ones that
//! it has received, for `lead`.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{concat_batches, is_not_null, partition, take};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::window::{StandardWindowExpr, WindowExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowUDFExpr};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties};
use futures::{StreamExt, TryStreamExt, stream};

type Plan = Arc<dyn ExecutionPlan>;
type Value = Arc<dyn PhysicalExpr>;

/// The rows within this distance are copied again for each batch.
const OFFSET_MAX: u64 = 256;

/// `EXPLAIN` shows it as the operator that it replaces.
#[derive(Debug)]
struct RowWindowExec {
    replaced: Plan,
    input: Plan,
    window: Arc<Window>,
}

#[derive(Debug)]
struct Window {
    partition_keys: Vec<Value>,
    /// The keys of the partitions, and those of the order.
    peer_keys: Vec<Value>,
    calls: Vec<Call>,
    schema: SchemaRef,
}

#[derive(Debug)]
enum Call {
    RowNumber,
    Rank,
    DenseRank,
    /// `lead`, or `lag` with a negative offset.
    Shifted {
        value: Value,
        offset: isize,
        default: ScalarValue,
    },
}

/// The progress of one thread.
struct Progress {
    window: Arc<Window>,
    kept: RecordBatch,
    /// How many of the `kept` rows were returned. It is 0 only before the first row.
    returned: usize,
    /// Of the last returned row.
    ranks: Ranks,
}

#[derive(Clone, Copy, Default)]
struct Ranks {
    row_number: u64,
    rank: u64,
    dense_rank: u64,
}

/// Replaces the operators of a finished plan that have only these functions.
pub(super) fn replace(plan: Plan) -> Result<Plan> {
    let changed = plan.transform_up(|node| {
        let Some(window) = node.downcast_ref().and_then(Window::of) else { return Ok(Transformed::no(node)) };
        let input = Arc::clone(node.children()[0]);
        Ok(Transformed::yes(Arc::new(RowWindowExec { replaced: node, input, window: Arc::new(window) }) as Plan))
    });
    Ok(changed?.data)
}

impl Window {
    fn of(operator: &BoundedWindowAggExec) -> Option<Self> {
        let first = operator.window_expr().first().filter(|_| operator.input_order_mode == InputOrderMode::Sorted)?;
        let partition_keys = first.partition_by().to_vec();
        let order = first.order_by().iter().map(|key| Arc::clone(&key.expr));
        let peer_keys = Vec::from_iter(partition_keys.iter().cloned().chain(order));

        // Some rows are evaluated for two batches.
        let is_alike = |call: &Arc<dyn WindowExpr>| {
            call.partition_by() == first.partition_by()
                && call.order_by() == first.order_by()
                && !call.expressions().iter().chain(&peer_keys).any(is_volatile)
        };
        let calls = operator.window_expr().iter().map(|call| Call::of(&**call).filter(|_| is_alike(call)));
        let calls = calls.collect::<Option<_>>()?;
        Some(Self { partition_keys, peer_keys, calls, schema: operator.schema() })
    }

    /// The smallest and the largest distance to a row that a call reads. The previous row shows where partitions begin.
    fn offsets(&self) -> (isize, isize) {
        let offset = |call: &Call| if let Call::Shifted { offset, .. } = call { *offset } else { 0 };
        self.calls.iter().map(offset).fold((-1, 0), |(min, max), own| (min.min(own), max.max(own)))
    }
}

impl Call {
    fn of(call: &dyn WindowExpr) -> Option<Self> {
        let function = call.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
        let function = function.as_any().downcast_ref::<WindowUDFExpr>()?;
        let constant = |value: &Value| Some(value.downcast_ref::<Literal>()?.value().clone());
        let sign = match function.fun().name() {
            _ if function.is_reversed() || function.ignore_nulls() => return None,
            "row_number" => return Some(Self::RowNumber),
            "rank" => return Some(Self::Rank),
            "dense_rank" => return Some(Self::DenseRank),
            "lag" => -1,
            "lead" => 1,
            _ => return None,
        };

        let offset = function.args().get(1).map_or(Some(1_i64.into()), constant)?;
        let offset = i64::try_from(offset).ok().filter(|offset| offset.unsigned_abs() <= OFFSET_MAX)?;
        let data_type = call.field().ok()?.data_type().clone();
        let default = function.args().get(2).map_or(Some(ScalarValue::Null), constant)?.cast_to(&data_type).ok()?;
        Some(Self::Shifted { value: call.expressions().into_iter().next()?, offset: sign * offset as isize, default })
    }
}

impl Progress {
    /// Takes the next rows, or `None` at the end. Returns those whose results are known.
    fn advance(&mut self, next: Option<RecordBatch>) -> Result<RecordBatch> {
        let (back, ahead) = self.window.offsets();
        let held_back = if next.is_some() { ahead as usize } else { 0 };
        let rows = concat_batches(&self.kept.schema(), [&self.kept].into_iter().chain(&next))?;
        let ready = self.returned..rows.num_rows().saturating_sub(held_back).max(self.returned);

        let partitions = runs(&self.window.partition_keys, &rows)?;
        let has_ranks = self.window.calls.iter().any(|call| matches!(call, Call::Rank | Call::DenseRank));
        let peers = if has_ranks { runs(&self.window.peer_keys, &rows)? } else { Vec::new() };
        let ranks = self.ranks_of(ready.clone(), &partitions, &peers);

        let mut columns = rows.slice(ready.start, ready.len()).columns().to_vec();
        for call in &self.window.calls {
            let numbers =
                |of: fn(&Ranks) -> u64| Arc::new(UInt64Array::from_iter_values(ranks.iter().map(of))) as ArrayRef;
            columns.push(match call {
                Call::RowNumber => numbers(|ranks| ranks.row_number),
                Call::Rank => numbers(|ranks| ranks.rank),
                Call::DenseRank => numbers(|ranks| ranks.dense_rank),
                Call::Shifted { value, offset, default } => {
                    let values = value.evaluate(&rows)?.into_array(rows.num_rows())?;
                    shifted(&values, &sources(&partitions, *offset).slice(ready.start, ready.len()), default)?
                }
            });
        }

        let first_kept = ready.end.saturating_sub(back.unsigned_abs());
        self.kept = rows.slice(first_kept, rows.num_rows() - first_kept);
        self.returned = ready.end - first_kept;
        Ok(RecordBatch::try_new(Arc::clone(&self.window.schema), columns)?)
    }

    fn ranks_of(&mut self, rows: Range<usize>, partitions: &[Range<usize>], peers: &[Range<usize>]) -> Vec<Ranks> {
        let starts = |runs: &[Range<usize>]| {
            let starts = runs.iter().map(|run| run.start).filter(|start| *start >= rows.start);
            Vec::from_iter(starts).into_iter().peekable()
        };
        let mut partitions = starts(partitions);
        let mut peers = starts(peers);

        let ranks = rows.clone().map(|row| {
            if partitions.next_if_eq(&row).is_some() {
                self.ranks = Ranks::default();
            }
            self.ranks.row_number += 1;
            if peers.next_if_eq(&row).is_some() {
                self.ranks.rank = self.ranks.row_number;
                self.ranks.dense_rank += 1;
            }
            self.ranks
        });
        ranks.collect()
    }
}

/// The ranges of adjacent `rows` with equal `keys`.
fn runs(keys: &[Value], rows: &RecordBatch) -> Result<Vec<Range<usize>>> {
    let keys = keys.iter().map(|key| key.evaluate(rows)?.into_array(rows.num_rows())).collect::<Result<Vec<_>>>()?;
    Ok(if keys.is_empty() { Vec::from_iter(Some(0..rows.num_rows())) } else { partition(&keys)?.ranges() })
}

/// For each row, the row at `offset` in its partition, or NULL.
fn sources(partitions: &[Range<usize>], offset: isize) -> UInt32Array {
    let source = |row: usize, own: &Range<usize>| row.checked_add_signed(offset).filter(|other| own.contains(other));
    partitions.iter().flat_map(|own| own.clone().map(move |row| source(row, own).map(|other| other as u32))).collect()
}

fn shifted(values: &ArrayRef, sources: &UInt32Array, default: &ScalarValue) -> Result<ArrayRef> {
    let taken = take(values, sources, None)?;
    if default.is_null() { Ok(taken) } else { Ok(zip(&is_not_null(sources)?, &taken, &default.to_scalar()?)?) }
}

impl DisplayAs for RowWindowExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.replaced.fmt_as(format, f)
    }
}

impl ExecutionPlan for RowWindowExec {
    fn name(&self) -> &str {
        self.replaced.name()
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.replaced.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        let input = children.swap_remove(0);
        Ok(Arc::new(Self { replaced: Arc::clone(&self.replaced), input, window: Arc::clone(&self.window) }))
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Value) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.replaced.apply_expressions(visit)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let kept = RecordBatch::new_empty(self.input.schema());
        let mut progress = Progress { window: Arc::clone(&self.window), kept, returned: 0, ranks: Ranks::default() };

        let input = self.input.execute(partition, context)?.map_ok(Some).chain(stream::iter([Ok(None)]));
        let rows = input.map(move |next| progress.advance(next?));
        let rows = rows.try_filter(|rows| std::future::ready(rows.num_rows() > 0));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
