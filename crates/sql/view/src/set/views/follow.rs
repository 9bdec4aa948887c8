//! Makes the running relations (materialized views and tables with a key) match the definitions in the log. It runs on
//! every member, after each change of the definitions or of the *placement*, which says which members keep each
//! relation.
//!
//! One entry can create, drop, rename and replace many relations. Each must keep its stored data (its *state*) if that
//! is still valid, and must learn of a replacement before it passes the LSN of that entry. Planning can take long, and
//! the relations that the entry does not affect must not wait for it.
//!
//! For example, `ALTER MATERIALIZED VIEW a RENAME TO b` changes the name of a view, but not the name of its state. That
//! is in the view's `Binding`, which is stored with its statement. So `follow` matches the running relations with the
//! definitions by their states, and finds `a` again as `b`. The plan is equal, so the job that maintains the view with
//! that plan (its *run*) continues. It only gets a new name and new `Links`, which list its inputs, sinks and indexes
//! under one version of the definitions. A relation does not advance while its links are outdated.
//!
//! The methods belong to `Inner`, which has one `Running` for each relation of this member in its lock `running`.
//! `follow_definitions` does this:
//!
//! 1. `continue_unchanged` renews the links of all relations that the change does not affect, so that they advance.
//! 2. The further steps visit only the relations that are connected with a changed definition (`Visited`). `plan_changed`
//!    plans each of them whose `Basis` has changed, inputs first. The running relations are not locked meanwhile.
//! 3. `update` keeps each run whose plan and options are the same. Otherwise it closes the run, and starts another one
//!    with the same directory. A relation that only other members keep (`Presence::Elsewhere`) is planned, but not run.
//! 4. If the binding says that a new state `replaces` an old one, the old view stays readable for a minute, for the
//!    readers that have not reached the switch. A *switch* takes these readers to the new state (`switches.rs`).
//! 5. Each view registers a *hold*, which makes its inputs keep the changes that it has not stored. Only then do the
//!    relations get their new links, so that none discards a change that a new reader needs.
//! 6. The states that no definition names are removed.
//!
//! Invariants: a state is removed only if no definition names it, or if `moves.rs` has released it. Only one thread
//! follows the definitions at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_account::{Account, Owner};
use daybook_handle::{DefinitionId, DefinitionKind, Definitions, Presence};
use daybook_query::SqlError;
use daybook_sql_catalog::{Binding, CatalogItem, InputTopics, SqlCatalog, retain_of};
use daybook_table::{Relation, SkippedRecords, TableDefinition};
use daybook_types::{Lsn, NodeId};

use super::{Inner, Running, Set, StateStart};
use crate::maintain::earlier_run::pass_to_next_run;
use crate::maintain::runner::catching_panics;
use crate::plan::compiled::{Compiled, Shape};
use crate::plan::names::EnumOrders;
use crate::plan::planner::Planner;
use crate::relation::links::{Links, REPLACED_KEPT, Role, UpstreamLink};
use crate::relation::sink_relations::{sink_of_outbox, sinks_of};
use crate::relation::{Stop, StoredRelation};
use crate::set::placement::Placement;
use crate::set::sink_input::key_choice::indexes_for_sinks;
use crate::state::index::{IndexKey, PlannedIndex};
use crate::state::table::has_same_columns;
use crate::store::state_dir::state_name;
use crate::types::definition::ViewDefinition;
use crate::types::read_columns::{PresentColumns, ReadTable};
use crate::types::status::ViewState;

/// The plan of a running view.
pub(super) struct Planned {
    basis: Basis,
    view: ViewDefinition,
    /// The columns and the key of the result, and the hashes that say whether a stored state fits the plan.
    pub shape: Arc<Shape>,
    /// The inputs that it reads from topics.
    pub inputs: Vec<Arc<Relation>>,
    /// The tables whose stored rows it reads.
    pub stored_tables: Vec<Arc<Relation>>,
    /// The names in the query of those tables and of the views that it reads.
    results: Vec<String>,
    tables: Arc<[ReadTable]>,
    enum_orders: EnumOrders,
}

/// A new plan, or the reason why the view is stalled.
type NewPlan = Result<(Planned, Compiled), String>;

/// Everything on which the plan of a relation depends. The relation is planned again when this changes.
#[derive(Clone, PartialEq)]
struct Basis {
    text: String,
    /// The option `retain` of a table, which is not a part of its statement.
    retain: Option<String>,
    /// Likewise, the invalid records that a table skips.
    skipped: Option<SkippedRecords>,
    is_elsewhere: bool,
    /// The definitions that the query sees through its binding.
    visible: Definitions,
    /// The shapes of the views that it reads, by the names of their states.
    shapes: BTreeMap<String, Arc<Shape>>,
}

/// The names of the relations that one round examines, before and after the change. `None` stands for all.
struct Visited(Option<BTreeSet<String>>);

impl Inner {
    pub(super) fn follow_definitions(&self) {
        let _following = self.following.lock();
        let mut set = self.running.lock();
        self.remove_replaced(&mut set, REPLACED_KEPT);

        let definitions = self.definitions.current();
        if set.is_closed || set.definitions.as_ref().is_some_and(|known| Arc::ptr_eq(known, &definitions)) {
            return;
        }
        drop(set);

        self.continue_unchanged();
        let placement = Placement::of(&definitions, &self.shard);
        self.follow(definitions, placement, &BTreeSet::new());
    }

    /// Follows a change of the members or the topics. `released` has the relations that this member may give up under
    /// the placement `known`, so it is ignored if the placement has changed since.
    pub(super) fn follow_moves(&self, known: &Placement, mut released: BTreeSet<DefinitionId>) {
        let _following = self.following.lock();
        let definitions = self.definitions.current();
        let placement = Placement::of(&definitions, &self.shard);
        if placement != *known {
            released.clear();
        }
        self.follow(definitions, placement, &released);
    }

    /// The caller must hold the lock `following`.
    fn follow(&self, definitions: Arc<SqlCatalog>, placement: Placement, released: &BTreeSet<DefinitionId>) {
        let presences = self.presences(&definitions, &placement, released);
        let elsewhere = presences.iter().filter(|(_, presence)| **presence == Presence::Elsewhere);
        let elsewhere = BTreeSet::from_iter(elsewhere.map(|(id, _)| *id));
        let has_moved = std::mem::replace(&mut *self.elsewhere.lock(), elsewhere.clone()) != elsewhere;
        let visited = if has_moved { Visited(None) } else { self.visited(&definitions, &placement, &presences) };
        let relations = stored_relations(&definitions, &visited);

        let mut plans = self.plan_changed(&definitions, &relations, &visited);
        let set = &mut *self.running.lock();
        if set.is_closed {
            return;
        }

        set.placement = Arc::new(placement);
        let running = set.views.extract_if(.., |name, _| visited.includes(name));
        let mut by_state: BTreeMap<_, _> = running.map(|(_, running)| (state_name(&running.dir), running)).collect();
        set.views.values().for_each(|running| running.shared.renew_links(definitions.stored()));
        let mut new_links = Vec::new();
        for (view, binding) in relations {
            let view = &view;
            let known = binding.state().and_then(|state| by_state.remove(state));
            let presence = presences[&view.id];
            let running = match plans.remove(&view.name) {
                Some(plan) => self.update(known, plan, (view, &binding), presence, &definitions),
                None => known.expect("only a running view is not planned"),
            };

            running.shared.registration.set_presence(presence);
            if running.planned.is_some() {
                running.shared.registration.set_name(binding.future_name.clone().unwrap_or_else(|| view.name.clone()));
            }

            if let Some(old) = binding.replaces.as_ref().and_then(|state| by_state.remove(state)) {
                let at = binding.switched.unwrap_or(view.altered);
                self.replace(set, (old, &running.shared), (view, at), &definitions);
            }

            let links =
                Links { id: Some(view.id), ..set.links_of(&running, (view, &binding), self.node, &definitions) };
            assert!(
                !running.is_run() || links.upstreams.iter().all(|link| !link.view.is_elsewhere()),
                "a member that runs a view has its inputs"
            );
            running.shared.hold_inputs(&links);
            new_links.push((Arc::clone(&running.shared), links));
            set.views.insert(view.name.clone(), running);
        }

        if let Some(before) = set.definitions.replace(Arc::clone(&definitions)) {
            self.switch_sinks(set, [&before, &definitions], &mut by_state);
        }
        set.temporary.iter().filter_map(|(_, view)| view.upgrade()).for_each(|view| set.link_temporary(&view));

        // A relation advances only now, when the holds of its readers are known.
        new_links.into_iter().for_each(|(relation, links)| relation.set_links(links));

        by_state.into_values().for_each(|dropped| self.remove(set, dropped));
        set.ending.retain(|job| !job.is_finished());
    }

    /// The relations that can need another plan or other links than they have.
    fn visited(
        &self,
        definitions: &SqlCatalog,
        placement: &Placement,
        presences: &BTreeMap<DefinitionId, Presence>,
    ) -> Visited {
        let set = self.running.lock();
        let Some(before) = set.definitions.as_ref().filter(|_| *set.placement == *placement) else {
            return Visited(None);
        };

        let is_settled = |running: &Running| {
            let presence = running.shared.links().id.and_then(|id| presences.get(&id));
            presence == Some(&running.shared.presence())
                && running.planned.as_ref().is_some_and(|planned| planned.has_enums_of(definitions))
        };
        let unsettled = set.views.iter().filter(|(_, running)| !is_settled(running)).map(|(name, _)| name);
        let changed = Vec::from_iter(before.differences(definitions).chain(unsettled).map(String::as_str));

        let connected = [&**before, definitions].map(|catalog| catalog.connected_with(changed.iter().copied()));
        Visited(Some(connected.into_iter().flatten().map(str::to_owned).collect()))
    }

    /// Whether the view `name` runs with the current definitions of itself and of everything that it reads.
    pub(super) fn is_current(&self, name: &str) -> bool {
        self.continue_unchanged();
        let running = self.running.lock().views.get(name).map(|running| running.shared.links());
        running.is_some_and(|links| Arc::ptr_eq(&links.definitions, &self.shard.definitions()))
    }

    /// Lets the views that no change of definitions affects advance, without waiting for the plans of other views.
    pub(super) fn continue_unchanged(&self) {
        let set = self.running.lock();
        let definitions = self.definitions.current();
        let Some(known) = set.definitions.as_ref().filter(|known| !Arc::ptr_eq(known, &definitions)) else { return };

        let mut unchanged = BTreeSet::new();
        for definition in definitions.inputs_first() {
            let is_known = known.get(&definition.name) == Some(&definition);
            if is_known && definition.uses.iter().all(|used| unchanged.contains(used)) {
                unchanged.insert(definition.name.clone());
            }
        }

        let defined = unchanged.iter().filter_map(|name| Some(Arc::clone(&set.views.get(name)?.shared)));
        let temporary = set.temporary.iter().filter_map(|(_, view)| view.upgrade());
        for view in defined.chain(temporary) {
            let links = view.links();
            let tables = links.columns.tables.iter().filter_map(|table| Some(&table.present(&definitions)?.name));
            let is_affected =
                links.upstreams.iter().map(|link| &link.name).chain(tables).any(|name| !unchanged.contains(name));
            if !is_affected {
                view.renew_links(definitions.stored());
            }
        }
    }

    /// Plans the views that do not run with a current plan. Returns the plans by the names of the views.
    fn plan_changed(
        &self,
        definitions: &Arc<SqlCatalog>,
        relations: &[(Arc<CatalogItem>, Binding)],
        visited: &Visited,
    ) -> BTreeMap<String, NewPlan> {
        let basis_of = |running: &Running| {
            let (state, shape) = running.shape()?;
            let planned = running.planned.as_ref().filter(|planned| planned.has_enums_of(definitions))?;
            Some((state, (planned.basis.clone(), shape)))
        };
        let set = self.running.lock();
        let running = set.views.iter().filter(|(name, _)| visited.includes(name));
        let mut by_state: BTreeMap<_, _> = running.filter_map(|(_, running)| basis_of(running)).collect();
        drop(set);

        let mut plans = BTreeMap::new();
        let mut by_name = BTreeMap::<String, (String, Arc<Shape>)>::new();
        for (view, binding) in relations {
            let state = binding.state().unwrap_or_default();
            let shapes = binding.results().filter_map(|name| by_name.get(name).cloned()).collect();
            let retain = retain_of(view).map(str::to_owned);
            let is_elsewhere = self.elsewhere.lock().contains(&view.id);
            let table = view.is_stored_table().then(|| view.table().ok()).flatten();
            let skipped = table.map(|table| table.skipped.clone());
            let visible = binding.visible(definitions);
            let basis = Basis { text: view.text.clone(), retain, skipped, is_elsewhere, visible, shapes };

            let shape = match by_state.remove(state).filter(|(known, _)| *known == basis) {
                Some((_, shape)) => Some(shape),
                None => {
                    let plan = self.plan_in_account(basis, view, binding, definitions);
                    let shape = plan.as_ref().ok().map(|(planned, _)| Arc::clone(&planned.shape));
                    plans.insert(view.name.clone(), plan);
                    shape
                }
            };
            by_name.extend(shape.map(|shape| (view.name.clone(), (state.to_owned(), shape))));

            if let Some(replaced) = &binding.replaces {
                by_state.remove(replaced);
            }
        }
        plans
    }

    /// Plans a relation in its own memory account, and turns a panic into an error. A relation that is suspended
    /// because it has ended the process is not planned.
    fn plan_in_account(
        &self,
        basis: Basis,
        view: &CatalogItem,
        binding: &Binding,
        definitions: &Arc<SqlCatalog>,
    ) -> NewPlan {
        let id = account_id(binding);
        if let Some(reason) = self.suspension(id) {
            return Err(reason);
        }

        let account = Account::open(Owner::View { id, name: view.name.clone(), is_planning: true });
        account.run(|| catching_panics(|| self.plan(basis, view, binding, definitions))).map_err(|error| {
            format!("its query can't be planned: {error}; change it with CREATE OR REPLACE MATERIALIZED VIEW")
        })
    }

    /// Removes the views that were replaced at least `readable_for` ago, unless a switch has yet to keep their states.
    pub(super) fn remove_replaced(&self, set: &mut Set, readable_for: Duration) {
        let is_expired = |(since, old): &mut (Instant, Running)| {
            since.elapsed() >= readable_for && !self.switches.is_keeping(Some(&old.shared))
        };
        let expired: Vec<_> = set.replaced.extract_if(.., is_expired).collect();
        expired.into_iter().for_each(|(_, old)| self.remove(set, old));
    }

    /// Stops a relation and removes its state. If the view that it has replaced is still kept, that is removed too.
    fn remove(&self, set: &mut Set, running: Running) {
        let is_predecessor = |(_, old): &(Instant, Running)| matches!(&old.shared.links().role, Role::Replaced { successor, .. } if Arc::ptr_eq(successor, &running.shared));
        if let Some(at) = set.replaced.iter().position(is_predecessor) {
            let (_, old) = set.replaced.remove(at);
            self.remove(set, old);
        }

        set.ending.push(self.end(running));
    }

    /// Returns the relation that runs with `plan`. `known` is the one that has the same state now, and it continues if
    /// its plan and options are unchanged. Otherwise a new run starts with the stored state. If planning has failed,
    /// the relation is stalled with that reason.
    fn update(
        &self,
        mut known: Option<Running>,
        plan: NewPlan,
        (definition, binding): (&CatalogItem, &Binding),
        presence: Presence,
        definitions: &Arc<SqlCatalog>,
    ) -> Running {
        let dir = self.dir.join(binding.state().unwrap_or_default());
        let is_unchanged = |known: &mut Running| match (&known.planned, &plan) {
            _ if known.shared.is_elsewhere() != (presence == Presence::Elsewhere) => false,
            (Some(old), Ok((new, _))) if old.view.is_table => {
                (old.view.retain, old.view.keeps_every_lsn) == (new.view.retain, new.view.keeps_every_lsn)
                    && old
                        .table()
                        .zip(new.table())
                        .is_some_and(|(old, new)| has_same_columns(old, new) && old.skipped == new.skipped)
            }
            (Some(old), Ok((new, _))) => {
                let renamed = ViewDefinition { name: new.view.name.clone(), ..old.view.clone() };
                let has_same_topics = InputTopics::of(&old.stored_tables) == InputTopics::of(&new.stored_tables);
                renamed == new.view
                    && old.inputs == new.inputs
                    && has_same_topics
                    && old.enum_orders == new.enum_orders
                    && old.shape.has_same_state(&new.shape)
            }
            (None, Err(_)) => known.shared.name() == definition.name,
            _ => false,
        };
        if let Some(same) = known.take_if(is_unchanged) {
            return Running { planned: plan.ok().map(|(planned, _)| planned), ..same };
        }

        let is_new = known.is_none() && binding.origin_lsn() > self.started;
        // A relation that arrives from other members or leaves for them has no run to continue. If it leaves, its state
        // is removed. In both cases the next job must wait for that removal.
        let without_state = known.take_if(|known| known.shared.is_elsewhere() || presence == Presence::Elsewhere);
        let removal = without_state.and_then(|known| {
            if known.shared.is_elsewhere() {
                return known.job;
            }
            tracing::info!(relation = %definition.name, "removing the state of a relation that has moved to other members");
            known.shared.registration.set_presence(Presence::Elsewhere);
            Some(self.end(known))
        });

        let start = StateStart {
            earlier_job: known.as_mut().and_then(|known| known.job.take()).or(removal),
            is_temporary: false,
            created: binding.origin_lsn(),
            // A table follows the topic that has its name now.
            moved_to: match definition.is_stored_table() {
                true => binding.topics.named.keys().cloned().collect(),
                false => binding.moved_topics(definitions).into_values().collect(),
            },
            is_new,
            is_successor: binding.replaces.is_some(),
        };

        let plan = plan.map(|(planned, compiled)| {
            let shared = self.shared(
                &planned.view,
                &dir,
                Arc::clone(&planned.shape.schema),
                planned.shape.key.clone(),
                planned.table(),
            );
            (planned, compiled, shared)
        });
        let earlier = known.as_ref().map(|known| Arc::downgrade(&known.shared));
        if let Some(known) = &known {
            if let Ok((.., next)) = &plan {
                pass_to_next_run(&known.shared, next);
                self.switches.redirect(&known.shared, next);
            }
            known.shared.requests.set_stop(Stop::Close);
        }

        let (planned, compiled, shared) = match plan {
            Ok(plan) => plan,
            Err(reason) => {
                let stalled = self.stalled(definition, dir, reason);
                earlier.and_then(|run| run.upgrade()).inspect(|run| self.switches.redirect(run, &stalled.shared));
                return Running { job: start.earlier_job, ..stalled };
            }
        };
        shared.status.details().report.fingerprint = planned.shape.fingerprint;
        shared.registration.set_earlier_run(earlier);
        shared.registration.set_presence(presence);
        if presence == Presence::Elsewhere {
            shared.set_state(ViewState::Elsewhere);
            shared.hold.release();
            // The relation does not run here, but the names of its topics are still needed. A statement on this member
            // can copy the rows that its sink has set aside, and must record their topics so that an erasure finds the
            // copy.
            let catalog = self.shard.catalog();
            let inputs = planned.inputs.iter().chain(&planned.stored_tables);
            let topics = inputs.flat_map(|input| input.topics(&catalog).unwrap_or_default());
            shared.status.details().names =
                topics.filter_map(|id| Some((id, catalog.topic_by_id(id)?.name.to_string()))).collect();
            return Running { planned: Some(planned), shared, job: start.earlier_job, account: None, dir };
        }

        let owner = Owner::View { id: account_id(binding), name: definition.name.clone(), is_planning: false };
        let running = self.run(start, planned.view.clone(), compiled, shared, dir, owner);
        Running { planned: Some(planned), ..running }
    }

    /// Plans one relation, and derives its options from its definition.
    fn plan(
        &self,
        basis: Basis,
        view: &CatalogItem,
        binding: &Binding,
        definitions: &Arc<SqlCatalog>,
    ) -> Result<(Planned, Compiled), SqlError> {
        let planner = Planner::new(Arc::clone(definitions), basis.shapes.clone());
        let (view, compiled) = if view.is_stored_table() {
            let name = view.name.clone();
            let select = if view.is_scheduled() { view.create_table()?.text() } else { view.statement() }.to_owned();
            let default = self.options.table_retain;
            let retain = retain_of(view).and_then(|text| default.parse(text).ok());
            let table = ViewDefinition {
                name,
                select,
                retain: retain.unwrap_or(default),
                keeps_every_lsn: retain.is_some(),
                is_table: true,
                ..Default::default()
            };
            (table, Compiled::of_table(view.relation()?)?)
        } else {
            let options = ViewDefinition::of(view.view()?, self.options.retain)?;
            let sink = sink_of_outbox(view.future_name().unwrap_or(&view.name), definitions);
            // The view of a sink that appends keeps only the undelivered rows, in an *outbox*.
            let has_outbox = sink.is_some();
            let sorts_by_cause = sink.is_some_and(|sink| sink.sink().is_ok_and(|sink| sink.appends_events()));
            // The input of appends cannot be corrected, so most sinks omit a failing row. A sink of events must keep the
            // order of each stream. It stops before that row, and continues there when its query is replaced.
            let skips_errors = options.skips_errors || has_outbox && !sorts_by_cause;
            (
                ViewDefinition { select: binding.select.clone(), skips_errors, has_outbox, sorts_by_cause, ..options },
                planner.plan(binding)?,
            )
        };

        let shape = Arc::new(compiled.shape()?);
        let inputs = compiled.inputs.clone();
        let results = compiled.views.iter().map(|input| input.name.clone()).collect();
        let tables = Arc::clone(&compiled.tables);
        let stored_tables = compiled.stored_tables();
        let enum_orders = compiled.enum_orders.clone();
        Ok((Planned { basis, view, shape, inputs, stored_tables, results, tables, enum_orders }, compiled))
    }
}

impl Set {
    /// Finds the inputs, indexes, sinks and role of a relation under `definitions`. Its inputs must already be in the
    /// set.
    fn links_of(
        &self,
        running: &Running,
        (item, binding): (&CatalogItem, &Binding),
        node: NodeId,
        definitions: &Arc<SqlCatalog>,
    ) -> Links {
        let shared = &running.shared;
        let results = running.planned.iter().flat_map(|planned| &planned.results);
        let upstreams = results.filter_map(|name| self.link(shared, &binding.inputs.get(name)?.name, definitions));

        // The label of an index restricts it to some members. A replacement that is being built does not have these
        // labels, so they are taken from the view whose name it will get (`future_name`).
        let labeled = item.future_name().and_then(|name| definitions.get(name)).map_or(item, Arc::as_ref).indexes();
        let declared = item
            .indexes()
            .into_iter()
            .filter(|(name, _)| labeled.get(name).is_none_or(|index| self.placement.includes_index(index, node)));
        let mut ordered = Vec::new();
        let mut search_indexes = Vec::new();
        for index in declared.filter_map(|(_, index)| PlannedIndex::of_index(&shared.schema, &index).ok()) {
            match index {
                PlannedIndex::Ordered(key) => ordered.extend(key.with_collated(&shared.schema)),
                PlannedIndex::Search(parts) => search_indexes.extend(parts),
            }
        }
        search_indexes.sort_unstable_by_key(|index| index.id);
        search_indexes.dedup_by_key(|index| index.id);
        let of_sinks =
            running.planned.iter().flat_map(|planned| indexes_for_sinks(&shared.name(), &planned.shape, definitions));
        let of_sinks = of_sinks.filter_map(|columns| IndexKey::of_columns(&shared.schema, &columns));
        let indexes = ordered.into_iter().map(Arc::new).chain(of_sinks).collect();

        let old = self.replaced.iter().find(|(_, old)| Some(state_name(&old.dir)) == binding.replaces);
        let predecessor = old.map(|(_, old)| Arc::downgrade(&old.shared)).unwrap_or_default();
        let role = match binding.future_name {
            Some(_) => Role::Unnamed,
            None => Role::Current { since: binding.switched.unwrap_or(Lsn(0)), predecessor },
        };
        let origin = binding.origin.as_ref().map(|origin| origin.lsn).unwrap_or_default();

        let tables = running.planned.as_ref().map(|planned| Arc::clone(&planned.tables));
        let mut columns = PresentColumns::of(tables.unwrap_or_default(), definitions);
        columns.obstacle = columns.obstacle.or_else(|| Some(definitions.check_names(item).err()?.message));
        let sinks = sinks_of(&shared.name(), definitions).map(|(name, _)| name.clone()).collect();
        let definitions = Arc::clone(definitions.stored());
        let upstreams = upstreams.collect();
        Links { id: None, definitions, upstreams, sinks, indexes, search_indexes, columns, role, origin }
    }

    /// Renews the links of a temporary view, which belongs to one subscription. It follows an input that was renamed.
    /// It keeps its link to one that was dropped, and stops with that input.
    pub(super) fn link_temporary(&self, temporary: &StoredRelation) {
        let Some(definitions) = self.definitions.clone() else { return };

        let links = temporary.links();
        let renew = |old: &UpstreamLink| {
            let current = links.definitions.get(&old.name).and_then(|view| definitions.by_id(view.id));
            let name = current.map_or(&old.name, |view| &view.name);
            self.link(temporary, name, &definitions).unwrap_or_else(|| old.clone())
        };
        let upstreams = links.upstreams.iter().map(renew).collect();
        let columns = PresentColumns::of(Arc::clone(&links.columns.tables), &definitions);
        temporary.set_links(Links {
            definitions: Arc::clone(definitions.stored()),
            upstreams,
            columns,
            ..Links::default()
        });
    }

    /// The link through which `reader` reads the relation `name`. `None` if that relation is not in the set.
    pub(super) fn link(&self, reader: &StoredRelation, name: &str, definitions: &SqlCatalog) -> Option<UpstreamLink> {
        let view = Arc::clone(&self.views.get(name)?.shared);
        let known = reader.links().upstreams.iter().find(|link| Arc::ptr_eq(&link.view, &view)).map(|link| link.since);
        // `since` is the first LSN at which the reader may use this input. A replacement has no such limit. Only other
        // replacements read it, and they must be able to end a step where their sink has ended a batch, which can be
        // before their creation.
        let is_replacement = definitions.get(name).is_some_and(|item| item.future_name().is_some());
        let since =
            if view.is_table || is_replacement { Lsn(0) } else { known.unwrap_or(definitions.get(name)?.altered) };
        Some(UpstreamLink { name: name.to_owned(), view, since })
    }
}

impl Visited {
    fn includes(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|names| names.contains(name))
    }
}

/// The visited tables with keys, and then the visited materialized views, each after those that it reads.
fn stored_relations(definitions: &SqlCatalog, visited: &Visited) -> Vec<(Arc<CatalogItem>, Binding)> {
    let tables = definitions.all().filter(|table| visited.includes(&table.name) && table.is_stored_table());
    let tables = tables.map(|table| (Arc::clone(table), Binding::of_table(table)));
    let is_view =
        |view: &Arc<CatalogItem>| view.kind == DefinitionKind::MaterializedView && visited.includes(&view.name);
    let views = definitions.inputs_first().into_iter().filter(is_view);
    tables.chain(views.map(|view| (Arc::clone(&view), Binding::of(&view)))).collect()
}

impl Planned {
    /// Whether it has the present labels of the enums by which it sorts.
    fn has_enums_of(&self, definitions: &SqlCatalog) -> bool {
        self.enum_orders
            .iter()
            .all(|(name, order)| definitions.enum_order(name).is_none_or(|present| present == *order))
    }

    /// `None` for a view.
    pub(super) fn table(&self) -> Option<&TableDefinition> {
        match self.inputs.first().filter(|_| self.view.is_table).map(|input| &**input)? {
            Relation::Table { definition, .. } => Some(definition),
            Relation::Events { .. } => None,
        }
    }
}

impl Running {
    /// The name of the state, and its shape.
    pub(super) fn shape(&self) -> Option<(String, Arc<Shape>)> {
        Some((state_name(&self.dir), Arc::clone(&self.planned.as_ref()?.shape)))
    }
}

fn account_id(binding: &Binding) -> u64 {
    xxhash_rust::xxh3::xxh3_64(binding.state().unwrap_or_default().as_bytes()).max(1)
}
