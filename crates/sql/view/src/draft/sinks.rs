//! Keeps the definitions of sinks valid when what they read is replaced.

use datafusion::sql::sqlparser::ast::{Expr, SelectItem, Value};
use daybook_query::build;
use daybook_sql_catalog::CatalogItem;

use super::{Draft, DraftError};

impl Draft {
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
        self.store(stored, stored.current_text().to_owned(), uses)
    }
}
