//! Answers the questions that a session has about running views when it replaces or drops one.
//!
//! For example, `CREATE OR REPLACE MATERIALIZED VIEW totals` builds the new query under a temporary name, and then
//! discards the stored rows of the old view. The session must know:
//!
//! 1. Would that lose data, because retention has removed records that the old view has counted (`rebuild_loss`)?
//! 2. Is a member still building the new view (`building_member`), or has it failed on the members that keep it
//!    (`failure_elsewhere`)?
//! 3. Must a sink first send more rows of the old view (`awaits_sink`)?
//!
//! These are methods of `Views`, which has the `running` tables and views of this member. For other members, the
//! answers come from their reports, which name a view by its directory (its *state*). This file also creates the
//! planner that knows the columns of the running views.

use std::sync::Arc;

use daybook_handle::{DefinitionKind, ViewReport};
use daybook_query::Finality;
use daybook_sql_catalog::{Binding, SqlCatalog};
use daybook_table::Relation;
use daybook_text::{SqlError, sqlstate};
use daybook_types::NodeId;

use super::Views;
use crate::plan::planner::Planner;
use crate::read::handle::ViewHandle;
use crate::read::outbox::awaits_sink;
use crate::relation::StoredRelation;
use crate::set::draft::{REPLACEMENT, SWITCH_KEY};
use crate::store::state_dir::state_name;
use crate::types::removed_input::{Completeness, StoredInput, ViewOrigin};
use crate::types::run_error::RunError;

impl Views {
    /// Whether the log still has all records that are in the view. `None` if finding out would take a scan.
    pub fn is_rebuildable(&self, name: &str) -> Option<bool> {
        match self.origin_of(name)?.completeness(&self.inner.shard, self.input_of(name).as_ref()) {
            Completeness::Complete => Some(true),
            Completeness::Lost(_) => Some(false),
            Completeness::Unknown => None,
        }
    }

    /// Why a rebuild of the view could lose a part of its result. May read the view's topics, and fails if they
    /// are unavailable.
    pub fn rebuild_loss(&self, name: &str, is_cancelled: &dyn Fn() -> bool) -> Result<Option<String>, SqlError> {
        let Some(origin) = self.origin_of(name) else { return Ok(None) };

        match origin.incomplete_topic(&self.inner.shard, self.input_of(name).as_ref(), is_cancelled) {
            Ok(topic) => Ok(topic.map(|topic| format!("records of {topic} are no longer available"))),
            Err(RunError::Blocked(cause)) => Err(SqlError::new(sqlstate::IO_ERROR, cause)),
            Err(error) => Ok(Some(error.to_string())),
        }
    }

    /// Which rows of `view` are final. `None` if it has no plan, or was dropped.
    pub fn finality(&self, view: &ViewHandle) -> Option<Finality> {
        let name = view.name();
        let set = self.inner.running.lock();
        let mut all = set.views.values().chain(set.replaced.iter().map(|(_, old)| old));
        let running = all.find(|running| Arc::ptr_eq(&running.shared, &view.shared))?;
        Some(running.planned.as_ref()?.shape.finality.of_view(&name))
    }

    /// Whether the view only filters and converts single rows of its inputs. False if it has no plan.
    pub fn copies_rows(&self, name: &str) -> bool {
        self.planner(self.definitions()).shape_of(name, true).is_ok_and(|shape| !shape.combines_rows)
    }

    /// Fails if the query of the materialized view `name` has another plan in `time_zone` than in the view's own zone.
    pub fn check_time_zone(&self, name: &str, time_zone: &str) -> Result<(), SqlError> {
        let definitions = self.definitions();
        let Some(view) = definitions.get(name).filter(|view| view.kind == DefinitionKind::MaterializedView) else {
            return Ok(());
        };
        let own = Binding::of(view);
        if own.time_zone() == time_zone {
            return Ok(());
        }

        let planner = self.planner(definitions);
        let other = Binding { time_zone: Some(time_zone.to_owned()), ..own.clone() };
        if planner.plan(&own).is_ok_and(|own| planner.plan(&other).is_ok_and(|other| own.equals(&other))) {
            return Ok(());
        }

        let message = format!("a view with the time zone {} cannot be recomputed in {time_zone}", own.time_zone());
        Err(SqlError::unsupported(message).with_hint(format!("SET TIME ZONE '{}' for this query", own.time_zone())))
    }

    /// A member that is in sync and is still building the view.
    pub fn building_member(&self, name: &str) -> Option<NodeId> {
        let state = state_name(&self.inner.running.lock().views.get(name)?.dir);
        let shard = &self.inner.shard;
        let reports = shard.member_reports();
        let leader = shard.leader().map(|leader| leader.node);

        let is_done = |view: &ViewReport| view.is_live || view.is_stalled;
        shard.member_nodes().iter().copied().filter(|node| *node != shard.node()).find(|node| {
            let report = reports.get(node).filter(|report| report.in_sync || leader == Some(*node));
            report.is_some_and(|report| !report.views.get(&state).is_some_and(is_done))
        })
    }

    /// Whether the sink that appends the rows of the replacement `name` must first send more rows of the old view.
    /// With `may_interrupt`, the sink need not finish a batch that it has begun.
    pub fn awaits_sink(&self, name: &str, may_interrupt: bool) -> bool {
        let set = self.inner.running.lock();
        let Some((shared, state)) = set.views.get(name).map(|new| (Arc::clone(&new.shared), state_name(&new.dir)))
        else {
            return false;
        };
        drop(set);
        awaits_sink(&shared, &self.locator().other_copies(&state), may_interrupt)
    }

    /// The replacement of the view `name`, while its [`crate::Replacement::announcement`] is valid.
    pub(crate) fn announced_replacement(&self, name: &str) -> Option<Arc<StoredRelation>> {
        let name = format!("{name} ({REPLACEMENT})");
        let until_ms: i64 = self.definitions().get(&name)?.properties.get(SWITCH_KEY)?.parse().ok()?;
        self.running_state(&name).filter(|_| self.inner.shard.now().0 < until_ms)
    }

    /// For a view that is elsewhere, why no other member can read it. `None` if one can, or is still building it.
    pub fn failure_elsewhere(&self, name: &str) -> Option<String> {
        let state = state_name(&self.inner.running.lock().views.get(name)?.dir);
        let copies = self.locator().other_copies(&state);
        if copies.values().any(|copy| !copy.is_stalled) {
            return None;
        }
        Some(match copies.keys().next() {
            Some(node) => format!("it is stalled on node {node}, where daybook.views has the reason"),
            None => "none of the members on which it is placed is running and in sync".to_owned(),
        })
    }

    /// Whether `condition` is true for the report of any other member that keeps the view `name` and is in sync.
    pub fn any_other_copy(&self, name: &str, condition: impl FnMut(&ViewReport) -> bool) -> bool {
        let state = self.inner.running.lock().views.get(name).map(|running| state_name(&running.dir));
        state.is_some_and(|state| self.locator().other_copies(&state).values().any(condition))
    }

    /// Whether the view is stalled or cannot be read because of failing rows, here or on the members that keep it.
    pub fn is_stalled_or_failing(&self, name: &str) -> bool {
        let Some(view) = self.view(name) else { return false };
        if !view.is_elsewhere() {
            return view.is_stopped() || view.check_rows().is_err();
        }
        self.any_other_copy(name, |copy| copy.is_stalled || copy.has_failing_rows)
    }

    /// Whether the view with this state has stopped.
    pub(crate) fn needs_new_state(&self, state: &str) -> bool {
        let set = self.inner.running.lock();
        let Some(running) = set.views.values().find(|running| running.dir.ends_with(state)) else { return false };
        if !running.shared.is_elsewhere() {
            return running.shared.is_stopped();
        }
        drop(set);

        let copies = self.locator().other_copies(state);
        !copies.is_empty() && copies.values().all(|copy| copy.is_stalled)
    }

    pub(crate) fn planner(&self, definitions: Arc<SqlCatalog>) -> Planner {
        self.inner.follow_definitions();
        let running = self.inner.running.lock().views.values().filter_map(super::Running::shape).collect();
        Planner::new(definitions, running)
    }

    /// For a view without a plan: all records of the topics that it reads. `None` if one of them does not exist.
    pub(crate) fn bound_topics(&self, name: &str) -> Option<Vec<Arc<Relation>>> {
        let topics = self.origin_of(name)?.topics;
        let catalog = self.inner.shard.catalog();

        let named = topics
            .named
            .keys()
            .chain(&topics.of_tables)
            .map(|topic| catalog.topic(topic).and_then(|_| Relation::records(topic).ok()));
        let all_events = topics.has_all_events.then(|| Some(Relation::events(None)));
        named.chain(all_events).map(|relation| relation.map(Arc::new)).collect()
    }

    /// `None` if no materialized view has that name.
    fn origin_of(&self, name: &str) -> Option<ViewOrigin> {
        let definitions = self.definitions();
        let view = definitions.get(name).filter(|view| view.kind == DefinitionKind::MaterializedView)?;

        Some(ViewOrigin::of(&Binding::of(view), &definitions))
    }

    /// What the view has read. `None` if it is not run.
    fn input_of(&self, name: &str) -> Option<StoredInput> {
        let set = self.inner.running.lock();
        let running = set.views.get(name).filter(|running| running.is_run())?;

        let about = running.shared.status.details();
        Some(StoredInput { topics: about.names.clone(), missed: about.report.missed })
    }
}
