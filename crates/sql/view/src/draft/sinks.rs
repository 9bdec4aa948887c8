//! Keeps the definitions of sinks valid when what they read is replaced or renamed.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{Expr, SelectItem, Value};
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, build};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_text::sqlstate;

use super::{Draft, DraftError};
use crate::sink_input::relations::outbox_of;

impl Draft {
    /// Fails if the query of the sink can no longer be planned, or has lost a column of the key.
    pub(super) fn update_sink(&mut self, stored: &CatalogItem) -> Result<(), DraftError> {
        let sink = stored.sink()?;
        for table in self.definitions.tables_of_sink(sink) {
            self.definitions.check_sink_table(sink, &table)?;
        }

        let Some(select) = stored.query()? else { return Ok(()) };
        let key = self.definitions.present_key(sink);
        let key = key.iter().flatten().map(|column| SelectItem::UnnamedExpr(build::column("input", column)));

        let list = [build::item(Expr::value(Value::Null), "pg_0")].into_iter().chain(key).collect();
        let rows = build::subquery(select.tree()?, "input");
        let mut uses = self.planner().uses_of_enclosing(&select, build::select(list, vec![rows], None))?;
        uses.extend(stored.uses.iter().find(|used| **used == sink.view_name()).cloned());
        uses.extend(sink.connection.as_deref().map(daybook_handle::connection_name));
        self.store(stored, stored.current_text().to_owned(), uses)
    }

    /// Fails if a growing result that a sink appends would be computed again. The target could not follow the difference.
    pub(super) fn refuse_changed_appends(&self) -> Result<(), SqlError> {
        for former in self.base.sinks().filter_map(|sink| outbox_of(sink, &self.base)) {
            let Some(current) = self.definitions.by_id(former.id) else { continue };
            if states_of(&former.name, &self.base) != states_of(&current.name, &self.definitions) {
                let message = "the change would compute rows again that a sink has already appended to its target";
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
                    "first drop the sink with mode = 'append' that reads this; daybook.sinks lists the sinks",
                ));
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

/// The states of a materialized view and of all materialized views that it reads. `None` stands for a new one.
fn states_of(view: &str, definitions: &SqlCatalog) -> BTreeSet<Option<String>> {
    let mut states = BTreeSet::new();
    let mut ahead = vec![view.to_owned()];
    while let Some(name) = ahead.pop() {
        let Some(binding) = definitions.get(&name).map(|view| Binding::of(view)) else { continue };
        if states.insert(binding.state().map(str::to_owned)) {
            ahead.extend(binding.results().cloned());
        }
    }
    states
}
