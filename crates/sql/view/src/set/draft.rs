//! Collects changes to definitions before they are proposed to the log, and works out what they mean for the views and
//! sinks that depend on them. Sessions use a draft for statements such as `CREATE OR REPLACE`, `ALTER` and `DROP`.
//!
//! # The problem
//!
//! The state of a materialized view can be the only copy of records that retention has removed. A change of one
//! definition must therefore neither discard the state of other views needlessly, nor leave a view with a state that no
//! longer fits its query. Apply cannot decide this, because it does not interpret SQL.
//!
//! # Terms
//!
//! - The *binding* of a materialized view is stored with its statement. It names the state of the view, and records
//!   what each name in its query meant when that state was created.
//! - A name is *redefined* if the draft has given it another meaning.
//! - A *replacement* is a new state that is built under a temporary name, while the old one still serves reads
//!   (`draft/replacement.rs`).
//!
//! # The procedure
//!
//! 1. Each method changes the draft's own copy of the catalog, and notes which names it has redefined.
//! 2. The materialized views that use those names are planned again, inputs first. A view with an equal plan keeps its
//!    binding and its state. Any other view gets a binding without a state, and is then redefined itself.
//! 3. A view may be invalid between two changes, because a later statement of the transaction can replace it. `finish`
//!    fails if any view, policy or sink is still invalid.
//! 4. The session builds the replacements, and then proposes all changes in one entry.
//!
//! For example, the materialized view `totals` reads the plain view `paid`. If `paid` is replaced by the same query,
//! `totals` keeps its state. If `paid` gets another `WHERE` condition, the plan of `totals` differs, and it gets a
//! replacement. A materialized view that reads `totals` usually keeps its state, and processes the difference between
//! the two results.

mod alter;
mod renames;
mod replacement;
mod scheduled;
mod sinks;
mod temporary;
mod watermarks;

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::{
    AlterDefinition, CreateDefinition, DefinitionChange, DefinitionId, DefinitionRefusal, DropDefinition,
};
use daybook_handle::{Definition, DefinitionKind};
use daybook_query::SqlError;
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog, UNCOMMITTED, conversion_completion};
use daybook_types::TimestampMs;
use thiserror::Error;

pub use self::alter::table_option_change;
use self::renames::FormerName;
pub use self::replacement::Replacement;
pub(crate) use self::replacement::{REPLACEMENT, SWITCH_KEY};
use crate::plan::compiled::{Compiled, Shape};
use crate::plan::planner::Planner;
use crate::set::views::Views;

/// Collects changes to definitions before they are proposed, and adds what follows for dependent views. After an error,
/// a draft must not be used again. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Draft {
    views: Views,
    base: Arc<SqlCatalog>,
    definitions: Arc<SqlCatalog>,
    changes: Vec<Arc<DefinitionChange>>,
    /// The names that relations have lost through renames, in the order of those renames.
    former_names: Vec<FormerName>,
    /// The names that have a new meaning, which their dependents do not reflect yet.
    redefined: BTreeSet<String>,
    /// The plain and materialized views that the draft has given a new statement.
    replaced_views: BTreeSet<DefinitionId>,
}

/// Why a change is not possible.
#[derive(Debug, Error)]
pub enum DraftError {
    #[error(transparent)]
    Refused(#[from] DefinitionRefusal),
    #[error(transparent)]
    Invalid(#[from] SqlError),
    #[error("the change would make view \"{view}\" invalid: {cause}")]
    BreaksView { view: String, cause: Box<SqlError> },
}

impl Draft {
    /// Begins a draft without changes over the definitions `base`.
    pub fn new(views: Views, base: Arc<SqlCatalog>) -> Self {
        Self {
            views,
            definitions: Arc::clone(&base),
            base,
            changes: Vec::new(),
            former_names: Vec::new(),
            redefined: BTreeSet::new(),
            replaced_views: BTreeSet::new(),
        }
    }

    /// The definitions before the first change.
    pub fn base(&self) -> &Arc<SqlCatalog> {
        &self.base
    }

    /// The definitions with all changes so far.
    pub fn definitions(&self) -> &Arc<SqlCatalog> {
        &self.definitions
    }

    /// False if it has only conditions and counters, such as those of a refresh. Nothing follows from these.
    pub fn alters_definitions(&self) -> bool {
        !Arc::ptr_eq(&self.base, &self.definitions) || !self.redefined.is_empty()
    }

    /// The changes to propose, in order. Those of temporary objects are omitted.
    pub fn changes(&self) -> impl Iterator<Item = &DefinitionChange> {
        self.changes.iter().map(|change| &**change)
    }

    /// Adds a definition. The text of a materialized view must come from [`crate::Checked::text`].
    pub fn create(&mut self, create: CreateDefinition) -> Result<(), DraftError> {
        self.apply(DefinitionChange::Create(create))?;
        self.pass_dependents(false)?;
        self.update_valid_dependents()
    }

    /// Drops a definition. Returns the names of all dropped definitions.
    pub fn remove(&mut self, drop: DropDefinition) -> Result<Vec<String>, DraftError> {
        self.apply(DefinitionChange::Drop(drop))
    }

    /// Gives a definition a new statement and scope. It keeps its other attributes. If it is a stalled materialized view, it
    /// is rebuilt even with the same query.
    pub fn replace(&mut self, alter: AlterDefinition) -> Result<(), DraftError> {
        let old = self.prepare(&alter.name)?;
        self.former_names.iter_mut().for_each(|former| former.forget(old.id));
        let new = CatalogItem::new(Definition { text: alter.text.clone(), ..old.stored().clone() });
        if matches!(old.kind, DefinitionKind::View | DefinitionKind::MaterializedView) {
            self.replaced_views.insert(old.id);
        }
        if old.kind == DefinitionKind::MaterializedView && alter.kind == old.kind {
            let is_stalled = Binding::of(&old).state().is_some_and(|state| self.views.needs_new_state(state));
            self.rebind(&old, &new, !is_stalled)?;
        } else {
            if !has_same_meaning(&self.definitions, &old, &new) {
                self.redefined.insert(alter.name.clone());
            }
            // The text of a scheduled view also has its new columns.
            let text = if new.is_scheduled() { new.text.clone() } else { old.text_with(new.statement(), new.scope()) };
            self.apply(DefinitionChange::Alter(AlterDefinition { text, ..alter }))?;
        }

        self.update_valid_dependents()
    }

    /// Adds a change that gives no name a new meaning: an owner, a grant, a property, a sequence or a condition.
    pub fn annotate(&mut self, change: DefinitionChange) -> Result<(), DraftError> {
        self.apply(change).map(drop)
    }

    /// Completes the draft. Fails if it would leave a view, a policy or a sink invalid.
    pub fn finish(&mut self) -> Result<(), DraftError> {
        if !self.alters_definitions() {
            return Ok(());
        }

        self.pass_dependents(true)?;
        self.update_dependents()?;
        self.rebuild_appended_views()?;
        self.refuse_changed_keys()?;
        self.refuse_incomplete_replacements()?;
        self.refuse_ended_exclusions()?;
        self.refuse_shared_watermarks()?;
        self.refuse_scheduled_policy_inputs()?;
        self.refuse_lost_columns()?;
        crate::set::cycles::refuse_new_cycles(&self.base, &self.definitions, &self.views.shard().catalog())?;
        self.refuse_lost_names()
    }

    /// Fails if a policy cannot keep its meaning, or if a plain view reads a column that a replaced view no longer has.
    /// [`Self::update_dependents`] has already checked the materialized views and sinks.
    ///
    /// A plain view may lose a column when it passes to another relation, because dbt replaces it only in a later transaction.
    fn refuse_lost_columns(&self) -> Result<(), DraftError> {
        let fault_of = |definitions: &SqlCatalog, user: &CatalogItem| match user.kind {
            DefinitionKind::Policy => definitions.valid_policy(user).err(),
            _ => definitions.check_columns(user).err(),
        };

        for user in self.definitions.all() {
            let mut inputs = user.uses.iter().filter_map(|used| self.definitions.get(used));
            let is_affected = match user.kind {
                DefinitionKind::Policy => inputs.chain([user]).any(|each| each.altered == UNCOMMITTED),
                kind if kind == DefinitionKind::View || user.is_scheduled() => {
                    inputs.any(|input| self.replaced_views.contains(&input.id))
                }
                _ => false,
            };
            let Some(cause) = is_affected.then(|| fault_of(&self.definitions, user)).flatten() else { continue };

            let before = self.base.by_id(user.id).and_then(|before| self.base.get(&before.name));
            if before.is_none_or(|before| fault_of(&self.base, before).is_none()) {
                return Err(DraftError::BreaksView { view: user.name.clone(), cause: cause.into() });
            }
        }
        Ok(())
    }

    /// Stores the complete bindings of `name` and its dependents, which can no longer be derived after a change.
    fn prepare(&mut self, name: &str) -> Result<Arc<CatalogItem>, DraftError> {
        self.get(name)?.refuse_replacement()?;

        let before = Arc::clone(&self.definitions);
        let affected = before.dependents(name).into_iter().chain([name.to_owned()]);
        for view in affected.filter_map(|name| before.get(&name)) {
            self.complete_binding(view)?;
        }
        self.get(name)
    }

    fn complete_binding(&mut self, view: &CatalogItem) -> Result<(), DraftError> {
        if let Some(change) = conversion_completion(view) {
            self.apply(change)?;
        }
        if view.kind != DefinitionKind::MaterializedView || view.future_name().is_some() {
            return Ok(());
        }
        self.store(view, Binding::of(view).text(view.text_without_binding()), view.uses.clone())
    }

    /// A view may be invalid until the draft is finished, because a later change can replace it.
    fn update_valid_dependents(&mut self) -> Result<(), DraftError> {
        match self.update_dependents() {
            Err(DraftError::BreaksView { .. }) => Ok(()),
            other => other,
        }
    }

    /// Plans the users of all redefined names again, inputs first. Fails with `BreaksView` if one of them is invalid.
    fn update_dependents(&mut self) -> Result<(), DraftError> {
        self.update_dependents_except(&|_, _| false)
    }

    /// Like [`Self::update_dependents`]. `is_exempt` says whether a user keeps its state although a name is redefined.
    fn update_dependents_except(&mut self, is_exempt: &dyn Fn(&CatalogItem, &str) -> bool) -> Result<(), DraftError> {
        if self.redefined.is_empty() {
            return Ok(());
        }

        let mut broken = None;
        for view in self.definitions.inputs_first() {
            let is_affected = view.uses.iter().any(|used| self.redefined.contains(used) && !is_exempt(&view, used));
            if !is_affected || view.future_name().is_some() {
                continue;
            }
            match self.update_dependent(&view) {
                Err(DraftError::Invalid(cause)) => broken = broken.or(Some((view.name.clone(), Box::new(cause)))),
                other => other?,
            }
        }

        if let Some((view, cause)) = broken {
            return Err(DraftError::BreaksView { view, cause });
        }
        self.redefined.clear();
        Ok(())
    }

    fn update_dependent(&mut self, view: &CatalogItem) -> Result<(), DraftError> {
        if view.kind == DefinitionKind::Sink {
            return self.update_sink(view);
        }
        if view.kind != DefinitionKind::MaterializedView {
            // It has no state, so it may be invalid until it is replaced too.
            return self.uses_of(view).map_or(Ok(()), |uses| self.store(view, view.current_text().to_owned(), uses));
        }

        let binding = Binding::of(view);
        // If only materialized views among its inputs were replaced, and its plan still fits them, the view keeps its
        // state and processes the difference between their results.
        let mut redefined = view.uses.iter().filter(|used| self.redefined.contains(*used));
        if redefined.all(|used| binding.results().any(|result| result == used)) && self.running_plan(&binding).is_some()
        {
            return Ok(());
        }
        self.rebind(view, view, true)
    }

    /// Plans the statement of `next` over the current definitions. The view keeps its state if it may, and if the plan is the same.
    fn rebind(&mut self, view: &CatalogItem, next: &CatalogItem, may_keep_state: bool) -> Result<(), DraftError> {
        let statement = &view.text_with(next.statement(), next.scope());
        let old = Binding::of(view);
        let checked =
            self.views.checker().check_for_sink(next.view()?, Arc::clone(&self.definitions), old.keeps_events)?;
        let mut new = checked.binding;

        if may_keep_state && self.has_same_plan(view, &old, &new)? {
            return self.store(view, old.text(statement), checked.uses);
        }

        // The new state must not lose the events that were hidden while the view was running.
        if may_keep_state && old.keeps_events {
            for topic in old.topics.existing(&self.views.shard().catalog()) {
                if new.hiding_cuts.remove(&topic.id).is_some() {
                    new.hiding_cuts.extend(old.hiding_cuts.get(&topic.id).map(|cut| (topic.id, cut.clone())));
                }
            }
        }

        let replaces = old.state().map(str::to_owned).or(old.replaces);
        let mut indexes = old.indexes;
        indexes.retain(|_, parts| crate::state::index::PlannedIndex::new(&checked.schema, parts).is_ok());

        self.redefined.insert(view.name.clone());
        self.store(view, Binding { replaces, indexes, ..new }.text(statement), checked.uses)
    }

    /// Whether the state that runs with the binding `old` is also valid for the binding `new`.
    fn has_same_plan(&self, view: &CatalogItem, old: &Binding, new: &Binding) -> Result<bool, SqlError> {
        let Some((old_plan, old_shape)) = self.running_plan(old) else { return Ok(false) };
        let Binding { reads_stored_tables, counts_exactly, filters_first, checks_first_copies, .. } = *old;
        let planner = self.planner().keeping_events(old.keeps_events).filtering_first(filters_first);
        let new_plan = planner.plan(&Binding {
            reads_stored_tables,
            counts_exactly,
            filters_first,
            checks_first_copies,
            ..new.clone()
        })?;

        // A plan does not show everything about a table or a function.
        let redefined = new.inputs.keys().filter(|name| self.redefined.contains(*name));
        let kinds: Vec<_> = redefined.filter_map(|name| Some(self.definitions.get(name)?.kind)).collect();
        if kinds.iter().any(|kind| matches!(kind, DefinitionKind::Table | DefinitionKind::Function))
            || !new_plan.shape()?.has_same_rows(&old_shape)
            || old_plan.source_names(old) != new_plan.source_names(new)
            || old_plan.present_columns(&self.definitions) != new_plan.present_columns(&self.definitions)
        {
            return Ok(false);
        }

        // The bound plan can have former names, but the query as it is shown has the current ones.
        let stored = view.view()?;
        let shown = self.definitions.spelled(&stored.select);
        let is_repeated = || {
            shown == self.definitions.spelled(&new.query()) && stored.time_zone() == new.time_zone()
                || planner.bind(&shown, stored.time_zone()).is_ok_and(|(plan, _)| plan.equals(&new_plan))
        };
        Ok(old_plan.equals(&new_plan) || !kinds.contains(&DefinitionKind::View) && is_repeated())
    }

    /// The plan of `binding` over the current definitions, if the running state is valid for it.
    fn running_plan(&self, binding: &Binding) -> Option<(Compiled, Shape)> {
        let planner = self.planner();
        let running = planner.running_shape(binding)?;
        let compiled = planner.plan(binding).ok()?;

        // A view *relies on* an input if it deletes its state for rows that the input has declared final, such as
        // closed windows. That state is gone, and the replacement of the input can have other final rows.
        let relied_on = compiled.views.iter().filter(|input| input.is_relied_on).map(|input| &input.name);
        // Unlike a migration, a statement that gives a column another type can also build the readers of that column.
        let converted = compiled.converted.iter().map(|(input, _)| input);
        if relied_on
            .chain(converted)
            .any(|input| binding.inputs.get(input).is_some_and(|own| self.redefined.contains(&own.name)))
        {
            return None;
        }

        let shape = compiled.shape().ok().filter(|shape| shape.has_same_state(running))?;
        Some((compiled, shape))
    }

    fn uses_of(&self, view: &CatalogItem) -> Result<Vec<String>, SqlError> {
        self.planner().uses_of(&view.view()?.select)
    }

    /// Adds a change that gives `old` this text and these dependencies, unless it already has them.
    fn store(&mut self, old: &CatalogItem, text: String, uses: Vec<String>) -> Result<(), DraftError> {
        if text != old.current_text() || uses != old.uses {
            self.apply(DefinitionChange::Alter(AlterDefinition {
                kind: old.kind,
                name: old.name.clone(),
                text,
                uses,
            }))?;
        }
        Ok(())
    }

    /// Stores a definition again without changing it, so that the entry of this draft counts as its last change.
    fn mark_as_altered(&mut self, old: &CatalogItem) -> Result<(), DraftError> {
        let text = old.current_text().to_owned();
        let uses = old.uses.clone();
        self.apply(DefinitionChange::Alter(AlterDefinition { kind: old.kind, name: old.name.clone(), text, uses }))
            .map(drop)
    }

    fn apply(&mut self, change: DefinitionChange) -> Result<Vec<String>, DraftError> {
        let is_for_log = temporary::is_for_log(&change)?;
        let freed = self.definitions.change(&change, UNCOMMITTED, TimestampMs::NONE)?;
        self.changes.extend(is_for_log.then(|| Arc::new(change)));
        Ok(freed)
    }

    fn get(&self, name: &str) -> Result<Arc<CatalogItem>, DraftError> {
        Ok(Arc::clone(self.definitions.get(name).ok_or_else(|| DefinitionRefusal::Unknown { name: name.to_owned() })?))
    }

    fn planner(&self) -> Planner {
        self.views.planner(Arc::clone(&self.definitions))
    }
}

/// Whether two statements define the same thing, apart from `OR REPLACE`.
fn has_same_meaning(definitions: &SqlCatalog, old: &CatalogItem, new: &CatalogItem) -> bool {
    if let (Ok(old), Ok(new)) = (old.function(), new.function()) {
        return old.has_same_meaning(new);
    }

    // The readers of a scheduled view depend only on its columns.
    if let (Some(old), Some(new)) = (old.result_table(), new.result_table()) {
        return new.columns.starts_with(&old.columns);
    }

    match (old.view(), new.view()) {
        (Ok(old), Ok(new)) => definitions.spelled(&old.select) == definitions.spelled(&new.select),
        _ => old.current_text() == new.current_text(),
    }
}
