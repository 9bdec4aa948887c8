//! Makes the running views match the definitions.
//!
//! A running view is identified by its state, not by its name. Only state that no definition names is removed here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_account::{Account, Owner};
use daybook_query::SqlError;
use daybook_relation::Relation;
use daybook_shards::{Definition, DefinitionKind, Definitions};
use daybook_text::sqlstate;
use daybook_types::Lsn;

use super::{Inner, Running, Set, StateStart};
use crate::binding::Binding;
use crate::compiled::{Compiled, Shape};
use crate::definition::ViewDefinition;
use crate::dependencies::{captured, inputs_first};
use crate::dump::state_name;
use crate::links::{Links, Role, UpstreamLink};
use crate::planner::Planner;
use crate::runner::catching_panics;
use crate::shared::{Shared, Stop};
use crate::sink_input::indexes_for_sinks;

/// How long a replaced view remains for transactions, subscriptions and dependents that have not reached the switch.
pub(crate) const REPLACED_KEPT: Duration = Duration::from_secs(60);

/// The plan of a running view.
pub(super) struct Planned {
    basis: Basis,
    view: ViewDefinition,
    pub shape: Arc<Shape>,
    pub inputs: Vec<Arc<Relation>>,
    /// The names in the query of the views that it reads.
    results: Vec<String>,
}

/// A view is planned again when this changes.
#[derive(PartialEq)]
struct Basis {
    text: String,
    visible: Definitions,
    /// The shapes of the views that it reads, by the names of their states.
    shapes: BTreeMap<String, Arc<Shape>>,
}

impl Inner {
    pub(super) fn follow_definitions(&self) {
        let set = &mut *self.running.lock();
        self.remove_replaced(set, REPLACED_KEPT);

        let definitions = self.shard.definitions();
        if set.is_closed || set.definitions.as_ref().is_some_and(|known| Arc::ptr_eq(known, &definitions)) {
            return;
        }

        let running = std::mem::take(&mut set.views).into_values();
        let mut by_state: BTreeMap<_, _> = running.map(|running| (state_name(&running.dir), running)).collect();
        for view in inputs_first(&definitions).iter().filter(|view| view.kind == DefinitionKind::MaterializedView) {
            let binding = Binding::of(view);
            let known = binding.state().and_then(|state| by_state.remove(state));
            let running = self.update(set, known, view, &binding, &definitions);

            if let Some(old) = binding.replaces.as_ref().and_then(|state| by_state.remove(state)) {
                let (since, at) = (old.shared.named_since(), binding.switched.unwrap_or(view.altered));
                let role = Role::Replaced { since, at, successor: Arc::clone(&running.shared) };
                old.shared.set_links(Links { role, ..Links::clone(&old.shared.links()) });
                set.replaced.push((Instant::now(), old));
            }

            running.shared.set_links(set.links_of(&running, &binding, &definitions));
            set.views.insert(view.name.clone(), running);
        }

        by_state.into_values().for_each(|dropped| self.remove(set, dropped));
        set.ending.retain(|job| !job.is_finished());
        set.definitions = Some(definitions);
        set.temporary.iter().filter_map(|(_, view)| view.upgrade()).for_each(|view| set.link_temporary(&view));
    }

    pub(super) fn remove_replaced(&self, set: &mut Set, kept: Duration) {
        let expired: Vec<_> = set.replaced.extract_if(.., |(since, _)| since.elapsed() >= kept).collect();
        expired.into_iter().for_each(|(_, old)| self.remove(set, old));
    }

    /// Also removes the view that it has replaced.
    fn remove(&self, set: &mut Set, running: Running) {
        let is_predecessor = |(_, old): &(Instant, Running)| matches!(&old.shared.links().role, Role::Replaced { successor, .. } if Arc::ptr_eq(successor, &running.shared));
        if let Some(at) = set.replaced.iter().position(is_predecessor) {
            let (_, old) = set.replaced.remove(at);
            self.remove(set, old);
        }

        set.ending.push(self.end(running));
    }

    /// Keeps the view running if its plan and options are unchanged. Otherwise it starts again with its stored state.
    fn update(
        &self,
        set: &mut Set,
        mut known: Option<Running>,
        definition: &Definition,
        binding: &Binding,
        definitions: &Arc<Definitions>,
    ) -> Running {
        let shapes = binding.results().filter_map(|name| set.views.get(name)?.shape()).collect();
        let basis = Basis { text: definition.text.clone(), visible: binding.visible(definitions), shapes };
        if let Some(same) = known.take_if(|known| known.planned.as_ref().is_some_and(|planned| planned.basis == basis))
        {
            return same;
        }

        let state = binding.state().unwrap_or_default();
        let (dir, id) = (self.dir.join(state), xxhash_rust::xxh3::xxh3_64(state.as_bytes()).max(1));
        let owner = |is_planning| Owner::View { id, name: definition.name.clone(), is_planning };
        let plan = || {
            Account::open(owner(true)).run(|| catching_panics(|| self.plan(basis, binding, definitions))).map_err(
                |error| {
                    let error = with_current_columns(error, binding, definitions);
                    format!("its query can't be planned: {error}; change it with CREATE OR REPLACE MATERIALIZED VIEW")
                },
            )
        };
        let plan = self.suspension(id).map_or_else(plan, Err);

        let is_unchanged = |known: &mut Running| match (&known.planned, &plan) {
            (Some(old), Ok((new, _))) => {
                old.view == new.view && old.inputs == new.inputs && old.shape.has_same_state(&new.shape)
            }
            (None, Err(_)) => known.shared.name == definition.name,
            _ => false,
        };
        if let Some(same) = known.take_if(is_unchanged) {
            return Running { planned: plan.ok().map(|(planned, _)| planned), ..same };
        }

        let start = StateStart {
            version: binding.version(definitions),
            created: binding.origin_lsn(),
            moved_to: binding.moved_topics(definitions).into_values().collect(),
            is_new: known.is_none() && binding.origin_lsn() > self.started,
            is_successor: binding.replaces.is_some(),
        };

        let earlier = known.as_ref().map(|known| Arc::downgrade(&known.shared)).unwrap_or_default();
        if let Some(known) = known {
            known.shared.stop.send_replace(Stop::Close);
            set.ending.extend(known.job);
        }

        let (planned, compiled) = match plan {
            Ok(plan) => plan,
            Err(reason) => return self.stalled(&definition.name, dir, reason),
        };
        let shared = self.shared(&planned.view, Arc::clone(&planned.shape.schema), planned.shape.key.clone());
        shared.about.lock().report.fingerprint = planned.shape.fingerprint;
        *shared.earlier.lock() = earlier;

        let running = self.run(start, planned.view.clone(), compiled, shared, dir, owner(false));
        Running { planned: Some(planned), ..running }
    }

    fn plan(
        &self,
        basis: Basis,
        binding: &Binding,
        definitions: &Arc<Definitions>,
    ) -> Result<(Planned, Compiled), SqlError> {
        let view = ViewDefinition {
            select: binding.select.clone(),
            ..ViewDefinition::parse(&basis.text, self.options.retain)?
        };
        let compiled = Planner::new(Arc::clone(definitions), basis.shapes.clone()).plan(binding)?;

        let (shape, inputs) = (Arc::new(compiled.shape()?), compiled.inputs.clone());
        let results = compiled.views.iter().map(|input| input.name.clone()).collect();
        Ok((Planned { basis, view, shape, inputs, results }, compiled))
    }
}

impl Set {
    fn links_of(&self, running: &Running, binding: &Binding, definitions: &Arc<Definitions>) -> Links {
        let shared = &running.shared;
        let results = running.planned.iter().flat_map(|planned| &planned.results);
        let upstreams = results.filter_map(|name| self.link(shared, &binding.inputs.get(name)?.name, definitions));

        let numbers =
            |columns: &Vec<String>| columns.iter().map(|column| shared.schema.index_of(column).ok()).collect();
        let of_sinks =
            running.planned.iter().flat_map(|planned| indexes_for_sinks(&shared.name, &planned.shape, definitions));
        let indexes = binding.indexes.values().filter_map(numbers).chain(of_sinks).collect();

        let old = self.replaced.iter().find(|(_, old)| Some(state_name(&old.dir)) == binding.replaces);
        let predecessor = old.map(|(_, old)| Arc::downgrade(&old.shared)).unwrap_or_default();
        let role = match binding.future_name {
            Some(_) => Role::Unnamed,
            None => Role::Current { since: binding.switched.unwrap_or(Lsn(0)), predecessor },
        };
        let origin = binding.origin.as_ref().map(|origin| origin.lsn).unwrap_or_default();
        Links { definitions: Arc::clone(definitions), upstreams: upstreams.collect(), indexes, role, origin }
    }

    /// A temporary view keeps its link to a view whose name is gone, and stops with that view.
    pub(super) fn link_temporary(&self, temporary: &Shared) {
        let Some(definitions) = self.definitions.clone() else { return };

        let renew = |old: &UpstreamLink| self.link(temporary, &old.name, &definitions).unwrap_or_else(|| old.clone());
        let upstreams = temporary.links().upstreams.iter().map(renew).collect();
        temporary.set_links(Links { definitions, upstreams, ..Links::default() });
    }

    pub(super) fn link(&self, reader: &Shared, name: &str, definitions: &Definitions) -> Option<UpstreamLink> {
        let view = Arc::clone(&self.views.get(name)?.shared);
        let known = reader.links().upstreams.iter().find(|link| Arc::ptr_eq(&link.view, &view)).map(|link| link.since);
        Some(UpstreamLink { name: name.to_owned(), view, since: known.unwrap_or(definitions.get(name)?.altered) })
    }
}

impl Running {
    /// The name of the state, and its shape.
    pub(super) fn shape(&self) -> Option<(String, Arc<Shape>)> {
        Some((state_name(&self.dir), Arc::clone(&self.planned.as_ref()?.shape)))
    }
}

/// The planner lists the columns that the view sees. A replacement also sees those that were added since.
fn with_current_columns(error: SqlError, binding: &Binding, definitions: &Definitions) -> SqlError {
    let tables = binding.inputs.values().filter_map(|input| {
        let table = captured(definitions.get(&input.name)?)?;
        Some(format!("\"{}\" now has the columns {}", input.name, table.column_names().join(", ")))
    });
    let tables: Vec<_> = tables.collect();

    if error.sqlstate != sqlstate::UNDEFINED_COLUMN || tables.is_empty() {
        return error;
    }
    error.with_hint(tables.join("; "))
}
