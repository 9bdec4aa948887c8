//! Plans a `SUBSCRIBE`, which sends the result of a query and then its changes, and decides where it starts.
//! `subscription.rs` calls `plan_subscription`.
//!
//! A query over tables with keys and materialized views follows their stored rows. For `SELECT * FROM orders WHERE
//! customer = 'ann'`, the plan has one input (`InputPlan`): the stored rows of `orders`, restricted to the key
//! `customer = 'ann'`. A `Computation` turns the changes of the inputs into those of the result. Any other query
//! becomes a temporary view, which is built from the log and maintained while the subscription lasts.
//!
//! A client can continue an earlier subscription from a *position*, a text with an LSN. That is correct only if the new
//! subscription has the same rows as the earlier one. So the position also has a fingerprint of the plan and its
//! inputs, and the *timeline*, which changes when a backup is restored. If the position cannot be used, the client gets
//! a *reset*: it discards its rows, and receives the current ones.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use datafusion::scalar::ScalarValue;
use daybook_dataflow::optimize_for_maintenance;
use daybook_handle::PastPosition;
use daybook_query::{
    Names, QueryContext, SqlError, StoredQuery, TimeCondition, finish_view_plan, transform_plan, uses_clock,
    visit_plan_expressions,
};
use daybook_sql_catalog::Binding;
use daybook_statement::{Kind, Subscribe};
use daybook_table::Relation;
use daybook_types::{Lsn, Timelines};
use daybook_view::{TemporaryView, ViewHandle};

use super::barriers::{check_incomplete_inputs, only_selects_rows};
use super::computation::Computation;
use super::feed::Start;
use super::inputs::InputPlan;
use super::keys::{Scans, input_plans};
use super::recheck_rights::Guard;
use crate::authorize::row_security::changed_restrictions;
use crate::context::captured_inputs::CapturedInputs;
use crate::context::notices::Notices;
use crate::context::requested_position::RequestedPosition;
use crate::execute::query::plan_query;
use crate::execute::session_state::SessionState;
use crate::plan::applied_policies::AppliedPolicies;
use crate::plan::captured_columns::{CapturedColumns, ChangedColumns};
use crate::plan::inputs::Uses;
use crate::plan::maintained_names::MaintainedNames;
use crate::plan::names::SessionNames;
use crate::read::choose_read_lsn::{WaitLimit, nearest, reach};
use crate::read::needed_rows::with_needed_rows;
use crate::scan::as_of_removed_records::refuse_compacted_versions;
use crate::scan::index_scan::stored_rows;

/// A query with more scans becomes a temporary view.
const SCANS_MAX: usize = 16;
/// A query that combines more rows than this, without selecting them by a key, becomes a temporary view. A view can
/// keep its state on disk.
const UNSELECTED_ROWS_MAX: u64 = 100_000;
/// Searching more changes than this for some keys costs more than reading the current rows of those keys.
const SEARCHED_STEPS_MAX: usize = 4096;

pub(super) struct SubscriptionPlan {
    /// The columns of the query.
    pub schema: SchemaRef,
    pub source: ResultSource,
    /// Checks the rights again while the subscription runs.
    pub guard: Guard,
    /// The inputs that a source copies from another database, for notices if they are out of date.
    pub captured: CapturedInputs,
    pub allows_incomplete: bool,
    pub positions: Positions,
    pub sends_snapshot: bool,
    /// The inputs of the query. Its `view_inputs` are those behind the views that it reads.
    uses: Uses,
    /// The columns of captured tables (copies that a source keeps) that its policies and its plain views read. After a
    /// migration in the source's database, such a column has its values only from some LSN on.
    columns: [CapturedColumns; 2],
    successors: ChangedColumns,
}

/// Where the changes of the result come from.
pub(super) struct ResultSource {
    pub inputs: Vec<InputPlan>,
    pub computation: Computation,
    /// If set, it is the only input.
    pub temporary: Option<TemporaryView>,
}

/// Writes and reads the positions that a client keeps. A position gives no right, so it needs no signature.
pub(super) struct Positions {
    /// Equal for subscriptions that have the same rows at each LSN, on all members that run the same release.
    fingerprint: u64,
    timelines: Arc<Timelines>,
}

/// Plans the query with the committed definitions, and with constants for its parameters, the user and the settings.
pub(super) fn plan_subscription(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    subscribe: &Subscribe,
    parameters: &[ScalarValue],
    is_resumable: bool,
) -> Result<SubscriptionPlan, SqlError> {
    let planned = plan_query(session, kind, &subscribe.query, &subscribe.types_of(parameters))?;
    if planned.locking.is_some() {
        return Err(daybook_query::misplaced_lock());
    }
    if let Some(name) = planned.uses.definitions.iter().find(|name| daybook_text::is_temporary(name)) {
        return Err(SqlError::unsupported(format!("a SUBSCRIBE cannot read \"{name}\", which is temporary"))
            .with_hint("subscribe to permanent tables and views"));
    }
    session.privileges.refuse_stopped(&planned.uses.definitions, &planned.definitions)?;

    let values = crate::plan::typed_values(&planned, parameters)?;
    let roles = session.shared.access.state();
    let mut names = session.names().qualified();
    names.definitions = session.shared.definitions();
    names.privileges = session.privileges.committed();
    names.bound_parameters = Some(planned.parameters.iter().cloned().zip(values).collect());

    let select = StoredQuery::new(&subscribe.select);
    let select = select.with_scope(select.scope_in(&session.search_path()));
    let context = session.context().with_names(Arc::new(names.clone()));
    let timelines = session.shared.shard.timelines();
    let mut hasher = DefaultHasher::new();
    (timelines.first, session.settings.time_zone(), session.settings.skips_errors()).hash(&mut hasher);

    let source = match over_stored_rows(&select, &context, &names, &mut hasher) {
        Some(source) => source,
        None => over_temporary_view(&select, &names)?,
    };
    let uses = names.uses();
    for used in uses.definitions.iter().filter_map(|name| names.definitions.get(name)) {
        // Placing a materialized view on other members changes its definition, but not its rows. Those change only if
        // it is built again, which gives it a new `origin.state`.
        match used.binding().and_then(|_| Binding::of(used).origin) {
            Some(origin) => (used.id, origin.state).hash(&mut hasher),
            None => (used.id, used.altered).hash(&mut hasher),
        }
    }

    let policies = AppliedPolicies::of(&names, &roles);
    let columns = [policies.columns.clone(), planned.columns_of_views.clone()];
    // With the highest LSN, this fails only for a column whose values have not arrived at all. `start` later chooses an
    // LSN that has them.
    columns.iter().try_for_each(|columns| columns.check_at(Lsn(u64::MAX), false))?;
    Ok(SubscriptionPlan {
        columns,
        successors: planned.changed_columns.clone(),
        schema: Arc::clone(&planned.schema),
        guard: Guard::new(&names, &source.inputs, policies, Arc::clone(&planned.definitions), is_resumable),
        source,
        captured: planned.captured.clone(),
        allows_incomplete: session.settings.allows_incomplete(),
        positions: Positions { fingerprint: hasher.finish(), timelines },
        sends_snapshot: subscribe.options.snapshot,
        uses,
    })
}

impl SubscriptionPlan {
    /// Waits up to `wait` for the `wanted` position. `position` is one that the client has received earlier.
    ///
    /// In the result, `after` is the LSN whose result the client already has, and `least` the LSN that the result must
    /// reach.
    pub async fn start(
        &self,
        wanted: RequestedPosition,
        position: Option<&str>,
        wait: Duration,
        notices: &Notices,
    ) -> Result<Start, SqlError> {
        let shard = &self.guard.privileges.shared.shard;
        let least = match wanted.not_before(self.values_from()) {
            RequestedPosition::Exactly(lsn) => return self.start_after(lsn),
            RequestedPosition::Time(time) => {
                return self.start_after(nearest(shard, PastPosition::Time(time), notices)?.lsn);
            }
            RequestedPosition::AtLeast(lsn) => lsn,
            RequestedPosition::Available => Lsn(0),
        };

        // A temporary view is built first, however long that takes: the client waits for changes anyway.
        let nothing = Uses::default();
        let awaited = if self.source.temporary.is_some() { &nothing } else { &self.uses };
        reach(shard, awaited, least, WaitLimit::new(wait, notices)).await?;

        let after = position.and_then(|text| self.positions.parse(text));
        if after.is_some() {
            for table in &awaited.tables {
                // If this fails, the subscription reports the reason.
                let _ = table.reach(least).await;
            }
        }
        let after = after.filter(|lsn| (self.values_from()..=shard.applied()).contains(lsn) && self.can_continue(*lsn));
        Ok(Start { after, least, is_reset: position.is_some() && after.is_none() })
    }

    /// The first LSN at which all of `columns` have their values. The subscription cannot begin earlier.
    fn values_from(&self) -> Lsn {
        self.columns.iter().filter_map(CapturedColumns::values_from).max().unwrap_or_default()
    }

    /// The start for `AS OF`, which needs the right to read the past of the inputs.
    fn start_after(&self, lsn: Lsn) -> Result<Start, SqlError> {
        let privileges = &self.guard.privileges;
        privileges.authorize_history(&self.uses.view_inputs)?;
        self.columns.iter().try_for_each(|columns| columns.check_at(lsn, true))?;
        self.successors.check_past(lsn)?;
        Ok(Start { after: Some(lsn), least: privileges.shared.shard.applied(), is_reset: false })
    }

    /// A client can make up a position, so continuing needs the same rights as AS OF.
    fn can_continue(&self, lsn: Lsn) -> bool {
        let is_retained = |input: &InputPlan| {
            input.view.has_changes_after(lsn, if input.keys.is_some() { SEARCHED_STEPS_MAX } else { usize::MAX })
        };
        self.source.temporary.is_none()
            && self.guard.privileges.allows_history(&self.uses.view_inputs)
            && self.source.inputs.iter().all(is_retained)
    }
}

impl Positions {
    pub fn text(&self, lsn: Lsn) -> String {
        format!("{:016x}.{}", self.fingerprint, self.timelines.locate(lsn))
    }

    /// `None` unless the text is a position of the same result in this history.
    fn parse(&self, text: &str) -> Option<Lsn> {
        let entry = text.strip_prefix(&format!("{:016x}.", self.fingerprint))?;
        self.timelines.check(entry.parse().ok()?).ok()
    }
}

/// `None` if the query needs a temporary view, whose planning also explains why a query cannot be maintained at all.
fn over_stored_rows(
    select: &StoredQuery,
    context: &QueryContext,
    names: &SessionNames,
    hasher: &mut DefaultHasher,
) -> Option<ResultSource> {
    let plan = optimize_for_maintenance(context.maintainable_stored(select).ok()?, context.state()).ok()?;
    let plan = finish_view_plan(plan).ok()?;
    context.check_constants(&plan).ok()?;
    let (plan, scans) = with_separate_scans(with_needed_rows(plan, context).ok()?)?;
    if follows_time(&plan) || lacks_topic(names) {
        return None;
    }

    let inputs = input_plans(&plan, &scans)?;
    let computation = Computation::compile(&plan, &scans, context, names.settings.skips_errors())?;
    let unselected = inputs.iter().filter(|input| input.keys.is_none());
    let is_large = unselected.map(|input| input.view.row_count()).sum::<u64>() > UNSELECTED_ROWS_MAX;
    // A join or an aggregate keeps state, which only a temporary view can put on disk. But a query over one
    // materialized view stays here, because it must be able to start at any LSN that the view retains.
    let reads_one_view = matches!(&inputs[..], [input] if !input.view.is_table());
    if computation.has_state() && is_large && !reads_one_view {
        return None;
    }

    hash_plan(&plan, hasher);
    inputs.iter().for_each(|input| input.view.has_missed_input().hash(hasher));
    Some(ResultSource { inputs, computation, temporary: None })
}

fn over_temporary_view(select: &StoredQuery, names: &SessionNames) -> Result<ResultSource, SqlError> {
    // A temporary view is planned with the resolver of the view runtime, which checks no rights. So the session's
    // resolver first plans the query, which checks them and lists the inputs.
    let is_administrator = names.privileges.identity.is_administrator();
    let uses = if is_administrator { Uses::default() } else { names.clone().uses_of(select)? };
    let is_safe = names.privileges.first_denied(&uses.view_inputs).is_none() || only_selects_rows(select, &uses, names);
    let check = |plan: &LogicalPlan, inputs: &[Arc<Relation>]| -> Result<(), SqlError> {
        if !names.settings.partial_history() {
            refuse_compacted_versions(&names.shared.shard, inputs)?;
        }
        if is_safe { Ok(()) } else { check_incomplete_inputs(plan) }
    };

    let restrict =
        |view: Arc<dyn Names>| -> Arc<dyn Names> { Arc::new(MaintainedNames { view, session: names.clone() }) };
    let settings = &names.settings;
    let temporary =
        names.shared.views.temporary_in(settings.time_zone(), select, settings.skips_errors(), &restrict, &check)?;

    // The policies were written for the columns in `names`, but the view has taken the definitions again.
    let current = names.shared.definitions();
    let uses = names.uses();
    let is_migrated = |name: &String| current.present_columns(name) != names.definitions.present_columns(name);
    if !uses.restricted.is_empty() && uses.definitions.iter().any(is_migrated) {
        return Err(changed_restrictions());
    }

    let columns = (0..temporary.schema().fields().len()).collect();
    let input = InputPlan { scan: 0, columns, view: ViewHandle::clone(&temporary), keys: None };
    Ok(ResultSource { inputs: vec![input], computation: Computation::Rows(Vec::new()), temporary: Some(temporary) })
}

/// Gives each scan its own source, because two scans of one relation can need different rows. `None` if a scan does not
/// read stored rows.
fn with_separate_scans(plan: LogicalPlan) -> Option<(LogicalPlan, Scans)> {
    let mut scans = Vec::new();
    let plan = transform_plan(plan, &mut |node| {
        let LogicalPlan::TableScan(scan) = node else { return Ok(Transformed::no(node)) };
        let source = provider_as_source(Arc::new(EmptyTable::new(scan.source.schema())));
        let columns = scan.projection.clone().unwrap_or_else(|| (0..scan.source.schema().fields().len()).collect());
        scans.push(stored_rows(&scan).map(|view| (Arc::clone(&source), view, columns)));
        // The filters of such a scan are copies of those above it.
        Ok(Transformed::yes(LogicalPlan::TableScan(TableScan { source, filters: Vec::new(), ..scan })))
    });

    let scans = scans.into_iter().collect::<Option<Vec<_>>>().filter(|scans| scans.len() <= SCANS_MAX)?;
    Some((plan.ok()?.data, Scans(scans)))
}

/// Whether `plan` depends on the clock or on a watermark. Only a temporary view can follow those.
fn follows_time(plan: &LogicalPlan) -> bool {
    let visited = visit_plan_expressions(plan, &mut |_, part| {
        let is_timed =
            matches!(part, Expr::ScalarFunction(_)) && (TimeCondition::of(part).is_some() || uses_clock(part));
        Ok(if is_timed { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    !matches!(visited, Ok(TreeNodeRecursion::Continue))
}

/// A table has no stored rows until its topic exists.
fn lacks_topic(names: &SessionNames) -> bool {
    let catalog = names.shared.shard.catalog();
    let used = names.uses().definitions;
    let mut tables = used.iter().filter_map(|name| names.definitions.get(name)?.table().ok());
    tables.any(|table| catalog.topic(&table.topic).is_none())
}

/// Adds the plan to the fingerprint. Of the claims in a user's JWT, the optimized plan has only those that the policies
/// use, so a renewed JWT does not change the fingerprint.
fn hash_plan(plan: &LogicalPlan, hasher: &mut DefaultHasher) {
    plan.display_indent().to_string().hash(hasher);
    // The text shortens some constants.
    let _ = visit_plan_expressions(plan, &mut |_, part| {
        if let Expr::Literal(value, _) = part {
            value.hash(hasher);
        }
        Ok(TreeNodeRecursion::Continue)
    });
}
