//! Checks `CREATE MATERIALIZED VIEW` before the view is proposed to the log.
//!
//! The query is planned and compiled to operators, so a statement that cannot be maintained incrementally fails at once
//! with the reason. The result includes the *binding*, which is stored with the statement. It records what the names in
//! the query mean now and in which order the joins run, so that all members later compute the same plan.
//!
//! A `Shape` has the columns, the key and the inputs of a plan. `view.topic` is the topic to
//! which the view writes its changes, if any. A table with an `own_topic` is written by SQL, and its `created` is
//! `UNCOMMITTED` while its transaction is open.

mod join_order;

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use daybook_dataflow::OperatorStatus;
use daybook_query::{CreateView, SqlError};
use daybook_sql_catalog::{Binding, SqlCatalog, UNCOMMITTED};
use daybook_table::Relation;
use daybook_text::sqlstate;
use daybook_types::RulesVersion;

use crate::plan::compiled::Shape;
use crate::relation::changelog::check_topic;
use crate::set::views::Views;
use crate::types::definition::ViewDefinition;

/// The result of [`Checker::check`]: describes a view that can be maintained.
#[derive(Clone, Debug)]
pub struct Checked {
    pub schema: SchemaRef,
    /// The columns that identify a row, if known.
    pub key: Option<Vec<usize>>,
    /// The definitions that the query uses, directly or through plain views.
    pub uses: Vec<String>,
    /// The relations that it reads from their topics.
    pub inputs: Vec<Arc<Relation>>,
    /// The operators, starting with the output. Each is listed before its inputs.
    pub operators: Vec<OperatorStatus>,
    pub(crate) binding: Binding,
}

impl Checked {
    /// The text to store for the statement that was checked. `statement` includes the attributes of the view.
    pub fn text(&self, statement: &str) -> String {
        self.binding.text(statement)
    }
}

/// Plans views without running them.
#[derive(Clone, Copy)]
pub struct Checker<'a> {
    pub(crate) views: &'a Views,
}

impl Checker<'_> {
    /// Plans a view without running it. The error names any part that cannot be maintained and gives its position in
    /// the SELECT.
    pub fn check(&self, create: &CreateView) -> Result<Checked, SqlError> {
        self.check_with(create, self.views.definitions())
    }

    /// Like [`Self::check`], over definitions that need not be in the log yet.
    pub fn check_with(&self, create: &CreateView, definitions: Arc<SqlCatalog>) -> Result<Checked, SqlError> {
        self.check_for_sink(create, definitions, false)
    }

    /// The same for the view of a sink. If that `appends` its rows, the view keeps the events of streams that are
    /// deleted later, because the sink could not take their rows back.
    pub fn check_for_sink(
        &self,
        create: &CreateView,
        definitions: Arc<SqlCatalog>,
        appends: bool,
    ) -> Result<Checked, SqlError> {
        // All members must compute the same rows.
        let rules = self.views.shard().rules();
        let planner = self.views.planner(Arc::clone(&definitions)).keeping_events(appends);
        let is_upgraded = rules >= RulesVersion::SAFE_DEFAULTS;
        let mut planner = planner.filtering_first(is_upgraded);
        planner.checks_first_copies = rules >= RulesVersion::TABLE_HISTORY;
        let (compiled, binding) = planner.bind(&create.select, create.time_zone())?;
        // The present ends of the event topics, so that every member omits the same already deleted events.
        let hiding_cuts = compiled.present_hiding_cuts(self.views.shard())?;
        let recursion_limit = create.options.get("recursion_limit").cloned();
        let binding = Binding { recursion_limit, counts_exactly: is_upgraded, hiding_cuts, ..binding };
        let compiled = self.with_ordered_joins(compiled.with_options_of(&binding)?, &definitions)?;
        let binding = Binding { join_order: compiled.join_order.clone(), ..binding };
        let shape = compiled.shape()?;
        self.check_options(create, &shape, &definitions)?;

        let Shape { schema, key, operators, .. } = shape;
        Ok(Checked { schema, key, uses: compiled.uses, inputs: compiled.inputs, operators, binding })
    }

    pub(crate) fn check_options(
        &self,
        create: &CreateView,
        shape: &Shape,
        definitions: &SqlCatalog,
    ) -> Result<(), SqlError> {
        let view = ViewDefinition::of(create, self.views.options().retain)?;
        if let Some(name) = view.key.iter().flatten().find(|name| shape.schema.index_of(name).is_err()) {
            return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, format!("key: the view has no column \"{name}\"")));
        }

        let catalog = self.views.shard().catalog();
        let mut topics = Vec::new();
        for input in &shape.all_inputs {
            // The entry that creates the table also creates its topic.
            if let Relation::Table { definition, .. } = &**input
                && definition.own_topic.is_some()
                && definition.created == UNCOMMITTED
                && view.topic.as_ref().is_none_or(|(topic, _)| *topic != definition.topic)
            {
                continue;
            }

            topics.extend(
                input
                    .topics(&catalog)
                    .map_err(|error| SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string()))?,
            );
        }
        if let Some((topic, _)) = &view.topic {
            check_topic(topic, &create.name, &topics, (&catalog, definitions))?;
        }
        Ok(())
    }
}
