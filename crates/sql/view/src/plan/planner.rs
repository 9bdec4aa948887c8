//! Plans materialized views over a set of *definitions*, which are the SQL objects of the catalog. These can be the
//! definitions in the log, or those of an open transaction.
//!
//! `bind` plans a new view, and returns its *binding*, which records what each name in its query means now. The binding
//! is stored with the view. `plan` later plans the view from that binding alone, so that each member and each restart
//! gets the same plan.
//!
//! If a view reads another materialized view, it needs only the *shape* of that view: its columns and its key. Shapes
//! are taken from the running views where possible, so that a chain of views is not planned again.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::Query;
use daybook_handle::DefinitionKind;
use daybook_query::{QueryContext, SqlError, StoredQuery, check_expansion};
use daybook_sql_catalog::{Binding, SqlCatalog};
use parking_lot::Mutex;

use crate::plan::compiled::{Compiled, Restrict, Shape};
use crate::plan::names::{DefinedNames, InputColumns};

#[derive(Clone, Debug)]
pub(crate) struct Planner {
    pub definitions: Arc<SqlCatalog>,
    /// Whether the views that it binds keep the events of streams that are deleted later ([`Binding::keeps_events`]).
    pub keeps_events: bool,
    /// The value of [`Binding::filters_first`] for the views that it binds.
    pub filters_first: bool,
    /// The same for [`Binding::checks_first_copies`].
    pub checks_first_copies: bool,
    /// The shapes of the running views, by the names of their *states*. A state is the stored data of one version of a
    /// view. These views are not planned again.
    running: Arc<BTreeMap<String, Arc<Shape>>>,
    /// The shapes of the views that this planner has planned itself, by their names.
    planned: Arc<Mutex<BTreeMap<String, Arc<Shape>>>>,
}

impl Planner {
    pub fn new(definitions: Arc<SqlCatalog>, running: BTreeMap<String, Arc<Shape>>) -> Self {
        Self {
            definitions,
            keeps_events: false,
            filters_first: true,
            checks_first_copies: true,
            running: Arc::new(running),
            planned: Arc::default(),
        }
    }

    pub fn keeping_events(self, keeps_events: bool) -> Self {
        Self { keeps_events, ..self }
    }

    pub fn filtering_first(self, filters_first: bool) -> Self {
        Self { filters_first, ..self }
    }

    /// Plans a new view. Also refuses a constant that fails; an existing view with one runs until a row reaches it.
    pub fn bind(&self, select: &StoredQuery, time_zone: &str) -> Result<(Compiled, Binding), SqlError> {
        self.bind_through(select, time_zone, &|names| names)
    }

    /// Like [`Self::bind`], with the row policies that `restrict` adds. The binding does not record them, so only a
    /// temporary view can use this.
    pub fn bind_through(
        &self,
        select: &StoredQuery,
        time_zone: &str,
        restrict: Restrict<'_>,
    ) -> Result<(Compiled, Binding), SqlError> {
        if let Ok(query) = select.tree() {
            self.check_expansion(query)?;
        }

        let names = Arc::new(DefinedNames::current(self.clone()));
        let compiled = Compiled::plan_through(select, time_zone, &names, restrict)?;
        compiled.check_constants()?;

        let binding = Binding {
            select: select.text().to_owned(),
            scope: select.scope().clone(),
            time_zone: Some(time_zone.to_owned()).filter(|zone| zone != "UTC"),
            inputs: names.bound_inputs(),
            topics: compiled.topics(),
            reads_stored_tables: true,
            keeps_events: self.keeps_events,
            filters_first: self.filters_first,
            checks_first_copies: self.checks_first_copies,
            ..Binding::default()
        };
        // From its binding, a view sees the tables that a source copies without the values of their enums. So the query
        // is planned once more in that way, to get the plan that will really run.
        let reads_captured =
            binding.inputs.keys().filter_map(|name| self.definitions.get(name)).any(|used| used.captured().is_some());
        if !reads_captured {
            return Ok((compiled, binding));
        }
        let bound = Arc::new(DefinedNames::bound(self.clone(), &binding));
        Ok((Compiled::plan_through(select, time_zone, &bound, restrict)?, binding))
    }

    /// Plans a view from its binding.
    ///
    /// A column that it reads can have got another type since, or its table another key. Such a plan needs a new state, so
    /// only a view that reads no topic takes it. Any other view keeps the bound type and converts each value. So does one whose query
    /// is not valid for the new type.
    pub fn plan(&self, binding: &Binding) -> Result<Compiled, SqlError> {
        let plan_with = |present_types: InputColumns| -> Result<Compiled, SqlError> {
            let names = Arc::new(DefinedNames::bound(self.clone(), binding).with_present_types(present_types));
            let mut compiled = Compiled::plan(&binding.query(), binding.time_zone(), &names)?;
            compiled.hiding_cuts.clone_from(&binding.hiding_cuts);
            compiled.join_order.clone_from(&binding.join_order);
            compiled.with_options_of(binding)
        };

        let bound = plan_with(InputColumns::new())?;
        // `converted` has the columns whose type has changed, and `inputs` has what the view reads from topics.
        if bound.converted.is_empty() || !bound.inputs.is_empty() {
            return Ok(bound);
        }
        let retyped = plan_with(bound.converted.clone()).ok().filter(|plan| plan.shape().is_ok());
        Ok(retyped.unwrap_or(bound))
    }

    /// The definitions that a query uses, directly or through plain views.
    pub fn uses_of(&self, select: &StoredQuery) -> Result<Vec<String>, SqlError> {
        self.uses_of_enclosing(select, select.tree()?)
    }

    /// The same for a `query` that has the syntax tree of `select` as a subquery.
    pub fn uses_of_enclosing(&self, select: &StoredQuery, query: Query) -> Result<Vec<String>, SqlError> {
        self.check_expansion(query.clone())?;
        let names = Arc::new(DefinedNames::inspecting(self.clone()));
        QueryContext::new(Arc::clone(&names) as _).with_columns_of(select).plan_query(query, &[])?;
        Ok(names.used())
    }

    /// A change of one view plans all its dependents again, so those that have become too large must fail quickly.
    fn check_expansion(&self, query: Query) -> Result<(), SqlError> {
        check_expansion(query, &|name| {
            let view = self.definitions.get(name).filter(|view| view.kind == DefinitionKind::View)?;
            view.view().ok()?.select.tree().ok()
        })
    }

    /// The shape of the state that is running for `binding`.
    pub fn running_shape(&self, binding: &Binding) -> Option<&Arc<Shape>> {
        self.running.get(binding.state()?)
    }

    /// The shape of the materialized view `name`. If it is a *replacement*, which is a new state under a temporary
    /// name, only a reader that already has a binding (`is_bound`) may use it.
    pub fn shape_of(&self, name: &str, is_bound: bool) -> Result<Arc<Shape>, SqlError> {
        let view = self.definitions.get(name).filter(|view| view.kind == DefinitionKind::MaterializedView);
        let view = view.ok_or_else(|| SqlError::unknown_relation(name))?;
        if !is_bound {
            view.refuse_replacement()?;
        }

        let binding = Binding::of(view);
        let known = self.running_shape(&binding).cloned().or_else(|| self.planned.lock().get(name).cloned());
        if let Some(shape) = known {
            return Ok(shape);
        }
        // The view has a state in the log, but does not run. It is not planned here, because it may have been suspended
        // after its planning has ended the process.
        if binding.origin.is_some() {
            let message = format!("view \"{name}\" is stalled");
            return Err(SqlError::new(daybook_text::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("daybook.views has the reason"));
        }

        let shape = Arc::new(self.plan(&binding)?.shape()?);
        self.planned.lock().insert(name.to_owned(), Arc::clone(&shape));
        Ok(shape)
    }
}
