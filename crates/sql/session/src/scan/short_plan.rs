//! The executor for few rows. A *short plan* runs a query without a physical plan of DataFusion.
//!
//! A physical plan contains the read position and the values of the parameters, so each execution needs its own. Building
//! one takes much longer than reading a few rows. A [`ShortPlan`] contains nothing of one execution.
//!
//! ```sql
//! SELECT c.name, sum(i.price) FROM orders o JOIN customers c ON c.id = o.customer JOIN items i ON i.order_id = o.id
//! WHERE o.id = $1 GROUP BY c.name
//! ```
//!
//! This reads one order by its key (`read`). Each `join` then passes the keys of the rows so far to its other side, which
//! gets them like a parameter. `grouping` computes the sum. Every *node* returns one batch, and the nodes run in the order
//! of the plan. So an expression gets only the rows that a row policy below it allows.
//!
//! - `compile` turns a logical plan into nodes, and tells each which of its rows are wanted.
//! - `read` has the stored relations, and `given_rows` the rows that are in memory already.
//! - `first_rows` sorts and limits, and ends an ordered read early.
//! - `expression` filters and projects, and `subquery` runs a subquery for each outer row.
//! - `join`, `grouping`, `window` and `row_sets` have the other operators. `row_order` compares their rows.
//!
//! An execution has a budget of rows. When that is spent, or anything fails, it *gives up* with a [`Refusal`], and the
//! caller runs the physical plan, which reports the error if there is one.
//!
//! Invariant: a short plan has had no effect when it gives up. A volatile function such as `nextval` can only be in the
//! last projections, which [`ShortRows::finish`] computes, and whose errors are those of the query.

mod compile;
mod expression;
mod first_rows;
mod given_rows;
mod grouping;
mod join;
mod nearest;
mod read;
mod refusal;
mod row_order;
mod row_sets;
mod subquery;
mod window;

use std::fmt::Debug;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::{DataFusionError, ScalarValue};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_query::{NestedPlan, QueryContext, TimeCondition, check_interruption};
use daybook_types::Lsn;
use daybook_view::LOOKUP_ROWS_MAX;

use self::compile::{Compiler, ROWS_OF_PAGE, has_expression};
use self::first_rows::Prefix;
pub(crate) use self::refusal::Refusal;
use self::subquery::Query;
use crate::context::engine_context::EngineContext;
use crate::context::read_at::ReadAt;
use crate::context::settings::Settings;
use crate::scan::computed::Computed;

/// The budget of one execution: the rows that it reads, and that its joins make.
const ROWS_MAX: usize = LOOKUP_ROWS_MAX;
/// How often an execution waits for a table, and begins again.
const WAITS_MAX: usize = 8;

type Outcome<T> = Result<T, Refusal>;

/// A compiled query of few rows. It does not check privileges.
#[derive(Debug)]
pub(crate) struct ShortPlan {
    /// The types of `$1`, `$2`, …
    parameters: Vec<DataType>,
    /// The type of `now()`, if its value follows the parameters.
    clock: Option<DataType>,
    query: Query,
    /// The projections that can have effects, in the order in which they run.
    effects: Vec<Projection>,
    slots: Slots,
    /// Whether it reads a table or a view by a key or an index.
    pub uses_keys: bool,
}

/// Where and for which session a short plan runs.
#[derive(Clone, Copy)]
pub(crate) struct Reading<'a> {
    pub shared: &'a Arc<EngineContext>,
    pub at: &'a Arc<ReadAt>,
    pub settings: &'a Settings,
    pub lsn: Lsn,
    /// The time of the transaction, if it has one.
    pub now_ms: Option<i64>,
    /// Whether the caller sends the notices for [`ReadAt::take_reports`].
    pub sends_reports: bool,
}

/// The result of a short plan, before its effects.
pub(crate) struct ShortRows {
    rows: RecordBatch,
    effects: Vec<Projection>,
}

#[derive(Debug)]
struct Projection {
    values: Vec<Computed>,
    schema: SchemaRef,
}

/// The lengths of the lists in a [`Run`].
#[derive(Clone, Copy, Debug, Default)]
struct Slots {
    values: usize,
    prefixes: usize,
    work_tables: usize,
}

trait Operator: Debug + Send + Sync {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch>;
}

#[derive(Debug)]
struct Node {
    operator: Box<dyn Operator>,
    /// About how many rows it reads.
    cost: u64,
    /// The conditions that all its rows pass, because they have given its key.
    applied: Vec<Expr>,
}

/// One execution.
struct Run<'a> {
    reading: Reading<'a>,
    /// The parameters, and then the results of subqueries, their arguments, and the keys of joins.
    values: Vec<ScalarValue>,
    prefixes: Vec<Prefix>,
    /// For each recursive query, the rows of its last iteration.
    work_tables: Vec<Option<RecordBatch>>,
    rows_left: usize,
}

impl ShortPlan {
    /// Compiles an optimized plan. `nested` gives the same query with separate subqueries, if it has that form. It gets
    /// the number of parameters. A plan with a constant that fails is left to the physical planner, which reports it.
    pub fn compile(
        plan: &LogicalPlan,
        nested: &dyn Fn(usize) -> Option<NestedPlan>,
        (parameters, clock): (Vec<DataType>, Option<DataType>),
        context: &QueryContext,
    ) -> Outcome<Self> {
        if has_expression(plan, |part| TimeCondition::of(part).is_some()) {
            return Err(Refusal::Operator);
        }
        let (pure, effects) = without_effects(plan, context)?;

        let parameter_count = parameters.len() + usize::from(clock.is_some());
        let mut best = Compiler::new(context, parameter_count, &[]).finish(pure);
        if effects.is_empty()
            && !best.as_ref().is_ok_and(|(query, ..)| query.cost() <= ROWS_OF_PAGE)
            && let Some(nested) = nested(parameter_count)
            && let Ok(other) = Compiler::new(context, nested.parameter_count, &nested.subqueries).finish(&nested.main)
            && !best.as_ref().is_ok_and(|(query, ..)| query.cost() <= other.0.cost())
        {
            best = Ok(other);
        }

        let (query, slots, uses_keys) = best?;
        context.check_constants(plan).map_err(|_| Refusal::Failure)?;
        Ok(Self { parameters, clock, query, effects, slots, uses_keys })
    }

    /// Runs the plan, and waits for the tables that have not reached the position.
    pub async fn rows(&self, reading: Reading<'_>, parameters: &[ScalarValue]) -> Outcome<ShortRows> {
        for _ in 0..WAITS_MAX {
            match self.rows_now(reading, parameters) {
                Err(Refusal::Behind(table)) => table.reach_rows(reading.lsn).await?,
                outcome => return outcome,
            }
        }
        Err(Refusal::Unreadable)
    }

    /// Like [`Self::rows`], but gives up instead of waiting.
    pub fn rows_now(&self, reading: Reading<'_>, parameters: &[ScalarValue]) -> Outcome<ShortRows> {
        let mut run = Run {
            reading,
            values: self.values(parameters, reading.now_ms)?,
            prefixes: vec![Prefix::default(); self.slots.prefixes],
            work_tables: vec![None; self.slots.work_tables],
            rows_left: ROWS_MAX,
        };
        let rows = self.query.rows(&mut run)?;

        let bind = |projection: &Projection| {
            let values = projection.values.iter().map(|value| value.bind(&run.values)).collect::<Option<_>>()?;
            Some(Projection { values, schema: Arc::clone(&projection.schema) })
        };
        Ok(ShortRows { rows, effects: self.effects.iter().map(bind).collect::<Option<_>>().ok_or(Refusal::Failure)? })
    }

    fn values(&self, parameters: &[ScalarValue], now_ms: Option<i64>) -> Outcome<Vec<ScalarValue>> {
        let mut values = Vec::with_capacity(self.slots.values);
        for (value, kind) in
            parameters.get(..self.parameters.len()).ok_or(Refusal::Failure)?.iter().zip(&self.parameters)
        {
            values.push(with_type(value.clone(), kind)?);
        }
        if let Some(DataType::Timestamp(_, zone)) = &self.clock {
            let now_us = now_ms.map_or_else(daybook_world::RealClock::now_us, |now_ms| now_ms.saturating_mul(1000));
            values.push(ScalarValue::TimestampMicrosecond(Some(now_us), zone.clone()));
        }
        values.resize(self.slots.values, ScalarValue::Null);
        Ok(values)
    }
}

impl ShortRows {
    /// The rows of the query, unless they need [`Self::finish`].
    pub fn without_effects(&self) -> Option<&RecordBatch> {
        self.effects.is_empty().then_some(&self.rows)
    }

    /// Computes the last projections.
    pub fn finish(self) -> Result<RecordBatch, DataFusionError> {
        self.effects.into_iter().try_fold(self.rows, |rows, Projection { values, schema }| {
            if rows.num_rows() == 0 {
                return Ok(RecordBatch::new_empty(schema));
            }
            let columns = values.iter().map(|value| value.evaluate_bound(&rows)).collect::<Result<_, _>>()?;
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            Ok(RecordBatch::try_new_with_options(schema, columns, &options)?)
        })
    }

    /// The effects happen when the stream is read.
    pub fn into_stream(self) -> SendableRecordBatchStream {
        let schema = self.effects.last().map_or_else(|| self.rows.schema(), |last| Arc::clone(&last.schema));
        let rows = futures::stream::iter(std::iter::once_with(move || self.finish()));
        Box::pin(RecordBatchStreamAdapter::new(schema, rows))
    }
}

impl Node {
    fn new(operator: impl Operator + 'static, cost: u64) -> Self {
        Self { operator: Box::new(operator), cost, applied: Vec::new() }
    }

    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        self.operator.rows(run)
    }
}

impl Run<'_> {
    /// Takes `rows` from the budget.
    fn spend(&mut self, rows: usize) -> Outcome<()> {
        check_interruption().map_err(|_| Refusal::Failure)?;
        self.rows_left = self.rows_left.checked_sub(rows).ok_or(Refusal::TooManyRows)?;
        Ok(())
    }
}

/// Separates the projections at the top of `plan` from the rest, as far as that has volatile functions.
fn without_effects<'p>(
    mut plan: &'p LogicalPlan,
    context: &QueryContext,
) -> Outcome<(&'p LogicalPlan, Vec<Projection>)> {
    let mut effects = Vec::new();
    while has_expression(plan, Expr::is_volatile_node) {
        let LogicalPlan::Projection(projection) = plan else { return Err(Refusal::Volatile) };
        plan = &projection.input;

        let values = projection.expr.iter().map(|value| Computed::compile(value, plan.schema(), context.state()));
        let values = values.collect::<Option<_>>().ok_or(Refusal::Volatile)?;
        effects.insert(0, Projection { values, schema: Arc::clone(projection.schema.inner()) });
    }
    Ok((plan, effects))
}

fn with_type(value: ScalarValue, kind: &DataType) -> Outcome<ScalarValue> {
    Ok(if value.data_type() == *kind { value } else { value.cast_to(kind)? })
}
