//! Turns a parsed query into an optimized plan, and caches the plans of a session.
//!
//! For `SELECT name FROM users WHERE id = $1`, the function `plan` finds the table, infers that `$1` has the type of
//! `id`, and returns a `Planned`. `execute/query.rs` keeps that in `Plans`, and uses it again until the catalog
//! changes. Each execution calls `bind` to put its value in the place of `$1`, unless the plan is short (see below).
//!
//! The planner asks `names` for each relation. There the right to read it is checked, `policies` adds the row policies, and
//! `inputs` records it. `catalog` has the system relations, and `functions` the functions that depend on the session. These
//! two and `names` are recursive: a query can name a system relation, which plans the views whose columns it lists.
//!
//! `reuse` decides whether a plan can be cached. A *short* plan, which reads a few rows, can serve all queries of its shape:
//! see `shared_plan`, its `session_values`, and the cache `shared_plans`.
//!
//! A plan cannot run until it has passed `checked`, which uses `applied_policies` and `captured_columns`.

pub(crate) mod applied_policies;
pub(crate) mod captured_columns;
pub(crate) mod catalog;
pub(crate) mod checked;
pub(crate) mod frame_offsets;
pub(crate) mod functions;
pub(crate) mod inputs;
pub(crate) mod maintained_names;
pub(crate) mod names;
pub(crate) mod policies;
pub(crate) mod reuse;
pub(crate) mod row_locks;
pub(crate) mod session_values;
pub(crate) mod shared_plan;
pub(crate) mod shared_plans;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, SchemaRef, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{Cast, Expr, Limit, LogicalPlan};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{DataType as SqlType, Query};
use daybook_handle::DefinitionKind;
use daybook_query::{
    DECIMAL_PARAMETER, QueryContext, QueryPlans, SqlError, cast_parameters, print_catalog_vectors, result_columns,
    to_sql_error, transform_plan, visit_plan_expressions, with_clock_parameter, with_session_parameters,
};
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::query::{PARAMETERS_MAX, give_position};
use daybook_statement::{Kind, QueryStatement};
use daybook_text::sqlstate;
use daybook_value::PG_TYPE_KEY;

use self::checked::{Operators, UncheckedPlan};
use crate::context::captured_inputs::CapturedInputs;
use crate::context::output;
use crate::plan::applied_policies::AppliedPolicies;
use crate::plan::captured_columns::{CapturedColumns, ChangedColumns};
use crate::plan::catalog::cache::CatalogCache;
use crate::plan::catalog::pg::{complete_name_casts, fill, nothing, replace_table_oids};
use crate::plan::functions::advisory_locks::lock_columns;
use crate::plan::functions::set_config::check_calls;
use crate::plan::functions::signal_backend::refuse_misplaced_calls;
use crate::plan::inputs::{PlanTopics, Uses};
use crate::plan::names::SessionNames;
use crate::plan::reuse::{Calls, Reuse};
use crate::plan::row_locks::LockingQueries;
use crate::plan::shared_plans::SharedPlans;
use crate::scan::short_plan::{Refusal, ShortPlan};

/// Maximum cached plans per session.
const PLANS_MAX: usize = 256;
const SHAPED_PLANS_MAX: usize = 64;

/// An optimized plan that may have parameters.
#[derive(Clone, Debug)]
pub(crate) struct Planned {
    pub operators: UncheckedPlan,
    /// The schema reported to clients.
    pub schema: SchemaRef,
    pub parameters: Vec<FieldRef>,
    /// The tables, views and topics that it reads.
    pub uses: Uses,
    pub topics: Arc<PlanTopics>,
    /// The catalog that the names in `uses` refer to.
    pub definitions: Arc<SqlCatalog>,
    /// The tables behind it that a source copies from another database, which can be incomplete or behind.
    pub captured: CapturedInputs,
    /// The row policies that it contains. They are compared with the catalog before each run.
    pub policies: AppliedPolicies,
    /// The columns of such tables that its plain views read. A migration in that database can leave them without
    /// values.
    pub columns_of_views: CapturedColumns,
    /// The columns of such tables that it reads, and that a migration has added or changed.
    pub changed_columns: ChangedColumns,
    pub reuse: Reuse,
    /// Whether the plan can contain the value of `now()`.
    pub reads_clock: bool,
    /// Whether the query calls a function such as `random()`, also inside a view or a user's function.
    pub is_volatile: bool,
    /// Whether the plan calls `set_config`.
    pub sets_config: bool,
    /// The columns that are calls of the functions for advisory locks.
    pub lock_columns: Vec<usize>,
    /// Whether parameters are the offsets of window frames. Such a plan only describes its query; see [`frame_offsets`].
    pub lacks_frame_offsets: bool,
    /// Whether it computes materialized views from their inputs.
    pub is_rebuilt: bool,
    /// Set if the query has `FOR UPDATE` or `FOR SHARE`. These queries then run instead of `operators`.
    pub locking: Option<Arc<LockingQueries>>,
}

/// Plans by statement.
#[derive(Debug)]
pub(crate) struct Plans {
    /// The planning context for the current settings, with the value of `transaction_read_only` that its functions report.
    pub context: Option<(QueryContext, bool)>,
    /// The plans for a shape that only this session can run.
    pub shaped: SharedPlans,
    pub catalogs: Arc<CatalogCache>,
    kept: HashMap<usize, CachedPlan>,
    clock: u64,
}

#[derive(Debug)]
struct CachedPlan {
    /// Keeps the statement alive, so that its address is not reused.
    statement: Arc<Kind>,
    given: Vec<Option<DataType>>,
    definitions: Arc<SqlCatalog>,
    planned: Arc<Planned>,
    used: u64,
    is_offered: bool,
}

impl Default for Plans {
    fn default() -> Self {
        let shaped = SharedPlans::new(SHAPED_PLANS_MAX);
        Self { context: None, shaped, catalogs: Arc::default(), kept: HashMap::new(), clock: 0 }
    }
}

impl Plans {
    /// Forgets all that depends on the settings or on the user.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Call it when only the settings of an application have changed, such as `app.tenant`.
    pub fn forget_settings(&mut self) {
        self.kept.retain(|_, cached| !cached.planned.uses.settings);
    }

    /// The cached plan of `statement`, if it was made with these `definitions` and accepts the `given` parameter types.
    pub fn get(
        &mut self,
        statement: &Arc<Kind>,
        given: &[Option<DataType>],
        definitions: &Arc<SqlCatalog>,
    ) -> Option<Arc<Planned>> {
        self.clock += 1;
        let cached = self.kept.get_mut(&address(statement))?;
        let fits = cached.planned.parameters.len() == given.len()
            && given
                .iter()
                .zip(&cached.planned.parameters)
                .all(|(given, planned)| given.as_ref().is_none_or(|given| given == planned.data_type()));
        if !(cached.given == given || fits) || !Arc::ptr_eq(&cached.definitions, definitions) {
            return None;
        }
        cached.used = self.clock;
        Some(Arc::clone(&cached.planned))
    }

    /// Lets [`Self::statement_with`] find `statement`, which is a client's query as it was written.
    pub fn offer(&mut self, statement: &Arc<Kind>) {
        self.kept.entry(address(statement)).and_modify(|cached| cached.is_offered = true);
    }

    /// An earlier statement with this text that has a cached plan, for exactly the `given` parameter types if they are set.
    pub fn statement_with(&self, text: &str, given: Option<&[Option<DataType>]>) -> Option<&Arc<Kind>> {
        let fits = |cached: &&CachedPlan| {
            let has_text = matches!(&*cached.statement, Kind::Query(query) if query.text == text);
            cached.is_offered && has_text && given.is_none_or(|given| cached.given == given)
        };
        self.kept.values().find(fits).map(|cached| &cached.statement)
    }

    pub fn put(
        &mut self,
        statement: &Arc<Kind>,
        given: &[Option<DataType>],
        definitions: &Arc<SqlCatalog>,
        planned: &Arc<Planned>,
    ) {
        if self.kept.len() >= PLANS_MAX
            && let Some(oldest) = self.kept.iter().min_by_key(|(_, cached)| cached.used).map(|(address, _)| *address)
        {
            self.kept.remove(&oldest);
        }
        let cached = CachedPlan {
            statement: Arc::clone(statement),
            given: given.to_vec(),
            definitions: Arc::clone(definitions),
            planned: Arc::clone(planned),
            used: self.clock,
            is_offered: false,
        };
        self.kept.insert(address(statement), cached);
    }
}

fn address(statement: &Arc<Kind>) -> usize {
    Arc::as_ptr(statement).addr()
}

/// Plans `query`. `given` holds the parameter types that the client specified.
pub(crate) fn plan(
    context: &QueryContext,
    names: &Arc<SessionNames>,
    query: &QueryStatement,
    given: &[Option<DataType>],
) -> Result<Planned, SqlError> {
    if given.len() > PARAMETERS_MAX {
        return Err(SqlError::new(
            sqlstate::TOO_MANY_ARGUMENTS,
            format!("there are more than {PARAMETERS_MAX} parameters"),
        ));
    }
    let roles = names.shared.access.state();
    let locate = |error: SqlError| names.record_denial(error).located_in(&query.text);
    let context = context.with_names(Arc::clone(names) as _);
    let mut given = given.to_vec();
    give_position(query.as_of.as_ref(), &mut given);
    let mut parsed = (*query.query).clone();
    // These four rewrites let the catalog queries of psql and drivers work.
    fill(&mut parsed);
    replace_table_oids(&mut parsed);
    complete_name_casts(&mut parsed);
    let int2_vectors = print_catalog_vectors(&mut parsed);

    let mut known = known(&context, &query.query, &given);
    let frame_parameters = frame_offsets::replace_by_zero(&mut parsed);
    for index in &frame_parameters {
        known.resize(known.len().max(index + 1), None);
        known[*index].get_or_insert_with(|| Arc::new(Field::new("", DataType::Int64, true)));
    }

    // Some catalog queries of tools read only system relations that are always empty here, with syntax that the planner
    // lacks. If planning such a query fails, `nothing` gives a query that returns no rows in its place.
    let without_rows = |error: SqlError| match nothing(&query.query) {
        Some(select) => Ok(QueryPlans { joined: context.plan(&select)?, with_subqueries: None }),
        None => Err(locate(error)),
    };
    let plan_typed = |query: Query, known: &[Option<FieldRef>]| {
        let plans = context.plans_of(query, known)?;
        let Some(session) = &names.session_parameters else { return Ok(plans) };
        plans.try_map(|plan| with_session_parameters(plan, session.first))
    };
    let plans = plan_typed(parsed.clone(), &known).or_else(without_rows)?;
    let (mut plans, parameters) = match types(&plans.joined, known)? {
        (parameters, true) => (plans, parameters),
        // Unresolved parameters default to text, as in PostgreSQL. Plan again, because other types may depend on them.
        (parameters, false) => {
            let known: Vec<_> = parameters.iter().cloned().map(Some).collect();
            (plan_typed(parsed, &known).map_err(locate)?, parameters)
        }
    };

    let calls = Calls::of(&plans.joined)?;
    let mut reuse = calls.reuse(names);
    let uses = names.uses();
    // Only a volatile function can have side effects, and the places of such calls are checked here.
    if calls.has_volatile {
        refuse_misplaced_calls(&plans.joined)?;
        crate::plan::functions::sequences::refuse_nested_setval(&plans.joined)?;
    }
    let sets_config = calls.has_volatile && check_calls(&plans.joined)?;
    let lock_columns = if calls.has_volatile { lock_columns(&plans.joined)? } else { Vec::new() };

    let compile = |optimized: &LogicalPlan, plans: &QueryPlans, clock: Option<DataType>| {
        if !names.settings.fast_path() {
            return Err(Refusal::Disabled);
        }
        let nested = |parameter_count| context.nested(plans.with_subqueries.clone()?, parameter_count).ok();
        let types = parameters.iter().map(|field| field.data_type().clone()).collect();
        ShortPlan::compile(optimized, &nested, (types, clock), &context)
    };
    // A short plan can take `now()` as a parameter. A physical plan needs its value, to skip the rows of other times.
    let with_open_clock = || {
        let open = plans.clone().try_map(|plan| with_clock_parameter(plan, parameters.len())).ok()?;
        let optimized = context.optimize(&open.joined).ok()?;
        let clock = DataType::Timestamp(TimeUnit::Microsecond, Some(names.settings.time_zone().into()));
        let short = compile(&optimized, &open, Some(clock)).map(Arc::new);
        Some((optimized, short))
    };
    let open_clock =
        (calls.has_now && names.is_cached && !matches!(reuse, Reuse::Never)).then(with_open_clock).flatten();
    let (plan, operators) = match open_clock {
        Some((optimized, short)) => (optimized, Operators::AwaitingClock(plans.joined.clone(), short)),
        None => {
            if calls.has_now {
                reuse = Reuse::Never;
            }
            let optimized = context.optimize(&plans.joined).or_else(|error| {
                plans = without_rows(error)?;
                context.optimize(&plans.joined)
            })?;
            let short = compile(&optimized, &plans, None).map(Arc::new);
            (optimized.clone(), Operators::Optimized(optimized, short))
        }
    };

    let planned = context.collated_columns(&plans.joined)?;
    let schema = output::schema(&result_columns(&planned, plan.schema().as_arrow()));
    let schema = output::with_type(schema, &int2_vectors, "int2vector");
    let captured = CapturedInputs::of(&uses.definitions, &names.definitions);
    let policies = AppliedPolicies::of(names, &roles);
    let definitions = Arc::clone(&names.definitions);
    let used = uses.definitions.iter().filter_map(|name| definitions.get(name));
    let expanded = used.filter(|used| used.kind == DefinitionKind::View || names.from_log);
    let columns_of_views = CapturedColumns::read_by(expanded, &definitions);
    let changed_columns = ChangedColumns::read_by(&plan, &definitions)?;
    Ok(Planned {
        operators: UncheckedPlan::new(operators, names.policy_context.is_inspected),
        schema,
        parameters,
        topics: Arc::new(PlanTopics::of(&uses, &definitions)),
        uses,
        definitions,
        captured,
        policies,
        columns_of_views,
        changed_columns,
        reuse,
        reads_clock: !calls.are_immutable(),
        is_volatile: calls.has_volatile,
        sets_config,
        lock_columns,
        lacks_frame_offsets: !frame_parameters.is_empty(),
        is_rebuilt: names.from_log,
        locking: None,
    })
}

/// Whether `plan` or one of its subqueries calls a function that can return another value at each call.
pub(crate) fn calls_volatile_function(plan: &LogicalPlan) -> Result<bool, SqlError> {
    Ok(Calls::of(plan)?.has_volatile)
}

/// The parameter types known before planning, from the client and from casts.
pub(crate) fn known(context: &QueryContext, query: &Query, given: &[Option<DataType>]) -> Vec<Option<FieldRef>> {
    let mut known = fields_of(given);
    for (number, sql_type) in cast_parameters(query) {
        if (1..=PARAMETERS_MAX).contains(&number) {
            known.resize(known.len().max(number), None);
            if known[number - 1].is_none() {
                // An unknown type is reported when the cast itself is planned.
                known[number - 1] = field_of_oids(&sql_type).or_else(|| context.field_of(&sql_type).ok());
            }
        }
    }
    known
}

/// A cast makes an `oid` an ordinary number. But a driver that looks up types can send only the arrays that it knows.
fn field_of_oids(sql_type: &SqlType) -> Option<FieldRef> {
    let oid = Field::new_list_field(DataType::Int64, true).with_metadata([(PG_TYPE_KEY, "oid")]);
    match sql_type.to_string().to_lowercase().trim_start_matches("pg_catalog.") {
        "oid" => Some(Arc::new(oid)),
        "oid[]" => Some(Arc::new(Field::new_list("", oid, true))),
        _ => None,
    }
}

fn fields_of(given: &[Option<DataType>]) -> Vec<Option<FieldRef>> {
    given.iter().map(|kind| kind.clone().map(|kind| Arc::new(Field::new("", kind, true)))).collect()
}

/// The types of all parameters, and whether `plan` already has them. If not, the caller must plan again with these
/// types. A parameter whose type cannot be inferred is text.
pub(crate) fn types(plan: &LogicalPlan, known: Vec<Option<FieldRef>>) -> Result<(Vec<FieldRef>, bool), SqlError> {
    let (found, have_conflicts) = inferred_types(plan)?;
    let mut types = known;
    let computed = computed_parameters(plan)?;
    let mut is_widened = false;
    for (name, field) in &found {
        let number = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
        let Some(number) = number.filter(|number| (1..=PARAMETERS_MAX).contains(number)) else {
            return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, format!("there is no parameter {name}"))
                .with_hint("parameters are called $1, $2, …"));
        };
        types.resize(types.len().max(number), None);
        if types[number - 1].is_none() {
            types[number - 1].clone_from(field);
            // A decimal parameter in a computation gets the widest decimal type, so that it is not rounded to the scale
            // of a column. In a comparison, it keeps the column's type, which allows a lookup by key.
            if computed.contains(name) && field.as_ref().is_some_and(|field| field.data_type().is_decimal()) {
                types[number - 1] = Some(Arc::new(Field::new("", DECIMAL_PARAMETER, true)));
                is_widened = true;
            }
        }
    }
    let all_known = !is_widened && !have_conflicts && types.iter().all(Option::is_some);
    let plain = |kind: DataType| Arc::new(Field::new("", kind, true));
    let settled = |field: Option<FieldRef>| match field.as_ref().map(|field| field.data_type()) {
        None | Some(DataType::Null | DataType::Utf8View | DataType::LargeUtf8) => plain(DataType::Utf8),
        Some(DataType::UInt64 | DataType::UInt32) => plain(DataType::Int64),
        Some(_) => field.unwrap_or_else(|| plain(DataType::Utf8)),
    };
    Ok((types.into_iter().map(settled).collect(), all_known))
}

/// The type that the planner has given each parameter, by its name, and whether any parameter has got several.
///
/// The planner infers a type at each use. In `$1 = 0 OR id = $1`, these are `bigint` and `integer`. The first one is chosen.
/// A use without a type conflicts with one that has a type.
fn inferred_types(plan: &LogicalPlan) -> Result<(HashMap<String, Option<FieldRef>>, bool), SqlError> {
    let mut found: HashMap<String, Option<FieldRef>> = HashMap::new();
    let mut row_counts = Vec::new();
    let mut have_conflicts = false;
    visit_plan_expressions(plan, &mut |node, expr| {
        let Expr::Placeholder(parameter) = expr else { return Ok(TreeNodeRecursion::Continue) };
        match (found.entry(parameter.id.clone()).or_insert_with(|| parameter.field.clone()), &parameter.field) {
            (Some(first), Some(own)) => {
                have_conflicts |= first.data_type() != own.data_type() || first.metadata() != own.metadata();
            }
            (None, None) => {}
            (first, own) => {
                have_conflicts = true;
                *first = first.take().or_else(|| own.clone());
            }
        }
        if matches!(node, LogicalPlan::Limit(_)) {
            row_counts.push(parameter.id.clone());
        }
        Ok(TreeNodeRecursion::Continue)
    })
    .map_err(to_sql_error)?;

    for name in row_counts {
        found.entry(name).or_default().get_or_insert_with(|| Arc::new(Field::new("", DataType::Int64, true)));
    }
    Ok((found, have_conflicts))
}

/// The names of the parameters that are not only compared. In a typed plan, arithmetic consists of calls.
fn computed_parameters(plan: &LogicalPlan) -> Result<HashSet<String>, SqlError> {
    let mut names = HashSet::new();
    let visited = visit_plan_expressions(plan, &mut |_, expr| match expr {
        Expr::BinaryExpr(_) | Expr::InList(_) | Expr::Between(_) => Ok(TreeNodeRecursion::Continue),
        _ => expr.apply_children(|operand| {
            if let Expr::Placeholder(parameter) = operand {
                names.insert(parameter.id.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        }),
    });
    visited.map(|_| names).map_err(to_sql_error)
}

/// Converts the values of the parameters to the types that the plan expects. Fails if one is missing.
pub(crate) fn typed_values(planned: &Planned, parameters: &[ScalarValue]) -> Result<Vec<ScalarValue>, SqlError> {
    if planned.lacks_frame_offsets {
        let error = SqlError::unsupported("only in a SELECT statement can a parameter be the offset of a window frame");
        return Err(error.with_hint("write the offset as a constant"));
    }
    if parameters.len() < planned.parameters.len() {
        let wanted = planned.parameters.len();
        let got = parameters.len();
        return Err(SqlError::new(
            sqlstate::PROTOCOL_VIOLATION,
            format!("the statement requires {wanted} parameters, but {got} were supplied"),
        ));
    }
    let values = parameters.iter().zip(&planned.parameters).map(|(value, field)| {
        let kind = field.data_type();
        if value.data_type() == *kind { Ok(value.clone()) } else { value.cast_to(kind).map_err(to_sql_error) }
    });
    values.collect()
}

/// The checked `plan` of `planned`, with the values of its parameters.
pub(crate) fn bind(planned: &Planned, plan: &LogicalPlan, parameters: &[ScalarValue]) -> Result<LogicalPlan, SqlError> {
    if planned.parameters.is_empty() {
        return Ok(plan.clone());
    }
    let plan = plan.clone().with_param_values(typed_values(planned, parameters)?).map_err(to_sql_error)?;
    let plain = transform_plan(plan, &mut |node| match node {
        LogicalPlan::Limit(Limit { skip, fetch, input }) => {
            let limit = Limit { skip: skip.map(row_count), fetch: fetch.map(row_count), input };
            Ok(Transformed::yes(LogicalPlan::Limit(limit)))
        }
        LogicalPlan::Window(mut window) => {
            window.window_expr.iter_mut().for_each(with_plain_arguments);
            Ok(Transformed::yes(LogicalPlan::Window(window)))
        }
        other => Ok(Transformed::no(other)),
    })
    .map_err(to_sql_error)?;
    Ok(plain.data)
}

/// Window functions such as `lag` and `ntile` accept a constant, but not the cast of one.
fn with_plain_arguments(call: &mut Expr) {
    match call {
        Expr::Alias(alias) => with_plain_arguments(&mut alias.expr),
        Expr::WindowFunction(function) => {
            for argument in &mut function.params.args {
                *argument = *fold_casts(Box::new(std::mem::take(argument)));
            }
        }
        _ => {}
    }
}

/// LIMIT and OFFSET are plain numbers once their parameters have values, also if they are computed from these.
fn row_count(expr: Box<Expr>) -> Box<Expr> {
    let count = fold_casts(expr);
    ExprSimplifier::new(SimplifyContext::default()).simplify((*count).clone()).map_or(count, Box::new)
}

/// Applies the casts of a constant.
fn fold_casts(expr: Box<Expr>) -> Box<Expr> {
    let Expr::Cast(cast) = *expr else { return expr };
    match *fold_casts(cast.expr) {
        Expr::Literal(value, metadata) => match value.cast_to(cast.field.data_type()) {
            Ok(value) => Box::new(Expr::Literal(value, metadata)),
            Err(_) => Box::new(Expr::Cast(Cast { expr: Box::new(Expr::Literal(value, metadata)), field: cast.field })),
        },
        inner => Box::new(Expr::Cast(Cast { expr: Box::new(inner), field: cast.field })),
    }
}
