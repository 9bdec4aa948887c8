//! Decides the *presence* of each table and view on this member, after the definitions or the placement have changed.
//!
//! The placement says which members should have a relation. A wanted one is `Kept`, or `Arriving` while this member has
//! yet to catch up with the others. An unwanted one that still has a state here is `Leaving`, and keeps running until
//! `moves.rs` has handed it over and released it. Any other is `Elsewhere`. A relation also stays for as long as a view
//! on this member reads it.
//!
//! `Inner` (`views.rs`) is the data behind `Views`, the handle to all tables and views of this member. Its lock
//! `running` has a `Set`, whose `views` has one `Running` for each relation, by name. That has the plan (`planned`),
//! the `job` that maintains the relation, the directory of its stored state (`dir`), and what the job shares with
//! readers (`shared`). `started` is the LSN that was applied when this process started. `state_of` returns the name of
//! a relation's directory, and `with_inputs` adds all relations that the given ones read. Only a relation that has got
//! a job has a memory `account`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_handle::{DefinitionId, Presence};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};

use super::{Inner, Running};
use crate::placement::{Placement, state_of, with_inputs};
use crate::state_dir::state_name;

impl Running {
    /// Whether this member maintains the relation, or has tried to.
    pub(super) fn is_run(&self) -> bool {
        self.account.is_some()
    }
}

impl Inner {
    /// The presence that each stored relation gets. One that has a state here remains, unless it is in `released`.
    pub(super) fn presences(
        &self,
        definitions: &SqlCatalog,
        placement: &Placement,
        released: &BTreeSet<DefinitionId>,
    ) -> BTreeMap<DefinitionId, Presence> {
        let of_running = |running: &Running| (state_name(&running.dir), running.shared.presence());
        let by_state = BTreeMap::from_iter(self.running.lock().views.values().map(of_running));
        let relations = Vec::from_iter(definitions.all().filter_map(|item| Some((item, state_of(item)?))));

        let has_state = |state: &String| {
            by_state.get(state).map_or_else(|| self.dir.join(state).exists(), |known| *known != Presence::Elsewhere)
        };
        let kept = relations.iter().filter(|(item, state)| {
            placement.includes(item.id, self.node) || has_state(state) && !released.contains(&item.id)
        });
        let kept = with_inputs(kept.map(|(item, _)| Arc::clone(item)).collect(), definitions);

        let presence = |item: &CatalogItem, state: &String| {
            let is_wanted = placement.includes(item.id, self.node);
            match by_state.get(state) {
                _ if !kept.contains(&item.id) => Presence::Elsewhere,
                Some(Presence::HandedOver) if !is_wanted => Presence::HandedOver,
                _ if !is_wanted => Presence::Leaving,
                Some(Presence::Kept) => Presence::Kept,
                // A relation that is on all members, or that was defined while this process was running, is built by
                // its members at the same time. So it is not arriving from another one.
                None if placement.assignment(item.id).is_none() || item.altered > self.started => Presence::Kept,
                _ => Presence::Arriving,
            }
        };
        relations.iter().map(|(item, state)| (item.id, presence(item, state))).collect()
    }
}
