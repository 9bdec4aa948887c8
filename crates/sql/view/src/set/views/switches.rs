//! Begins a switch (`switch.rs`) where a change of the definitions replaces a view or gives a sink another input, and
//! finds the sinks that still need one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use daybook_connector_statements::sink::SinkDefinition;
use daybook_handle::{DefinitionKind, LocationReport};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_types::Lsn;

use super::{Inner, Running, Set};
use crate::relation::StoredRelation;
use crate::relation::holds::FollowingReaders;
use crate::relation::links::{Links, Role};
use crate::relation::sink_relations::{sinks_of, state_of, stored_inputs};
use crate::store::state_dir::has_checkpoint;
use crate::switch::{Leaving, SinkReading};

impl Inner {
    /// Takes all readers of `old` to `new`, which has the definition `view` and replaces it at `at`.
    pub(super) fn replace(
        &self,
        set: &mut Set,
        (old, new): (Running, &Arc<StoredRelation>),
        (view, at): (&CatalogItem, Lsn),
        definitions: &SqlCatalog,
    ) {
        if old.shared.links().id == Some(view.id) {
            self.switches.redirect(&old.shared, new);
            let leaving =
                Leaving { sinks: sinks_reading(&view.name, definitions), others: old.shared.following_readers() };
            self.switches.begin_beside([&old.shared, new], at, None, leaving);
        }
        set.retire(old, new, at);
    }

    /// Takes each sink whose input is another relation than in `before` to that relation. If its earlier input is a view
    /// among the `dropped` relations, that continues to run for a while.
    pub(super) fn switch_sinks(
        &self,
        set: &mut Set,
        [before, after]: [&SqlCatalog; 2],
        dropped: &mut BTreeMap<String, Running>,
    ) {
        for (item, sink) in upsert_sinks(after).filter(|(_, sink)| !sink.input.has_several_tables()) {
            let earlier = before.by_id(item.id).and_then(|earlier| before.get(&earlier.name)?.sink().ok());
            let inputs =
                earlier.and_then(|earlier| stored_inputs(earlier, before).pop()).zip(stored_inputs(sink, after).pop());
            let Some((old, new)) = inputs.filter(|(old, new)| old.id != new.id) else { continue };
            let Some((old_state, new)) = state_of(&old).zip(state_of(&new).and_then(|state| set.find(&state))) else {
                continue;
            };

            if dropped.get(&old_state).is_some_and(|old| !old.shared.is_table)
                && let Some(old) = dropped.remove(&old_state)
            {
                set.retire(old, &new, item.altered);
            }
            if let Some(old) = set.find(&old_state).filter(|old| !Arc::ptr_eq(old, &new)) {
                let leaving = Leaving { sinks: vec![(&item.name, sink)], others: FollowingReaders::default() };
                self.switches.begin_beside([&old, &new], item.altered, Some(sink.id), leaving);
            }
        }
    }

    /// Continues the switches of the previous process, and begins those that it had not stored. Call it after the relations
    /// have started, and before the states without a definition are removed.
    pub(super) fn resume_switches(&self) {
        let set = self.running.lock();
        let Some(definitions) = &set.definitions else { return };
        for view in definitions.of_kind(DefinitionKind::MaterializedView) {
            let binding = Binding::of(view);
            let Some((earlier, running)) = binding.replaces.as_ref().zip(set.views.get(&view.name)) else { continue };
            if has_checkpoint(&self.dir.join(earlier)) && !self.switches.has_switch_from(earlier) && running.is_run() {
                let leaving =
                    Leaving { sinks: sinks_reading(&view.name, definitions), others: FollowingReaders::default() };
                let at = binding.switched.unwrap_or(view.altered);
                self.switches.begin_after_restart(earlier, &running.shared, at, leaving);
            }
        }

        let running = set.views.values().filter(|running| running.is_run());
        self.switches
            .resume(&running.map(|running| (running.shared.state_name.clone(), Arc::clone(&running.shared))).collect());
    }

    /// Removes the switches that no reader needs. Returns the lines for the report of an erasure about the others.
    pub(super) fn remove_passed_switches(&self) -> Vec<LocationReport> {
        if self.switches.is_empty() {
            return Vec::new();
        }

        let set = self.running.lock();
        let Some(definitions) = set.definitions.clone() else { return self.switches.locations(&BTreeMap::new()) };
        let mut sinks = Vec::new();
        for (item, sink) in upsert_sinks(&definitions) {
            let inputs = stored_inputs(sink, &definitions).into_iter().filter_map(|input| set.views.get(&input.name));
            sinks.extend(inputs.map(|input| SinkReading { name: &item.name, sink, input: Arc::clone(&input.shared) }));
        }
        drop(set);

        // After a change of the definitions, a sink can have another name, and a switch another state.
        let needed = self.switches.needed_by(&sinks);
        if Arc::ptr_eq(&definitions, &self.definitions.current()) {
            self.switches.remove_unneeded(&needed);
        }
        self.switches.locations(&needed)
    }
}

impl Set {
    /// Lets `old` run up to the LSN before `at`, for the readers that have not reached `successor`.
    fn retire(&mut self, old: Running, successor: &Arc<StoredRelation>, at: Lsn) {
        let role = Role::Replaced { since: old.shared.named_since(), at, successor: Arc::clone(successor) };
        old.shared.set_links(Links { role, ..Links::clone(&old.shared.links()) });
        self.replaced.push((Instant::now(), old));
    }

    fn find(&self, state: &str) -> Option<Arc<StoredRelation>> {
        let mut all = self.views.values().chain(self.replaced.iter().map(|(_, old)| old));
        all.find(|running| running.shared.state_name == state).map(|running| Arc::clone(&running.shared))
    }
}

fn upsert_sinks(definitions: &SqlCatalog) -> impl Iterator<Item = (&Arc<CatalogItem>, &SinkDefinition)> {
    let sinks = definitions.of_kind(DefinitionKind::Sink).filter_map(|item| Some((item, item.sink().ok()?)));
    sinks.filter(|(_, sink)| !sink.requires_appends())
}

fn sinks_reading<'d>(view: &'d str, definitions: &'d SqlCatalog) -> Vec<(&'d str, &'d SinkDefinition)> {
    sinks_of(view, definitions).map(|(name, sink)| (name.as_str(), sink)).collect()
}
