//! Keeps the definitions of sinks valid when what they read is renamed or replaced.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{Expr, SelectItem, Value};
use daybook_query::{StoredQuery, build};
use daybook_shards::DefinitionKind;
use daybook_sink::SinkInput;
use daybook_sql_catalog::CatalogItem;

use super::statement_text::with_references;
use super::{Draft, DraftError};

impl Draft {
    pub(super) fn follow_renames_in_sinks(&mut self, new_names: &BTreeMap<String, String>) -> Result<(), DraftError> {
        let current = |name: &String| new_names.get(name).unwrap_or(name).clone();
        let definitions = Arc::clone(&self.definitions);
        let sinks = definitions.of_kind(DefinitionKind::Sink);

        for stored in sinks.filter(|sink| sink.uses.iter().any(|used| new_names.contains_key(used))) {
            let mut sink = stored.sink()?.clone();
            match &mut sink.input {
                SinkInput::Relation(name) => *name = current(name),
                SinkInput::Query(select) => {
                    let edited = with_references(&format!("({select})"), new_names, &definitions)?;
                    edited[1..edited.len() - 1].clone_into(select);
                }
                SinkInput::Topic(_) => {}
            }
            self.store(stored, sink.text(), stored.uses.iter().map(current).collect())?;
        }
        Ok(())
    }

    /// Fails if the query of the sink can no longer be planned, or has lost a column of the key.
    pub(super) fn update_sink(&mut self, stored: &CatalogItem) -> Result<(), DraftError> {
        let sink = stored.sink()?;
        let Some(select) = sink.input.select() else { return Ok(()) };
        let key = sink.key.iter().flatten().map(|column| SelectItem::UnnamedExpr(build::column("input", column)));

        let list = [build::item(Expr::value(Value::Null), "pg_0")].into_iter().chain(key).collect();
        let rows = build::subquery(StoredQuery::new(&select).tree()?, "input");
        let mut uses = self.planner().uses_of(build::select(list, vec![rows], None))?;
        uses.extend(stored.uses.iter().find(|used| **used == sink.view_name()).cloned());
        self.store(stored, stored.text.clone(), uses)
    }
}
