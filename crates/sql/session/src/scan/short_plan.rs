//! Runs a *short plan*: a query whose inputs are a few rows, found by keys or in short ranges of indexes. It needs no
//! physical plan of DataFusion.
//!
//! A physical plan contains the read position and the values of the parameters, so each execution needs its own. Building
//! one takes much longer than reading a few rows. A [`ShortPlan`] contains nothing of one execution or one session.
//!
//! ```sql
//! SELECT c.name, sum(i.price) FROM orders o JOIN customers c ON c.id = o.customer JOIN items i ON i.order_id = o.id
//! WHERE o.id = $1 GROUP BY c.name
//! ```
//!
//! This reads one order by its key (`read`). Each `join` then passes the keys of the rows so far to its other side, which
//! gets them like a parameter. `grouping` computes the sum. Every node returns one batch, and the nodes run in the order
//! of the plan. So an expression gets only the rows that a row policy below it allows.
//!
//! Invariant: a short plan reports no error, and has no effect. If anything fails or the rows are too many, it returns
//! `None`, and the caller runs the physical plan.
//!
//! `RowSteps` (`row_steps.rs`) are the compiled filters, projections, sorts and limits above a node, and `is_step`
//! recognizes these. `over_input` rewrites a condition for the input of such a step, if that is possible. `ReadAt` has
//! the session's read position and its uncommitted writes.

mod equal_keys;
mod grouping;
mod join;
mod read;

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, LogicalPlan};
use daybook_query::{QueryContext, on_expr, over_input, transform_plan, visit_plan_expressions};
use daybook_types::Lsn;
use daybook_view::TableHandle;

use self::grouping::Grouping;
use self::join::LookupJoin;
use self::read::Read;
use crate::context::engine_context::EngineContext;
use crate::context::read_at::ReadAt;
use crate::scan::computed::{ONE_ROW, batch};
use crate::scan::row_steps::{RowSteps, is_step};

/// The most rows of one read or one join. For more rows, building a physical plan takes only a small part of the time.
const ROWS_MAX: usize = 1024;
/// Both orders of each join are tried, so the attempts grow exponentially with the joins.
const ATTEMPTS_MAX: usize = 400;

/// A compiled query that reads only by keys and indexes. It does not check privileges.
#[derive(Debug)]
pub(crate) struct ShortPlan {
    /// The types of `$1`, `$2`, …
    parameters: Vec<DataType>,
    /// The scalar subqueries that have one value for the whole statement. Their values follow the parameters.
    subqueries: Vec<Node>,
    /// The number of parameters, subqueries and keys of joins.
    value_count: usize,
    root: Node,
    reads: Vec<Arc<Read>>,
}

#[derive(Debug)]
struct Node {
    source: Source,
    steps: RowSteps,
    /// About how many rows it reads.
    cost: u64,
}

#[derive(Debug)]
enum Source {
    Read(Arc<Read>),
    Join(Box<LookupJoin>),
    Grouping(Box<Grouping>),
    Union(Vec<Node>, SchemaRef),
    Constant(RecordBatch),
}

struct Compiler<'a> {
    state: &'a dyn Session,
    /// The values from this index on are the keys of joins.
    first_join_value: usize,
    value_count: usize,
    attempts: usize,
}

/// One execution.
struct Run {
    lsn: Lsn,
    values: Vec<ScalarValue>,
    /// The rows of the only read, if the caller has found them.
    found: Option<RecordBatch>,
}

impl ShortPlan {
    /// Compiles an optimized plan. Returns `None` unless a key or an index finds the rows of each of its scans. A plan with a
    /// constant that fails is left to the physical planner, which reports it.
    pub fn compile(plan: &LogicalPlan, parameters: &[FieldRef], context: &QueryContext) -> Option<Self> {
        // The physical plan would repeat the effect of a function such as `nextval`.
        if has_expression(plan, Expr::is_volatile_node) {
            return None;
        }

        let (main, subqueries) = without_subqueries(plan, parameters.len())?;
        let first_join_value = parameters.len() + subqueries.len();
        let mut compiler =
            Compiler { state: context.state(), first_join_value, value_count: first_join_value, attempts: 0 };
        let root = compiler.node(&main, Vec::new())?;
        let subqueries = subqueries.iter().map(|plan| compiler.node(plan, Vec::new())).collect::<Option<Vec<_>>>()?;

        let mut reads = Vec::new();
        subqueries.iter().chain([&root]).for_each(|node| node.add_reads(&mut reads));
        if reads.is_empty() || context.check_constants(plan).is_err() {
            return None;
        }

        let parameters = parameters.iter().map(|field| field.data_type().clone()).collect();
        Some(Self { parameters, subqueries, value_count: compiler.value_count, root, reads })
    }

    /// The tables that must have reached the position.
    pub fn tables(&self) -> impl Iterator<Item = &TableHandle> {
        self.reads.iter().filter_map(|read| read.table())
    }

    /// The query's rows as of `lsn`, without the writes of any open transaction.
    pub fn stored_rows(&self, lsn: Lsn, parameters: &[ScalarValue]) -> Option<RecordBatch> {
        self.run(Run { lsn, values: self.values(parameters)?, found: None })
    }

    /// The query's rows at the position of a session that writes. It does not wait for the stored rows of a table.
    pub async fn rows_with_writes(
        &self,
        shared: &Arc<EngineContext>,
        at: &Arc<ReadAt>,
        parameters: &[ScalarValue],
    ) -> Option<RecordBatch> {
        let values = self.values(parameters)?;
        let found = match &self.reads[..] {
            [only] if self.subqueries.is_empty() => only.rows_with_writes(shared, at, &values).await,
            _ => None,
        };
        if found.is_none() && self.reads.iter().any(|read| read.is_written(at)) {
            return None;
        }
        self.run(Run { lsn: at.lsn(), values, found })
    }

    /// Records which keys and indexes it reads, so that EXPLAIN can show them. The lookup of one row needs no explanation.
    pub fn note_indexes(&self, at: &ReadAt) {
        if !matches!(&self.root.source, Source::Read(read) if read.range.is_none() && self.subqueries.is_empty()) {
            self.reads.iter().for_each(|read| at.note_index(&read.view, read.range.as_ref().map(|range| &*range.key)));
        }
    }

    fn values(&self, parameters: &[ScalarValue]) -> Option<Vec<ScalarValue>> {
        let mut values = Vec::with_capacity(self.value_count);
        for (value, kind) in parameters.get(..self.parameters.len())?.iter().zip(&self.parameters) {
            values.push(if value.data_type() == *kind { value.clone() } else { value.cast_to(kind).ok()? });
        }
        values.resize(self.value_count, ScalarValue::Null);
        Some(values)
    }

    fn run(&self, mut run: Run) -> Option<RecordBatch> {
        for (subquery, at) in self.subqueries.iter().zip(self.parameters.len()..) {
            let rows = subquery.rows(&mut run)?;
            let column = rows.columns().first()?;
            run.values[at] = match rows.num_rows() {
                0 => ScalarValue::try_new_null(column.data_type()).ok()?,
                1 => ScalarValue::try_from_array(column, 0).ok()?,
                _ => return None,
            };
        }
        self.root.rows(&mut run)
    }
}

impl Compiler<'_> {
    /// `terms` are true for each row of `plan` that is needed. They only select keys, and are never computed for a row.
    fn node(&mut self, plan: &LogicalPlan, mut terms: Vec<Expr>) -> Option<Node> {
        self.attempts += 1;
        if self.attempts > ATTEMPTS_MAX {
            return None;
        }

        let mut base = plan;
        while is_step(base) {
            terms = terms.into_iter().filter_map(|term| over_input(term, base)).collect();
            if let LogicalPlan::Filter(filter) = base {
                terms.extend(split_conjunction(&filter.predicate).into_iter().cloned());
            }
            base = base.inputs()[0];
        }

        let (source, cost) = match base {
            LogicalPlan::TableScan(scan) => return self.read(plan, scan, terms),
            LogicalPlan::Join(join) => self.join(join, &terms)?,
            LogicalPlan::Aggregate(aggregate) => self.grouping(aggregate, terms)?,
            LogicalPlan::Union(union) => {
                let inputs = union.inputs.iter().map(|input| self.node(input, Vec::new()));
                let inputs = inputs.collect::<Option<Vec<_>>>()?;
                let cost = inputs.iter().map(|input| input.cost).fold(0, u64::saturating_add);
                (Source::Union(inputs, Arc::clone(union.schema.inner())), cost)
            }
            LogicalPlan::EmptyRelation(empty) if !empty.produce_one_row => {
                (Source::Constant(RecordBatch::new_empty(Arc::clone(empty.schema.inner()))), 1)
            }
            LogicalPlan::EmptyRelation(empty) if empty.schema.fields().is_empty() => {
                (Source::Constant(ONE_ROW.clone()), 1)
            }
            _ => return None,
        };
        Some(Node { source, steps: RowSteps::compile(plan, self.state, &|_| false)?, cost })
    }
}

impl Node {
    fn rows(&self, run: &mut Run) -> Option<RecordBatch> {
        let rows = match &self.source {
            Source::Read(read) => run.found.take().or_else(|| read.rows(run, &self.steps))?,
            Source::Join(join) => join.rows(run)?,
            Source::Grouping(grouping) => grouping.rows(run)?,
            Source::Union(inputs, schema) => {
                let renamed = |input: &Node| {
                    let rows = input.rows(run)?;
                    batch(schema, rows.columns().iter().cloned().map(Some), rows.num_rows())
                };
                concat_batches(schema, &inputs.iter().map(renamed).collect::<Option<Vec<_>>>()?).ok()?
            }
            Source::Constant(rows) => rows.clone(),
        };
        self.steps.apply(rows, &run.values)
    }

    fn add_reads(&self, reads: &mut Vec<Arc<Read>>) {
        match &self.source {
            Source::Read(read) => reads.push(Arc::clone(read)),
            Source::Join(join) => [&join.outer.node, &join.inner.node].iter().for_each(|side| side.add_reads(reads)),
            Source::Grouping(grouping) => grouping.input.add_reads(reads),
            Source::Union(inputs, _) => inputs.iter().for_each(|input| input.add_reads(reads)),
            Source::Constant(_) => {}
        }
    }
}

/// Replaces each scalar subquery that has no outer references by a parameter, from the index `first` on. Returns the plan
/// and the subqueries, each of which can use the earlier ones.
fn without_subqueries(plan: &LogicalPlan, first: usize) -> Option<(LogicalPlan, Vec<Arc<LogicalPlan>>)> {
    let mut subqueries = Vec::new();
    if !has_expression(plan, |part| matches!(part, Expr::ScalarSubquery(_))) {
        return Some((plan.clone(), subqueries));
    }

    let mut replace = |part: Expr| {
        let Expr::ScalarSubquery(own) = &part else { return Ok(Transformed::no(part)) };
        let Some(field) = own.subquery.schema().fields().first().filter(|_| own.outer_ref_columns.is_empty()) else {
            return Ok(Transformed::no(part));
        };
        subqueries.push(Arc::clone(&own.subquery));
        let field = Arc::new(Field::clone(field).with_nullable(true));
        Ok(Transformed::yes(parameter(first + subqueries.len() - 1, Some(field))))
    };
    let replaced = transform_plan(plan.clone(), &mut |node| {
        node.map_expressions(on_expr(&mut |expr| expr.transform_up(on_expr(&mut replace))))
    });
    Some((replaced.ok()?.data, subqueries))
}

fn parameter(index: usize, field: Option<FieldRef>) -> Expr {
    Expr::Placeholder(Placeholder::new_with_field(format!("${}", index + 1), field))
}

fn has_expression(plan: &LogicalPlan, is_wanted: fn(&Expr) -> bool) -> bool {
    let search = visit_plan_expressions(plan, &mut |_, part| {
        Ok(if is_wanted(part) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    !matches!(search, Ok(TreeNodeRecursion::Continue | TreeNodeRecursion::Jump))
}
