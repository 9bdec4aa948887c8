//! [`QueryContext`]: the entry point of the planner. It runs the stages in order, from the text of a query to a plan.
//!
//! A context has the name resolver, the settings and the functions for one session or view.
//! [`QueryContext::plan_query`] returns a logical plan with PostgreSQL's types, [`QueryContext::optimize`] optimizes
//! it, and [`QueryContext::physical`] makes it executable. A materialized view uses [`QueryContext::maintainable`]
//! instead, which also refuses what cannot be maintained. `lib.rs` lists the stages.
//!
//! `Names` is the caller's resolver for relations and functions. A `StoredQuery` is the query of a definition, with a
//! record of what its names meant when it was created. The `Destination` of a plan is a client, a materialized view, or
//! an outer query that reads it as a view. A *watermark* is the time up to which a table assumes that all its records
//! have arrived.

use std::sync::Arc;
use std::time::{Duration, Instant};

use datafusion::arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use datafusion::arrow::temporal_conversions::timestamp_ms_to_datetime;
use datafusion::catalog::TableProvider;
use datafusion::common::config::Dialect;
use datafusion::common::tree_node::Transformed;
use datafusion::execution::memory_pool::MemoryLimit;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::execution::{FunctionRegistry, TaskContext};
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::logical_expr::{Expr, LogicalPlan, ScalarUDF};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::SessionConfig;
use datafusion::sql::sqlparser::ast::{DataType as SqlType, Query};
use daybook_function::FunctionSettings;
use daybook_text::sqlstate;

use crate::bind::expansion::Lookups;
use crate::bind::provider::Provider;
use crate::bind::types::PostgresTypes;
use crate::bind::{grouped_subqueries, operators};
use crate::bound_columns::InputColumns;
use crate::correlated_subqueries::nested::{self, NestedPlan};
use crate::optimize::volatility;
use crate::subquery_order::{self, Destination};
use crate::time::{clock, emit};
use crate::workarounds::{except_intersect, failing_constants, function_scans, in_subqueries};
use crate::{
    Finality, Names, QuerySettings, SqlError, StoredQuery, as_of_joins, bind, correlated_subqueries, file_calls,
    optimize, parse, physical, rewrite, shared_rows, to_sql_error, typing, user_functions,
};

/// Functions and types that a context has besides its own.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    pub functions: Vec<Arc<ScalarUDF>>,
    /// Consulted before the context's own type planner.
    pub types: Option<Arc<dyn TypePlanner>>,
}

/// The plans of one query, before their optimization.
#[derive(Clone, Debug)]
pub struct QueryPlans {
    /// Its correlated subqueries are joins.
    pub joined: LogicalPlan,
    /// The input of [`QueryContext::nested`], if the query has such subqueries or `EXISTS`.
    pub with_subqueries: Option<LogicalPlan>,
}

/// Plans queries over the relations of a `Names`, with given settings. Cheap to clone.
#[derive(Clone, Debug)]
pub struct QueryContext {
    state: Arc<SessionState>,
    /// Created once, because it holds a map of all functions.
    task: Arc<TaskContext>,
    names: Arc<dyn Names>,
    settings: Arc<QuerySettings>,
    pub(crate) types: Arc<dyn TypePlanner>,
    deadline: Option<Instant>,
    /// The value of `now()`, if it is not the start of the statement.
    now_ms: Option<i64>,
    /// Set while a view is planned for the query that reads it. It counts the relations that nested views read, to
    /// limit them.
    pub(crate) lookups: Option<Lookups>,
    /// Set while a [`crate::RowFilter`] is planned: the rows that it filters.
    pub(crate) unfiltered: Option<Arc<dyn TableProvider>>,
    /// Whether the query sees the present columns of its inputs, or those that they had when it was stored.
    pub(crate) input_columns: InputColumns,
    /// Whether the query is, or is inside, a stored one whose scope has [`daybook_text::Scope::has_barriers`].
    pub(crate) has_barriers: bool,
    /// Whether a lateral relation gets only the rows that pass the conditions before it.
    filters_first: bool,
}

impl QueryPlans {
    /// Applies the same change to both plans.
    pub fn try_map(self, change: impl Fn(LogicalPlan) -> Result<LogicalPlan, SqlError>) -> Result<Self, SqlError> {
        Ok(Self { joined: change(self.joined)?, with_subqueries: self.with_subqueries.map(change).transpose()? })
    }
}

impl QueryContext {
    /// A context with the default settings, whose time zone is UTC.
    pub fn new(names: Arc<dyn Names>) -> Self {
        Self::in_time_zone(names, "UTC")
    }

    /// A context with the settings of a maintained view. Only their time zone differs between views.
    pub fn in_time_zone(names: Arc<dyn Names>, time_zone: &str) -> Self {
        let settings = QuerySettings { time_zone: time_zone.to_owned(), ..QuerySettings::default() };
        Self::with_settings(names, settings, Arc::new(RuntimeEnv::default()), Extras::default())
    }

    pub fn with_settings(
        names: Arc<dyn Names>,
        settings: QuerySettings,
        runtime: Arc<RuntimeEnv>,
        extras: Extras,
    ) -> Self {
        let mut state = session_state(&settings, runtime);
        for function in extras.functions {
            state.register_udf(function).expect("a state takes every scalar function");
        }
        let own = PostgresTypes::new(&settings.time_zone, extras.types);
        let task = state.task_ctx();
        Self {
            state: Arc::new(state),
            task,
            names,
            settings: Arc::new(settings),
            types: Arc::new(own),
            deadline: None,
            now_ms: None,
            lookups: None,
            unfiltered: None,
            input_columns: InputColumns::Present,
            has_barriers: false,
            filters_first: true,
        }
    }

    /// The same context over other names.
    #[must_use]
    pub fn with_names(&self, names: Arc<dyn Names>) -> Self {
        Self { names, ..self.clone() }
    }

    /// The same context, whose [`Self::optimize`] fails with SQLSTATE 57014 if `timeout` has passed since this call.
    #[must_use]
    pub fn with_timeout(&self, timeout: Option<Duration>) -> Self {
        Self { deadline: timeout.and_then(|timeout| Instant::now().checked_add(timeout)), ..self.clone() }
    }

    /// With false, a lateral relation can also get the rows that a condition excludes. The state of a view can need that.
    #[must_use]
    pub fn filtering_first(self, filters_first: bool) -> Self {
        Self { filters_first, ..self }
    }

    /// The same context, in whose plans `now()` is this time.
    #[must_use]
    pub fn with_now(&self, now_ms: i64) -> Self {
        Self { now_ms: Some(now_ms), ..self.clone() }
    }

    /// The functions, operators and options that plans of this context are executed with.
    pub fn state(&self) -> &SessionState {
        &self.state
    }

    /// The execution context for physical plans.
    pub fn task(&self) -> Arc<TaskContext> {
        Arc::clone(&self.task)
    }

    pub fn settings(&self) -> &QuerySettings {
        &self.settings
    }

    pub fn names(&self) -> &Arc<dyn Names> {
        &self.names
    }

    /// Returns the unoptimized plan of one SELECT, VALUES or WITH. Columns are named as in PostgreSQL; later duplicates
    /// of a name get an invisible suffix, which `output_name` removes.
    pub fn plan(&self, select: &str) -> Result<LogicalPlan, SqlError> {
        let query = parse::parse_query(select)?;
        self.plan_query(query, &[]).map_err(|error| error.located_in(select))
    }

    /// Like [`Self::plan`], for the query of a definition.
    pub fn plan_stored(&self, select: &StoredQuery) -> Result<LogicalPlan, SqlError> {
        let plan = self.with_columns_of(select).plan_query(select.tree()?, &self.bound_types());
        plan.map_err(|error| error.located_in(select.text()))
    }

    /// The plan of a parsed query. `parameters` are the types of `$1`, `$2`, … as far as they are known.
    pub fn plan_query(&self, query: Query, parameters: &[Option<FieldRef>]) -> Result<LogicalPlan, SqlError> {
        Ok(self.plans_of(query, parameters)?.joined)
    }

    /// Like [`Self::plan_query`], for a caller that can also run a subquery for each outer row.
    pub fn plans_of(&self, mut query: Query, parameters: &[Option<FieldRef>]) -> Result<QueryPlans, SqlError> {
        rewrite::refuse_ignored(&mut query, &self.state, &*self.names)?;
        let plan = self.plans_for(Destination::Client, &query, parameters)?;
        // DataFusion does not plan a WITH query that nothing reads, whereas PostgreSQL reports its errors. So a variant
        // that reads them all is planned too, only for those errors.
        match rewrite::with_unread_queries(query).map(|all| self.plan_for(Destination::Client, &all, parameters)) {
            // Only errors of grouping and types count. An unread query may use what Daybook cannot run.
            Some(Err(error))
                if matches!(
                    error.sqlstate,
                    sqlstate::GROUPING_ERROR
                        | sqlstate::DATATYPE_MISMATCH
                        | sqlstate::CANNOT_COERCE
                        | sqlstate::UNDEFINED_FUNCTION
                ) =>
            {
                Err(error)
            }
            _ => Ok(plan),
        }
    }

    pub(crate) fn plan_for(
        &self,
        destination: Destination,
        query: &Query,
        parameters: &[Option<FieldRef>],
    ) -> Result<LogicalPlan, SqlError> {
        Ok(self.plans_for(destination, query, parameters)?.joined)
    }

    fn plans_for(
        &self,
        destination: Destination,
        query: &Query,
        parameters: &[Option<FieldRef>],
    ) -> Result<QueryPlans, SqlError> {
        let plan = |naming| self.plan_named(query, parameters, naming, destination);
        match plan(Naming::Plain) {
            // A duplicate column name may be harmless, so retry.
            Err(error) if matches!(error.sqlstate, sqlstate::DUPLICATE_COLUMN | sqlstate::AMBIGUOUS_COLUMN) => {
                // PostgreSQL allows repeated column names where DataFusion does not. So the query is planned again with
                // unique names. If that fails too, the first error is reported.
                plan(Naming::Repeated).or_else(|_| plan(Naming::Labeled)).map_err(|_| error)
            }
            planned => planned,
        }
    }

    /// One attempt to plan `query`. After DataFusion's planner, the passes run in this order: those for time (`emit`,
    /// and `clock` for a view's comparisons with `now()`), those that correct the meaning of subqueries and set
    /// operations, `typing`, and those that need the final types. `shared_rows` encloses `join_subqueries`, which
    /// copies parts of the plan: it marks the nodes whose copies must return the same rows, and afterwards removes the
    /// marks of nodes that got no copy.
    fn plan_named(
        &self,
        query: &Query,
        parameters: &[Option<FieldRef>],
        naming: Naming,
        destination: Destination,
    ) -> Result<QueryPlans, SqlError> {
        let mut plan = self.untyped(query.clone(), parameters, naming, destination, &[])?;
        // Names are resolved before types are known, so a column that `USING` converts needs a second attempt.
        let widened = typing::widened_by_using(&plan);
        if !widened.is_empty() {
            plan = self.untyped(query.clone(), parameters, naming, destination, &widened)?;
        }

        // `OuterQuery` means that this is the query of a view or a policy inside another query. The other passes run
        // only once, on the whole plan.
        if matches!(destination, Destination::OuterQuery) {
            return Ok(QueryPlans { joined: plan, with_subqueries: None });
        }

        // This check must run before `subquery_order` removes unused sorts, whose keys it also checks. But its error is
        // returned only after typing, which has a better message for an aggregate of outer columns.
        let grouping =
            if matches!(destination, Destination::Client) { grouped_subqueries::check(&plan) } else { Ok(()) };
        let is_maintained = matches!(destination, Destination::MaterializedView);
        if is_maintained && !parameters.is_empty() {
            plan = self.with_bound_intervals(plan).map_err(to_sql_error)?;
        }
        emit::insert_filters(plan, &*self.names, &self.settings.time_zone)
            .and_then(|plan| {
                if is_maintained {
                    clock::replace_comparisons(plan, &self.state, &self.settings.time_zone)
                } else {
                    Ok(plan)
                }
            })
            .and_then(|plan| subquery_order::preserve(plan, destination))
            .and_then(in_subqueries::respect_nulls)
            .and_then(except_intersect::count_equal_rows)
            .and_then(|plan| typing::assign(plan, destination, &self.settings.time_zone, Some(&*self.names)))
            .and_then(|plan| crate::enum_orders::insert(plan, &*self.names, is_maintained))
            .and_then(|plan| grouping.map(|()| plan))
            .and_then(|plan| as_of_joins::replace(plan, &*self.names))
            .and_then(function_scans::distinguish)
            .and_then(|plan| if self.filters_first { correlated_subqueries::copy_conditions(plan) } else { Ok(plan) })
            .and_then(|plan| shared_rows::mark(plan, destination))
            .and_then(|plan| {
                let with_subqueries = (!is_maintained && nested::has_nested_form(&plan)).then(|| plan.clone());
                let joined = correlated_subqueries::join_subqueries(plan).and_then(shared_rows::unmark_single)?;
                Ok(QueryPlans { joined, with_subqueries })
            })
            .map_err(to_sql_error)
    }

    /// Rewrites the syntax tree and lets DataFusion plan it. The types in the result are approximate. `widened` names
    /// the columns of `USING` that must be converted to the common type of both sides.
    fn untyped(
        &self,
        mut query: Query,
        parameters: &[Option<FieldRef>],
        naming: Naming,
        destination: Destination,
        widened: &[String],
    ) -> Result<LogicalPlan, SqlError> {
        let called = user_functions::expand(&mut query, self)?;
        let files = file_calls::replace(&mut query, &*self.names)?;
        rewrite::enclose_typed_elements(&mut query, parameters);
        rewrite::rewrite(&mut query, naming != Naming::Plain, destination)?;
        let provider = Provider::new(self, called, files);
        rewrite::resolve_names(&mut query, &provider, naming != Naming::Plain, widened)?;
        if naming == Naming::Labeled {
            rewrite::add_labels(&mut query);
        }
        rewrite::arrays_as_calls(&mut query);
        rewrite::cast_numeric_arrays(&mut query, parameters);

        bind::plan(query, &provider, parameters)
    }

    /// The field that results from a cast to `sql_type`.
    pub fn field_of(&self, sql_type: &SqlType) -> Result<FieldRef, SqlError> {
        let plan = self.plan(&format!("SELECT CAST(NULL AS {sql_type}) AS value"))?;
        Ok(typing::for_planner(plan.schema().field(0)))
    }

    /// The columns of a plan that is not optimized yet, each with its collation. A relation that stores the result keeps them.
    pub fn collated_columns(&self, plan: &LogicalPlan) -> Result<SchemaRef, SqlError> {
        typing::collated_columns(plan, &*self.names).map_err(to_sql_error)
    }

    /// The optimized plan of the text of one SELECT.
    pub fn optimized(&self, select: &str) -> Result<LogicalPlan, SqlError> {
        self.optimize(&self.plan(select)?)
    }

    pub fn optimize(&self, plan: &LogicalPlan) -> Result<LogicalPlan, SqlError> {
        if self.is_immutable(plan) {
            return optimize::optimize(&self.state, plan, self.deadline).map_err(to_sql_error);
        }
        // Time functions return the start time of this statement.
        let mut state = (*self.state).clone();
        state.mark_start_execution();
        if let Some(now) = self.now_ms.and_then(timestamp_ms_to_datetime) {
            state.execution_props_mut().query_execution_start_time = Some(now.and_utc());
        }
        optimize::optimize(&state, plan, self.deadline).map_err(to_sql_error)
    }

    /// The optimized plans of a query and of its separate subqueries, from [`QueryPlans::with_subqueries`].
    pub fn nested(&self, plan: LogicalPlan, parameter_count: usize) -> Result<NestedPlan, SqlError> {
        let separated = shared_rows::unmark_single(plan)
            .and_then(|plan| nested::separate(plan, parameter_count, self.state.udf("array_has")?));
        let mut separated = separated.map_err(to_sql_error)?;
        for plan in separated.subqueries.iter_mut().map(|own| &mut own.plan).chain([&mut separated.main]) {
            *plan = self.optimize(plan)?;
        }
        Ok(separated)
    }

    /// Returns the error of a constant in an optimized plan, such as `1 / 0.0`. PostgreSQL reports it even if no row reaches it.
    pub fn check_constants(&self, optimized: &LogicalPlan) -> Result<(), SqlError> {
        failing_constants::check(optimized, self.state.execution_props()).map_err(to_sql_error)
    }

    /// The physical plan of an optimized one.
    pub async fn physical(&self, optimized: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        self.check_constants(optimized)?;
        physical::plan(&self.state, &self.with_watermarks(optimized)?).await.map_err(to_sql_error)
    }

    /// An optimized plan in which `EMIT ON WINDOW CLOSE` uses the watermarks at the position of the running statement.
    pub fn with_watermarks(&self, optimized: &LogicalPlan) -> Result<LogicalPlan, SqlError> {
        emit::with_watermarks(optimized, &*self.names).map_err(to_sql_error)
    }

    /// Returns the unoptimized plan of a SELECT whose result depends only on its inputs. Refuses, by name, functions
    /// that depend on time, randomness or the session. Also refuses duplicate column names. Pass the optimized plan to
    /// [`finish_view_plan`].
    pub fn maintainable(&self, select: &str) -> Result<LogicalPlan, SqlError> {
        self.maintainable_stored(&StoredQuery::new(select))
    }

    /// Like [`Self::maintainable`], for the query of a definition.
    pub fn maintainable_stored(&self, select: &StoredQuery) -> Result<LogicalPlan, SqlError> {
        let context = self.with_columns_of(select);
        let plan = context.plan_for(Destination::MaterializedView, &select.tree()?, &self.bound_types());
        let plan = plan.and_then(|plan| self.with_bound_values(plan));
        let plan = plan.map_err(|error| error.located_in(select.text()))?;
        volatility::refuse(&plan).map_err(|error| error.located_in(select.text()))?;
        rewrite::refuse_equal_names(&plan)?;
        Ok(plan)
    }

    /// Derives which rows of `select` are *final*, so that no later input can change them, exactly as a query that has
    /// it as a subquery would.
    pub fn finality(&self, select: &StoredQuery) -> Result<Finality, SqlError> {
        let plan = self.with_columns_of(select).plan_for(Destination::OuterQuery, &select.tree()?, &[])?;
        let plan = emit::insert_filters(plan, &*self.names, &self.settings.time_zone).map_err(to_sql_error)?;
        Ok(emit::finality(&plan, &*self.names))
    }

    /// The types of the parameters whose values the resolver already has.
    fn bound_types(&self) -> Vec<Option<FieldRef>> {
        self.names.parameters().iter().map(|(field, _)| Some(Arc::clone(field))).collect()
    }

    /// A comparison with `now()` needs constant intervals. The other parameters get their values after typing, as in a query.
    fn with_bound_intervals(&self, plan: LogicalPlan) -> datafusion::common::Result<LogicalPlan> {
        let interval = |part: &Expr| {
            let Expr::Placeholder(parameter) = part else { return None };
            let number: usize = parameter.id.strip_prefix('$')?.parse().ok()?;
            let (field, value) = self.names.parameters().get(number.checked_sub(1)?)?;
            matches!(field.data_type(), DataType::Interval(_)).then(|| Expr::Literal(value.clone(), None))
        };
        crate::walk::plan::rewrite(plan, &|part, _| {
            Ok(interval(&part).map_or_else(|| Transformed::no(part), Transformed::yes))
        })
    }

    fn with_bound_values(&self, plan: LogicalPlan) -> Result<LogicalPlan, SqlError> {
        let values = Vec::from_iter(self.names.parameters().iter().map(|(_, value)| value.clone()));
        if values.is_empty() { Ok(plan) } else { plan.with_param_values(values).map_err(to_sql_error) }
    }

    /// Whether the plan's answer depends on its inputs only, so that it may be kept and used again.
    pub fn is_immutable(&self, plan: &LogicalPlan) -> bool {
        volatility::refuse(plan).is_ok()
    }
}

/// Completes the plan of a view after it has been optimized, so that it has only nodes that a dataflow can compute.
pub fn finish_view_plan(optimized: LogicalPlan) -> datafusion::common::Result<LogicalPlan> {
    shared_rows::without_sharing(optimized)
        .and_then(subquery_order::replace_placeholders)
        .and_then(clock::lift_from_joins)
}

/// The columns of a result, from those of its plan before and after optimization.
///
/// Only the optimized plan has the final Arrow types. But its annotations can be wrong, because the optimizer removes a
/// cast that changes no bytes, such as that of a `uuid` to `text`.
pub fn result_columns(planned: &Schema, optimized: &Schema) -> Schema {
    let typed = planned.fields().iter().zip(optimized.fields()).map(|(planned, optimized)| match planned.data_type() {
        kind if kind == optimized.data_type() => Arc::clone(planned),
        _ => Arc::new((**planned).clone().with_data_type(optimized.data_type().clone())),
    });
    Schema::new(typed.collect::<Vec<_>>())
}

/// The successive attempts to give the planner the unique names that it requires.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Naming {
    Plain,
    /// An output column may have the name of another output or input column.
    Repeated,
    /// Like `Repeated`, and also gives different names to expressions that differ only in their casts or subqueries.
    Labeled,
}

fn session_state(settings: &QuerySettings, runtime: Arc<RuntimeEnv>) -> SessionState {
    let mut config = SessionConfig::new()
        .with_target_partitions(settings.partitions)
        .with_batch_size(settings.batch_rows)
        .with_information_schema(false);
    let options = config.options_mut();
    options.sql_parser.dialect = Dialect::PostgreSQL;
    options.sql_parser.parse_float_as_decimal = true;
    options.sql_parser.map_string_types_to_utf8view = false;
    options.sql_parser.enable_subquery_sort_elimination = false;
    // The logical and the physical plan can derive different nullability for a CASE.
    options.execution.skip_physical_aggregate_schema_check = true;
    // An interleaved union fails if a later rule changes how one branch is partitioned.
    options.optimizer.prefer_existing_union = true;
    // Each thread of a sort sets this amount aside for merging. Together they must leave memory for the rows.
    if let MemoryLimit::Finite(bytes) = runtime.memory_pool.memory_limit() {
        let reserved = &mut options.execution.sort_spill_reservation_bytes;
        *reserved = (*reserved).min(bytes / 4 / settings.partitions.max(1));
    }
    // A session and a view accept only a zone that Arrow can parse.
    options.execution.time_zone = settings.time_zone.parse().ok();

    let mut state = SessionStateBuilder::new().with_config(config).with_runtime_env(runtime).with_default_features();
    let operators = operators::Operators { session_zone: settings.time_zone.clone() };
    state.expr_planners().get_or_insert_default().insert(0, Arc::new(operators));
    let mut state = state
        .with_analyzer_rules(optimize::analyzer_rules())
        .with_optimizer_rules(optimize::optimizer_rules())
        .with_physical_optimizer_rules(physical::rules())
        .build();

    let QuerySettings { time_zone, user, database, .. } = settings;
    daybook_function::register(&mut state, FunctionSettings { time_zone, user, database });
    state
}
