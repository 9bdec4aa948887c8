//! Lets a transaction change the query of a materialized view without a time in which the view is unreadable.
//!
//! A view with another query needs a new *state*, which is its stored rows and the data of its operators. Building that
//! can take hours, and the old state must serve reads until then. For example, a transaction gives `totals` another
//! `WHERE` condition. Its `Draft` has the catalog with that change in `definitions`, and the committed one in `base`.
//! The session then does this:
//!
//! 1. It calls `replacements`, and proposes the creation of `totals (replacement)`. That is an ordinary materialized
//!    view with the new query, so every member that keeps `totals` builds it.
//! 2. It waits until the replacement has caught up.
//! 3. It calls `switch_to`, which gives `totals` the state of the replacement. One log entry then drops the temporary
//!    name and makes all changes of the draft. `expected` lists the definitions that must not have changed meanwhile.
//!
//! Erasures use the same methods to build a view again with the same query (`rebuild`).
//!
//! The `Binding` that is stored with each view records its inputs, and names its state in `origin`. A view whose
//! `origin` is `None` therefore needs a replacement.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::{CreateDefinition, DefinitionChange, DefinitionRefusal, DropDefinition};
use daybook_connector_statements::sink::{SinkDefinition, sink_of_view};
use daybook_handle::DefinitionKind;
use daybook_sql_catalog::{Binding, CatalogItem, Origin, SqlCatalog, UNCOMMITTED};
use daybook_table::Relation;
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, TimestampMs};

use super::{Draft, DraftError};
use crate::plan::planner::Planner;
use crate::relation::sink_relations::{sink_of_outbox, sinks_of};
use crate::types::continuity::{Need, continues_with_whole_rows};

/// The purpose in the temporary name of a state that a statement builds.
pub(crate) const REPLACEMENT: &str = "replacement";
/// The property in which [`Replacement::announcement`] stores its time.
pub(crate) const SWITCH_KEY: &str = "switch until";

/// A state that must be built before a draft is applied.
#[derive(Clone, Debug)]
pub struct Replacement {
    /// The name of the view in the draft.
    pub view: String,
    /// The name in the log of the view whose state is discarded. `None` for a new view.
    pub discards: Option<String>,
    pub create: CreateDefinition,
    /// The owner of the view, which also owns the replacement.
    owner: Option<String>,
}

impl Replacement {
    /// The changes that create the replacement under its temporary name.
    pub fn creation(&self) -> Vec<DefinitionChange> {
        let name = self.create.name.clone();
        let owner = DefinitionChange::SetOwner { name, owner: self.owner.clone(), must_exist: false };
        [DefinitionChange::Create(self.create.clone())]
            .into_iter()
            .chain(self.owner.is_some().then_some(owner))
            .collect()
    }

    /// The change that drops the temporary name.
    pub fn removal(&self) -> DefinitionChange {
        DefinitionChange::Drop(DropDefinition { kind: self.create.kind, name: self.create.name.clone(), cascade: true })
    }

    /// The change that asks the sink which appends the rows of the view to begin no further batch. It ends at `until`, so
    /// the sink also continues if the statement is lost in a crash.
    pub fn announcement(&self, until: TimestampMs) -> DefinitionChange {
        let name = self.create.name.clone();
        let value = Some(until.0.to_string());
        DefinitionChange::SetProperty { name, key: SWITCH_KEY.to_owned(), value, must_exist: Vec::new() }
    }

    /// Whether an earlier statement has left a replacement with this name.
    pub fn is_left_in(&self, definitions: &SqlCatalog) -> bool {
        definitions.get(&self.create.name).is_some_and(|found| found.future_name().is_some())
    }
}

impl Draft {
    /// Lists the states that must be built before the draft is applied. Inputs come first. If any view is replaced, the
    /// new views of the draft are included, because it can read them.
    pub fn replacements(&self) -> Vec<Replacement> {
        self.replacements_for(REPLACEMENT)
    }

    /// What happens to the readers of the replaced `view` that cannot continue with the difference, for `daybook plan`.
    pub fn interruptions(&self, view: &CatalogItem) -> Vec<&'static str> {
        let earlier = self
            .base
            .by_id(view.id)
            .and_then(|stored| self.views.planner(Arc::clone(&self.base)).shape_of(&stored.name, true).ok());
        let Some((earlier, later)) = earlier.zip(self.planner().shape_of(&view.name, true).ok()) else {
            return Vec::new();
        };
        let ends = |need: Need| !continues_with_whole_rows([&earlier.schema, &later.schema], need);

        let mut interruptions = Vec::new();
        let is_of_sink = sink_of_view(&view.name).is_some();
        if !is_of_sink && ends(Need::TypeAndNotNull) {
            interruptions.push("its subscriptions end");
        }
        let existed = |sink: &SinkDefinition| self.base.sinks().any(|earlier| earlier.id == sink.id);
        let mut sinks = sinks_of(&view.name, &self.definitions);
        if ends(Need::Type) && sinks.any(|(_, sink)| !sink.skips_load() && existed(sink)) {
            interruptions.push(if is_of_sink { "it sends all rows" } else { "its sinks send all rows" });
        }
        if sink_of_outbox(&view.name, &self.definitions).is_some_and(|sink| sink.sink().is_ok_and(|sink| sink.paused)) {
            interruptions.push("it is paused, and must have delivered its rows");
        }
        interruptions
    }

    /// The versions of tables that the views of the draft begin to read with `FOR SYSTEM_TIME AS OF`.
    ///
    /// If a replaced view has read the same versions, they are omitted. [`crate::Views::rebuild_loss`] finds out whether
    /// its replacement would lack any of them.
    pub fn newly_read_versions(&self) -> Vec<Arc<Relation>> {
        let is_built = |binding: &Binding| binding.origin.is_none() && !binding.topics.named.is_empty();

        let mut newly_read = Vec::new();
        for view in self.definitions.of_kind(DefinitionKind::MaterializedView) {
            if view.altered != UNCOMMITTED || !view.binding().is_some_and(is_built) {
                continue;
            }

            let mut read = versions_by_topic(&self.planner(), view);
            if !read.is_empty()
                && let Some(replaced) = self.base.by_id(view.id).and_then(|stored| self.base.get(&stored.name))
            {
                let read_before = versions_by_topic(&self.views.planner(Arc::clone(&self.base)), replaced);
                read.retain(|topic, _| !read_before.contains_key(topic));
            }
            newly_read.extend(read.into_values());
        }
        newly_read
    }

    /// Gives a view a new state with the same plan.
    pub(crate) fn rebuild(&mut self, name: &str) -> Result<(), DraftError> {
        let view = self.prepare(name)?;
        let old = Binding::of(&view);

        let replaces = old.state().map(str::to_owned);
        let first_origin = Some(old.bound_at());
        let new = Binding { origin: None, switched: None, replaces, first_origin, ..old };
        self.store(&view, new.text(view.text_without_binding()), view.uses.clone())
    }

    /// Like [`Self::replacements`]. `purpose` becomes a part of the temporary names.
    pub(crate) fn replacements_for(&self, purpose: &str) -> Vec<Replacement> {
        let mut names_in_log = self.names_in_log();
        let mut replacements = Vec::new();

        for view in self.definitions.inputs_first().iter().filter(|view| view.kind == DefinitionKind::MaterializedView)
        {
            let mut binding = self.binding_of_replacement(view);
            if binding.origin.is_some() {
                continue;
            }

            binding.skip_as_in(&self.definitions, &self.base);
            // The binding has the statements of the inputs that are not in the log.
            for input in binding.inputs.values_mut() {
                input.name = names_in_log.get(&input.name).cloned().unwrap_or_default();
            }
            let uses = binding.results().cloned().collect();
            let name = format!("{} ({purpose})", view.name);
            let discards = names_in_log.insert(view.name.clone(), name.clone());

            let binding = Binding { future_name: Some(view.name.clone()), replaces: None, ..binding };
            let create =
                CreateDefinition { kind: view.kind, name, text: binding.text(view.text_without_binding()), uses };
            replacements.push(Replacement { view: view.name.clone(), discards, create, owner: view.owner.clone() });
        }

        if replacements.iter().any(|replacement| replacement.discards.is_some()) { replacements } else { Vec::new() }
    }

    /// Gives the views the states of their replacements, which were created at `lsn`.
    pub fn switch_to(&mut self, replacements: &[Replacement], lsn: Lsn) -> Result<(), DraftError> {
        for Replacement { view, create, .. } in replacements {
            let view = self.get(view)?;
            let binding =
                Binding { origin: Some(Origin::new(&create.name, lsn)), ..self.binding_of_replacement(&view) };
            self.store(&view, binding.text(view.text_without_binding()), view.uses.clone())?;
        }

        self.changes.splice(..0, replacements.iter().rev().map(|replacement| replacement.removal().into()));
        Ok(())
    }

    /// A replacement is built before the draft is applied. If the draft creates or alters one of its tables, those rows are
    /// not stored yet, so it reads the topics.
    fn binding_of_replacement(&self, view: &CatalogItem) -> Binding {
        let mut binding = Binding::of(view);
        let is_stored = |table: &&Arc<CatalogItem>| {
            let stored = self.base.by_id(table.id).and_then(|stored| self.base.get(&stored.name)?.table().ok());
            stored.zip(table.table().ok()).is_some_and(|(stored, table)| stored.decodes_like(table))
        };
        if !self.keyed_tables(&binding).iter().all(|table| is_stored(&table)) {
            binding.read_topics_of_tables();
        }
        binding
    }

    /// Fails if a replacement has to read the topic of a table that the draft changes, and retention has removed
    /// records of that topic. It would lack their rows.
    pub(super) fn refuse_incomplete_replacements(&self) -> Result<(), SqlError> {
        let shard = self.views.shard();
        let mut views = Vec::new();
        if self.definitions.all().any(|each| each.kind == DefinitionKind::Table && each.altered == UNCOMMITTED) {
            views = self.replacements();
        }

        for view in views.iter().filter_map(|replacement| self.definitions.get(&replacement.view)) {
            let binding = self.binding_of_replacement(view);
            let has_lost_records = |table: &&Arc<CatalogItem>| {
                let Ok(table) = table.table() else { return false };
                let topic = shard.catalog().topic(&table.topic).map(|topic| topic.id);
                topic.is_some_and(|topic| shard.topic_history(topic).trimmed > table.stored_since())
            };
            if Binding::of(view).reads_stored_tables
                && !binding.reads_stored_tables
                && let Some(table) = self.keyed_tables(&binding).iter().find(has_lost_records)
            {
                let message = format!(
                    "view \"{}\" cannot be built in the transaction that changes its tables, because the topic of \"{}\" no \
                     longer has the records of all its rows",
                    view.name, table.name
                );
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("change the tables first, and the view in a later transaction"));
            }
        }
        Ok(())
    }

    fn keyed_tables(&self, binding: &Binding) -> Vec<Arc<CatalogItem>> {
        let inputs = binding.inputs.values().filter_map(|input| self.definitions.get(&input.name));
        inputs.filter(|input| input.is_stored_table()).cloned().collect()
    }

    /// The definitions that the changes rely on, each with the LSN of its last change. Fails if `current` has other
    /// versions of them, or other users of one that is altered.
    pub fn expected(&self, current: &SqlCatalog) -> Result<BTreeMap<String, Lsn>, DefinitionRefusal> {
        let mut expected = BTreeMap::new();
        for change in self.changes() {
            let (name, uses, has_users) = match change {
                DefinitionChange::Create(create) => (&create.name, &create.uses[..], false),
                DefinitionChange::Alter(alter) => (&alter.name, &alter.uses[..], true),
                DefinitionChange::Move { name, .. } => (name, &[][..], true),
                other => (other.name(), &[][..], false),
            };
            let users = current.users(name).filter(|user| has_users && user.future_name().is_none());
            let new_name = if let DefinitionChange::Move { to, .. } = change { Some(to) } else { None };
            // A schema is stored as a definition whose name ends with a dot.
            let schema_of = |name: &String| self.base.get(&format!("{}.", self.base.split_name(name).0));
            let schemas = new_name.into_iter().chain([name]).filter_map(schema_of).map(|schema| &schema.name);

            let is_moved_schema = new_name.is_some() && name.ends_with('.');
            let members = is_moved_schema.then(|| current.members(name)).into_iter().flatten();
            let related = users.map(|user| &user.name).chain(members.map(|member| &member.name));
            for other in uses.iter().chain([name]).chain(schemas).chain(related) {
                if self.base.get(other) != current.get(other) {
                    return Err(DefinitionRefusal::Changed {
                        name: if uses.contains(other) { other } else { name }.clone(),
                    });
                }
                expected.extend(current.get(other).map(|found| (other.clone(), found.altered)));
            }
        }
        Ok(expected)
    }

    /// For each definition of the draft that is in the log, its name there.
    pub(super) fn names_in_log(&self) -> BTreeMap<String, String> {
        let names = |found: &Arc<CatalogItem>| Some((found.name.clone(), self.base.by_id(found.id)?.name.clone()));
        self.definitions.all().filter_map(names).collect()
    }
}

/// The inputs of `view` that are the versions of a table. A view that cannot be planned stalls, and so reads nothing.
fn versions_by_topic(planner: &Planner, view: &CatalogItem) -> BTreeMap<String, Arc<Relation>> {
    let mut versions = BTreeMap::new();
    for input in planner.plan(&Binding::of(view)).map(|compiled| compiled.inputs).unwrap_or_default() {
        if let Relation::Table { definition, .. } = &*input
            && definition.versions.is_some()
        {
            versions.insert(definition.topic.clone(), Arc::clone(&input));
        }
    }
    versions
}
