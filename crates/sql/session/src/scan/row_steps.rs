//! Filters, projects, sorts and limits a small batch of rows, without a physical plan of DataFusion.
//!
//! Building a physical plan takes longer than reading a few rows by key. So a chain of such nodes in the logical plan
//! is compiled once into [`RowSteps`]. Short plans run them directly, and index scans use them to see how many rows an
//! `ORDER BY … LIMIT` needs.
//!
//! The compiled form contains neither the read position nor the values of parameters, so it is kept with a cached plan.
//! The steps run in the order of the plan, so an expression gets only the rows that a row policy below it allows. Any
//! failure gives `None`, and the physical plan then reports it.
//!
//! A *short plan* runs a whole query of a few rows in this way (`short_plan.rs`). A `Computed` is a compiled
//! expression, which gets the values of its parameters when it runs.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray, RecordBatch};
use datafusion::arrow::compute::{
    SortColumn, SortOptions, cast, filter_record_batch, lexsort_to_indices, take_record_batch,
};
use datafusion::arrow::datatypes::{DataType, Int64Type, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::ScalarValue;
use datafusion::common::cast::as_boolean_array;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use daybook_query::over_scan;

use crate::scan::computed::{Computed, batch};

#[derive(Clone, Debug, Default)]
pub(crate) struct RowSteps {
    steps: Vec<CompiledNode>,
    /// Set if the result needs only the first rows in an order.
    pub order: Option<FirstOrder>,
    /// Whether an expression can give another result if it runs again.
    is_volatile: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct FirstOrder {
    /// The first key of the sort, over the columns of the scan.
    pub value: Expr,
    pub options: SortOptions,
    pub has_more_keys: bool,
    /// The index of the sort among the steps.
    step: usize,
}

#[derive(Clone, Debug)]
enum CompiledNode {
    Columns(Vec<usize>, SchemaRef),
    Filter(Computed),
    Project(Vec<Computed>, SchemaRef),
    /// The sort keys, and the number of rows to keep if there is a limit.
    Sort(Vec<(Computed, SortOptions)>, Option<usize>),
    Limit {
        skip: Option<Computed>,
        fetch: Option<Computed>,
    },
}

pub(crate) fn is_step(node: &LogicalPlan) -> bool {
    use LogicalPlan::{Filter, Limit, Projection, Sort, SubqueryAlias};
    matches!(node, Filter(_) | Limit(_) | Projection(_) | Sort(_) | SubqueryAlias(_))
}

/// The scan below `plan`, if that has only nodes that can be steps.
pub(crate) fn scan_below(mut plan: &LogicalPlan) -> Option<&TableScan> {
    while is_step(plan) {
        plan = plan.inputs()[0];
    }
    let LogicalPlan::TableScan(scan) = plan else { return None };
    Some(scan).filter(|scan| scan.fetch.is_none() && scan.skip.is_none())
}

impl RowSteps {
    /// Compiles the top of `plan`, down to the first node that is not a step. If that is a scan, the steps get all columns
    /// of its relation, and `is_applied` selects the conditions on them that the caller applies itself.
    pub fn compile(plan: &LogicalPlan, state: &dyn Session, is_applied: &dyn Fn(&Expr) -> bool) -> Option<Self> {
        let mut steps = Self::default();
        steps.add(plan, state, is_applied)?;
        if steps.order.as_ref().is_some_and(|order| steps.is_volatile || steps.limit_after(order.step).is_none()) {
            steps.order = None;
        }
        Some(steps)
    }

    /// Runs all steps over `rows`. Each of `parameters` must have the type with which the plan was made.
    pub fn apply(&self, rows: RecordBatch, parameters: &[ScalarValue]) -> Option<RecordBatch> {
        self.steps.iter().try_fold(rows, |rows, step| step.apply(&rows, parameters))
    }

    /// The number of rows that reach the sort of [`Self::order`].
    pub fn passing(&self, rows: &RecordBatch, parameters: &[ScalarValue]) -> Option<usize> {
        let mut before = self.steps[..self.order.as_ref()?.step].iter();
        Some(before.try_fold(rows.clone(), |rows, step| step.apply(&rows, parameters))?.num_rows())
    }

    /// How many of these rows the result needs.
    pub fn needed(&self, parameters: &[ScalarValue]) -> Option<usize> {
        match self.limit_after(self.order.as_ref()?.step)? {
            CompiledNode::Sort(_, fetch) => *fetch,
            CompiledNode::Limit { skip, fetch } => {
                count(fetch.as_ref(), parameters)??.checked_add(count(skip.as_ref(), parameters)?.unwrap_or(0))
            }
            _ => None,
        }
    }

    /// The step that limits the rows of the sort at the index `sort`.
    fn limit_after(&self, sort: usize) -> Option<&CompiledNode> {
        // Here `at == 0` is the sort itself, which can have its own limit. Otherwise only projections may be between
        // the sort and the limit, because a filter there would need more rows than the limit says.
        let is_neutral = |(at, step): &(usize, &CompiledNode)| {
            matches!(step, CompiledNode::Project(..)) || *at == 0 && matches!(step, CompiledNode::Sort(_, None))
        };
        let (at, step) = self.steps[sort..].iter().enumerate().find(|step| !is_neutral(step))?;
        (at == 0 || matches!(step, CompiledNode::Limit { fetch: Some(_), .. })).then_some(step)
    }

    fn add(&mut self, plan: &LogicalPlan, state: &dyn Session, is_applied: &dyn Fn(&Expr) -> bool) -> Option<()> {
        if let LogicalPlan::TableScan(scan) = plan {
            // The fields of stored rows can have outdated metadata, such as the labels of an enum. This step gives them
            // the schema of the plan, so it is needed even if it keeps all columns.
            let columns = scan.projection.clone().unwrap_or_else(|| (0..scan.source.schema().fields().len()).collect());
            self.steps.push(CompiledNode::Columns(columns, Arc::clone(scan.projected_schema.inner())));
        }
        if !is_step(plan) {
            return Some(());
        }

        let input = *plan.inputs().first()?;
        self.add(input, state, is_applied)?;
        self.is_volatile |= plan.expressions().iter().any(Expr::is_volatile);

        let computed = |expr: &Expr| Computed::compile(expr, input.schema(), state);
        let step = match plan {
            LogicalPlan::SubqueryAlias(_) => return Some(()),
            LogicalPlan::Filter(filter) => {
                // A condition that the caller applies is omitted only directly above the scan, because after a
                // projection its names can mean other columns.
                let mut conditions = split_conjunction(&filter.predicate);
                conditions.retain(|condition| !(matches!(input, LogicalPlan::TableScan(_)) && is_applied(condition)));
                let Some(rest) = conjunction(conditions.into_iter().cloned()) else { return Some(()) };
                CompiledNode::Filter(computed(&rest)?)
            }
            LogicalPlan::Projection(projection) => {
                let columns = projection.expr.iter().map(computed).collect::<Option<_>>()?;
                CompiledNode::Project(columns, Arc::clone(projection.schema.inner()))
            }
            LogicalPlan::Sort(sort) => {
                let options = sort.expr.iter().map(|key| SortOptions::new(!key.asc, key.nulls_first));
                let keys = sort.expr.iter().zip(options).map(|(key, options)| Some((computed(&key.expr)?, options)));
                let keys: Vec<_> = keys.collect::<Option<_>>()?;

                if !self.steps.iter().any(|step| matches!(step, CompiledNode::Sort(..) | CompiledNode::Limit { .. })) {
                    let options = keys.first()?.1;
                    let has_more_keys = keys.len() > 1;
                    let step = self.steps.len();
                    let value = over_scan(sort.expr[0].expr.clone(), input);
                    self.order = value.map(|value| FirstOrder { value, options, has_more_keys, step });
                }
                CompiledNode::Sort(keys, sort.fetch)
            }
            LogicalPlan::Limit(limit) => {
                let optional =
                    |expr: Option<&Expr>| expr.map_or(Some(None), |expr| Computed::constant(expr, state).map(Some));
                let skip = optional(limit.skip.as_deref())?;
                let fetch = optional(limit.fetch.as_deref())?;
                // `OFFSET 0` only keeps the optimizer from moving expressions.
                if fetch.is_none() && matches!(skip, None | Some(Computed::Constant(ScalarValue::Int64(Some(0))))) {
                    return Some(());
                }
                CompiledNode::Limit { skip, fetch }
            }
            _ => return None,
        };
        self.steps.push(step);
        Some(())
    }
}

impl CompiledNode {
    fn apply(&self, rows: &RecordBatch, parameters: &[ScalarValue]) -> Option<RecordBatch> {
        let length = rows.num_rows();
        match self {
            Self::Columns(columns, schema) => {
                batch(schema, columns.iter().map(|at| rows.columns().get(*at).cloned()), length)
            }
            Self::Filter(predicate) => {
                filter_record_batch(rows, as_boolean_array(&predicate.evaluate(rows, parameters)?).ok()?).ok()
            }
            Self::Project(columns, schema) => {
                batch(schema, columns.iter().map(|expr| expr.evaluate(rows, parameters)), length)
            }
            Self::Sort(keys, fetch) => {
                let column = |(key, options): &(Computed, SortOptions)| {
                    Some(SortColumn { values: key.evaluate(rows, parameters)?, options: Some(*options) })
                };
                let order = lexsort_to_indices(&keys.iter().map(column).collect::<Option<Vec<_>>>()?, *fetch).ok()?;
                take_record_batch(rows, &order).ok()
            }
            Self::Limit { skip, fetch } => {
                let skip = count(skip.as_ref(), parameters)?.unwrap_or(0).min(length);
                Some(rows.slice(skip, count(fetch.as_ref(), parameters)?.unwrap_or(length).min(length - skip)))
            }
        }
    }
}

/// The value of LIMIT or OFFSET, which can be missing or NULL. `None` if it is invalid.
fn count(number: Option<&Computed>, parameters: &[ScalarValue]) -> Option<Option<usize>> {
    let Some(number) = number else { return Some(None) };
    let value = number.value(parameters)?;
    if value.is_null(0) {
        return Some(None);
    }
    let value = cast(&value, &DataType::Int64).ok()?;
    usize::try_from(value.as_primitive::<Int64Type>().iter().next()??).ok().map(Some)
}
