//! Checks and adapts the sinks whose input a transaction replaces or renames.
//!
//! A sink has already written to another system, so some changes that are harmless for a view are not for a sink. The
//! transaction is refused if a sink would lose its key, or would begin to send a table that it excludes.
//!
//! A sink that only appends needs more. Suppose that it appends the rows of `report`, which reads `totals`, and that
//! `totals` is replaced. Normally `report` would apply the difference between the two results, which can remove rows.
//! The target cannot remove a row, so `rebuild_appended_views` gives `report` and the sink's own view (`outbox_of`) new
//! *states*: they are built again, and the sink takes only the rows that later input adds.
//!
//! The methods belong to `Draft`, which has the catalog before the transaction in `base`, and with its changes in
//! `definitions`. There, `state_of` returns `None` for a view that gets a new state.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::sql::sqlparser::ast::{Expr, SelectItem, Value};
use daybook_connector_statements::sink::SinkDefinition;
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, build};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_text::sqlstate;

use super::{Draft, DraftError};
use crate::relation::sink_relations::{outbox_of, state_of, stored_inputs};
use crate::types::continuity::{Need, continues_with_whole_rows};

impl Draft {
    /// Fails if the query of the sink can no longer be planned, or has lost a column of the key.
    pub(super) fn update_sink(&mut self, stored: &CatalogItem) -> Result<(), DraftError> {
        let sink = stored.sink()?;
        for table in self.definitions.tables_of_sink(sink) {
            self.definitions.check_sink_table(sink, &table)?;
        }

        let Some(select) = stored.query()? else { return Ok(()) };
        // Planning `SELECT NULL, input.key… FROM (query) input` checks both the query and the columns of the key.
        let key = self.definitions.present_key(sink);
        let key = key.iter().flatten().map(|column| SelectItem::UnnamedExpr(build::column("input", column)));

        let list = [build::item(Expr::value(Value::Null), "pg_0")].into_iter().chain(key).collect();
        let rows = build::subquery(select.tree()?, "input");
        let mut uses = self.planner().uses_of_enclosing(&select, build::select(list, vec![rows], None))?;
        uses.extend(stored.uses.iter().find(|used| **used == sink.view_name()).cloned());
        uses.extend(sink.connection.as_deref().map(daybook_handle::connection_name));
        self.store(stored, stored.current_text().to_owned(), uses)
    }

    /// Gives a new state to each view between a changed relation and a sink that appends.
    ///
    /// Otherwise these views would follow the difference, and the target of such a sink cannot remove a row. The new states
    /// compute the earlier rows again, but the sink takes only those that later input adds.
    pub(super) fn rebuild_appended_views(&mut self) -> Result<(), DraftError> {
        let mut appended = BTreeSet::new();
        let mut ahead = Vec::from_iter(self.definitions.sinks().filter_map(|sink| outbox_of(sink, &self.definitions)));
        while let Some(view) = ahead.pop() {
            if appended.insert(view.name.clone()) {
                let inputs = view.binding().into_iter().flat_map(Binding::results);
                ahead.extend(inputs.filter_map(|input| self.definitions.get(input)));
            }
        }
        if appended.is_empty() {
            return Ok(());
        }

        for name in
            self.definitions.inputs_first().iter().map(|view| &view.name).filter(|name| appended.contains(*name))
        {
            let view = self.get(name)?;
            let former = self.base.by_id(view.id).and_then(|former| self.base.get(&former.name));
            let has_other_input =
                former.is_some_and(|former| input_states(former, &self.base) != input_states(&view, &self.definitions));
            if has_other_input && state_of(&view).is_some() {
                let view = self.prepare(name)?;
                // `false` forces a new state, although the statement is the same.
                self.rebind(&view, &view, false)?;
                self.update_dependents()?;
            }
        }
        Ok(())
    }

    /// The existing sinks that append, and whose views get new states: the name of each sink, and that of its view.
    pub fn rebuilt_appends(&self) -> Vec<(String, String)> {
        let rebuilt = |sink: &SinkDefinition| {
            let view = outbox_of(sink, &self.definitions)?;
            let is_rebuilt = state_of(view).is_none() && self.base.by_id(view.id).is_some();
            is_rebuilt.then(|| (sink.name.clone(), view.name.clone()))
        };
        self.definitions.sinks().filter_map(rebuilt).collect()
    }

    /// Fails if a sink with `load = 'false'`, which never sends all existing rows, would get another key. Every row
    /// would then be a new one.
    pub(super) fn refuse_changed_keys(&self) -> Result<(), SqlError> {
        let key_of = |sink: &SinkDefinition, definitions: &Arc<SqlCatalog>| {
            let plan = self
                .views
                .with_draft(Arc::clone(definitions))
                .sink_planner()
                .plan_sink(sink, sink.input.select()?)
                .ok()?;
            let columns = plan.keys.columns().iter().map(|column| plan.keys.schema().field(*column));
            let columns = columns.map(|field| Field::new(field.name(), field.data_type().clone(), true));
            Some(Schema::new(Vec::from_iter(columns)))
        };

        let states = |sink: &SinkDefinition, definitions: &SqlCatalog| {
            Vec::from_iter(stored_inputs(sink, definitions).iter().map(|input| state_of(input)))
        };

        let has_one_input = |sink: &&SinkDefinition| !sink.requires_appends() && !sink.input.has_several_tables();
        for sink in self.definitions.sinks().filter(|sink| sink.skips_load()).filter(has_one_input) {
            let former = self.base.sinks().find(|former| former.id == sink.id);
            let Some(former) = former.filter(|former| states(former, &self.base) != states(sink, &self.definitions))
            else {
                continue;
            };
            let keys = key_of(former, &self.base).zip(key_of(sink, &self.definitions));
            if keys.is_some_and(|(old, new)| !continues_with_whole_rows([&old, &new], Need::Type)) {
                let message = format!("the change would give sink \"{}\" another key", sink.name);
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_detail("it has load = 'false', so it cannot send all rows with their new keys")
                    .with_hint("keep the columns of the key and their types, or drop the sink and create it again"));
            }
        }
        Ok(())
    }

    /// Fails if a sink would begin to send a table that it excludes by its former name.
    pub(super) fn refuse_ended_exclusions(&self) -> Result<(), SqlError> {
        for stored in self.base.of_kind(DefinitionKind::Sink) {
            let Some(sink) = stored.sink().ok().filter(|sink| !sink.excluded_tables.is_empty()) else { continue };

            for former in self.base.excluded_tables(sink) {
                let Some(table) = self.definitions.by_id(former.id) else { continue };
                if self.definitions.sinks_with_table(&table.name).iter().any(|sender| sender.id == stored.id) {
                    let message = format!("a sink excludes \"{}\", and would send it after the rename", former.name);
                    return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .with_hint("first add the new name to the option exclude_tables of that sink"));
                }
            }
        }
        Ok(())
    }
}

/// The states of the materialized views that `view` reads. `None` stands for a new one.
fn input_states(view: &CatalogItem, definitions: &SqlCatalog) -> BTreeSet<Option<String>> {
    let inputs = view.binding().into_iter().flat_map(Binding::results);
    inputs.filter_map(|name| definitions.get(name)).map(|input| state_of(input)).collect()
}
