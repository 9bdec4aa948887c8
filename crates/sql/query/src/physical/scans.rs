//! Plans the scans of a query before its other nodes, because their statistics decide the order of joins.
//!
//! Estimated statistics describe only a part of the rows, such as those in the *column cache*, which has copies of
//! older rows in Parquet files. DataFusion must not see them: its filters conclude from an estimated range that a
//! column is constant.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{ScanArgs, Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, Statistics, internal_datafusion_err};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::source::DataSourceExec;
use datafusion::datasource::{TableType, provider_as_source, source_as_provider};
use datafusion::execution::session_state::SessionState;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::future::{BoxFuture, ready};

use super::compact_forms::{ScanValues, SearchedValue, SearchedValues};
use crate::walk::plan::on_plan;

type Plan = Arc<dyn ExecutionPlan>;

/// Replaces the provider of a scan, and returns the plan that this provider has made.
#[derive(Debug)]
struct PlannedScan {
    provider: Arc<dyn TableProvider>,
    schema: SchemaRef,
    plan: OnceLock<Plan>,
    /// Whether the plan accepts [`ScanValues`].
    has_variants: OnceLock<bool>,
    /// The statistics of the scan. They are computed only in a query with joins.
    statistics: OnceLock<Arc<Statistics>>,
}

/// Replaces the provider of each scan by the physical plan that it returns. Each is asked once, as DataFusion would ask
/// it.
pub(super) async fn plan(state: &SessionState, plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut scans = Vec::new();
    let mut has_joins = false;
    let replaced = plan.transform_down_with_subqueries(on_plan(&mut |mut node| {
        has_joins |= matches!(node, LogicalPlan::Join(_));
        let LogicalPlan::TableScan(scan) = &mut node else { return Ok(Transformed::no(node)) };
        let Some(provider) = source_as_provider(&scan.source).ok().filter(|own| !own.is::<CteWorkTable>()) else {
            return Ok(Transformed::no(node));
        };

        let planned = Arc::new(PlannedScan::new(provider.schema(), provider));
        scan.source = provider_as_source(Arc::clone(&planned) as _);
        // The node keeps its filters, because DataFusion runs only one of several subqueries with equal plans.
        let filters = unnormalize_cols(scan.filters.iter().cloned());
        scans.push((planned, scan.projection.clone(), filters, scan.skip, scan.fetch));
        Ok(Transformed::yes(node))
    }))?;

    for (planned, projection, filters, skip, limit) in scans {
        let wanted = ScanArgs::default().with_projection(projection.as_deref()).with_filters(Some(&filters[..]));
        let scanned = planned.provider.scan_with_args(state, wanted.with_skip(skip).with_limit(limit)).await?;
        let plan = Arc::clone(scanned.plan());
        if has_joins && let Ok(statistics) = StatisticsContext::new().compute_arc(&plan, &StatisticsArgs::new()) {
            planned.statistics.get_or_init(|| statistics);
        }
        let plan = without_estimates(plan)?;
        planned.plan.get_or_init(|| plan);
    }
    Ok(replaced.data)
}

/// The statistics of the columns of a scan in the result of [`plan`].
pub(super) fn statistics(scan: &TableScan) -> Option<Arc<Statistics>> {
    let provider = source_as_provider(&scan.source).ok()?;
    provider.downcast_ref::<PlannedScan>()?.statistics.get().cloned()
}

/// Identifies the provider of a scan in the result of [`plan`].
pub(crate) fn provider_address(scan: &TableScan) -> Option<*const ()> {
    let provider = source_as_provider(&scan.source).ok()?;
    Some(Arc::as_ptr(&provider.downcast_ref::<PlannedScan>()?.provider).cast())
}

/// Whether a scan in the result of [`plan`] can return the variants of its columns.
pub(super) fn has_variants(scan: &TableScan) -> bool {
    let accepts =
        |own: &PlannedScan| *own.has_variants.get_or_init(|| own.with_values(ScanValues::default()).is_some());
    source_as_provider(&scan.source).is_ok_and(|provider| provider.downcast_ref().is_some_and(accepts))
}

/// What a scan in the result of [`plan`] can return from its search indexes.
pub(super) fn searched_values(scan: &TableScan) -> Vec<SearchedValue> {
    let found = Arc::new(SearchedValues::default());
    if let Ok(provider) = source_as_provider(&scan.source)
        && let Some(plan) = provider.downcast_ref::<PlannedScan>().and_then(|own| own.plan.get())
    {
        plan.with_new_state(Arc::clone(&found) as _);
    }
    found.0.get().cloned().unwrap_or_default()
}

/// The same scan with other columns. It must have variants.
pub(super) fn with_values(scan: TableScan, values: ScanValues) -> Result<TableScan> {
    let provider = source_as_provider(&scan.source)?;
    let changed = provider.downcast_ref::<PlannedScan>().and_then(|own| Some((own, own.with_values(values)?)));
    let (own, plan) = changed.ok_or_else(|| internal_datafusion_err!("a scan has refused its variants"))?;

    let projected_schema = Arc::new(DFSchema::try_from_qualified_schema(scan.table_name.clone(), &plan.schema())?);
    let planned = PlannedScan::new(plan.schema(), Arc::clone(&own.provider));
    planned.plan.get_or_init(|| plan);
    Ok(TableScan { source: provider_as_source(Arc::new(planned)), projection: None, projected_schema, ..scan })
}

impl PlannedScan {
    fn new(schema: SchemaRef, provider: Arc<dyn TableProvider>) -> Self {
        Self { provider, schema, plan: OnceLock::new(), has_variants: OnceLock::new(), statistics: OnceLock::new() }
    }

    fn with_values(&self, values: ScanValues) -> Option<Plan> {
        self.plan.get()?.with_new_state(Arc::new(values))
    }
}

impl TableProvider for PlannedScan {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        self.provider.table_type()
    }

    fn scan<'table, 'state, 'projection, 'filters, 'future>(
        &'table self,
        _: &'state dyn Session,
        _: Option<&'projection [usize]>,
        _: &'filters [Expr],
        _: Option<usize>,
    ) -> BoxFuture<'future, Result<Plan>>
    where
        'table: 'future,
        'state: 'future,
        'projection: 'future,
        'filters: 'future,
    {
        Box::pin(ready(self.plan.get().cloned().ok_or_else(|| internal_datafusion_err!("a scan has no plan"))))
    }
}

fn without_estimates(plan: Plan) -> Result<Plan> {
    // The ranges of rows in memory and in files include all their values.
    let has_estimates = |node: &Plan| {
        let is_estimate = |statistics: Arc<Statistics>| {
            statistics.num_rows.is_exact() == Some(false)
                || statistics.column_statistics.iter().any(|column| column.min_value.is_exact() == Some(false))
        };
        node.children().is_empty()
            && !node.is::<DataSourceExec>()
            && node.statistics_from_inputs(&[], &StatisticsArgs::new()).is_ok_and(is_estimate)
    };
    let hidden = plan.transform_up(|node| {
        Ok(if has_estimates(&node) {
            Transformed::yes(Arc::new(WithoutStatistics(node)) as Plan)
        } else {
            Transformed::no(node)
        })
    });
    Ok(hidden?.data)
}

/// A leaf that differs from the given one only in that its statistics are unknown.
#[derive(Debug)]
struct WithoutStatistics(Plan);

impl DisplayAs for WithoutStatistics {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt_as(format, f)
    }
}

impl ExecutionPlan for WithoutStatistics {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Plan>) -> Result<Plan> {
        Ok(self)
    }

    fn with_new_state(&self, state: Arc<dyn Any + Send + Sync>) -> Option<Plan> {
        Some(Arc::new(Self(self.0.with_new_state(state)?)))
    }

    fn reset_state(self: Arc<Self>) -> Result<Plan> {
        Ok(Arc::new(Self(Arc::clone(&self.0).reset_state()?)))
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.0.apply_expressions(visit)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.0.execute(partition, context)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        self.0.metrics()
    }
}
