//! Keeps the definitions of sinks valid when what they read is renamed or replaced.

use datafusion::sql::sqlparser::ast::{Expr, SelectItem, Value};
use daybook_query::build;
use daybook_sink::SinkInput;
use daybook_sql_catalog::CatalogItem;
use daybook_text::NewNames;

use super::alter::current_name;
use super::{Draft, DraftError};

impl Draft {
    /// Stores a sink that reads the same relations under their new names.
    pub(super) fn store_sink(&mut self, stored: &CatalogItem, new_names: &NewNames) -> Result<(), DraftError> {
        let mut sink = stored.sink()?.clone();
        if let SinkInput::Relation(name) = &mut sink.input {
            *name = current_name(name, new_names);
        } else if let Some(query) = stored.query()? {
            sink.scope = query.scope_after(new_names)?;
        }

        let sink = if sink.scope.is_empty() || self.views.stores_attributes() { sink } else { sink.spelled() };
        let uses = stored.uses.iter().map(|used| current_name(used, new_names)).collect();
        self.store(stored, stored.text_with(&sink.text(), &sink.scope), uses)
    }

    /// Fails if the query of the sink can no longer be planned, or has lost a column of the key.
    pub(super) fn update_sink(&mut self, stored: &CatalogItem) -> Result<(), DraftError> {
        let sink = stored.sink()?;
        let Some(select) = stored.query()? else { return Ok(()) };
        let key = sink.key.iter().flatten().map(|column| SelectItem::UnnamedExpr(build::column("input", column)));

        let list = [build::item(Expr::value(Value::Null), "pg_0")].into_iter().chain(key).collect();
        let rows = build::subquery(select.tree()?, "input");
        let mut uses = self.planner().uses_of(build::select(list, vec![rows], None))?;
        uses.extend(stored.uses.iter().find(|used| **used == sink.view_name()).cloned());
        uses.extend(sink.connection.as_deref().map(daybook_shards::connection_name));
        self.store(stored, stored.text.clone(), uses)
    }
}
