//! Finds the tables of a sink that sends several, for example all tables of a source or of a schema. A materialized
//! view counts as a table here.
//!
//! The tables of a source or a schema follow from the catalog and are not stored. So a table belongs to the sink from the
//! entry that creates it, and the sink does not prevent its removal.
//!
//! `SqlCatalog` (in `catalog.rs`) has all SQL definitions at one moment, each as a parsed `CatalogItem`. A *sink*
//! continuously sends rows to another system, its *target*. A *source* copies the tables of a database into *captured*
//! tables, and the original of each is its `upstream` table. A captured table knows its source by the name with which
//! that was created (`connector_name`), and `is_missing` once it is no longer copied. `sink.bound.excluded` has the ids
//! of the tables that `exclude_tables` has matched before.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_connector_statements::sink::{SinkDefinition, SinkInput, SinkTableName, sink_of_view};
use daybook_handle::DefinitionKind;
use daybook_text::{SqlError, sqlstate, written_name};

use crate::{CatalogItem, SqlCatalog};

/// By the name of a table, the sinks with several tables that have it.
pub(crate) type SinksByTable = BTreeMap<String, Vec<Arc<CatalogItem>>>;

impl SqlCatalog {
    /// The tables of a sink with several tables, and none for another sink. The sink need not be in the catalog.
    /// The result can have tables that [`Self::check_sink_table`] refuses, so that none is omitted silently.
    pub fn tables_of_sink(&self, sink: &SinkDefinition) -> Vec<Arc<CatalogItem>> {
        self.included_tables(sink).cloned().collect()
    }

    /// The tables that the option `exclude_tables` keeps out of a sink.
    pub fn excluded_tables(&self, sink: &SinkDefinition) -> impl Iterator<Item = &Arc<CatalogItem>> {
        self.tables_of_input(&sink.input).into_iter().filter(|table| self.is_excluded(sink, table))
    }

    /// The sinks with several tables that have `table`.
    pub fn sinks_with_table(&self, table: &str) -> &[Arc<CatalogItem>] {
        let by_table = self.sinks_by_table.get_or_init(|| {
            let mut by_table = SinksByTable::new();
            for item in self.of_kind(DefinitionKind::Sink) {
                for table in item.sink().into_iter().flat_map(|sink| self.included_tables(sink)) {
                    by_table.entry(table.name.clone()).or_default().push(Arc::clone(item));
                }
            }
            Arc::new(by_table)
        });
        by_table.get(table).map_or(&[], Vec::as_slice)
    }

    /// What a definition depends on, and for a sink also its tables. An input can be returned twice.
    pub fn inputs_of<'a>(&'a self, item: &'a CatalogItem) -> impl Iterator<Item = &'a Arc<CatalogItem>> {
        let sink = (item.kind == DefinitionKind::Sink).then(|| item.sink().ok()).flatten();
        let tables = sink.into_iter().flat_map(|sink| self.included_tables(sink));
        item.uses.iter().filter_map(|used| self.get(used)).chain(tables)
    }

    /// The name by which the target of `sink` knows one of its tables.
    pub fn name_in_sink(&self, sink: &SinkDefinition, item: &CatalogItem) -> SinkTableName {
        let (schema, table) = match (&sink.input, item.captured()) {
            (SinkInput::Source(_), Some(captured)) => (&*captured.upstream.schema, &*captured.upstream.table),
            _ => self.split_name(&item.name),
        };
        SinkTableName { schema: schema.to_owned(), table: table.to_owned() }
    }

    /// Fails unless `item` has *stored rows*, as a table with a key and a materialized view do. Each table of a sink
    /// with several tables needs them.
    pub fn check_sink_table(&self, sink: &SinkDefinition, item: &CatalogItem) -> Result<(), SqlError> {
        if item.kind == DefinitionKind::MaterializedView || item.is_stored_table() {
            return Ok(());
        }

        let what = match item.kind {
            DefinitionKind::Table => "an append-only table".to_owned(),
            kind => format!("a {kind}"),
        };
        let change = match item.own_topic() {
            Some(_) => {
                format!("run ALTER TABLE {} SET (append_only = false)", written_name(self.split_name(&item.name)))
            }
            None => "use a materialized view instead".to_owned(),
        };
        let omission = match sink.input {
            SinkInput::Tables(_) => "give it a sink of its own",
            _ => "name it in the option exclude_tables",
        };

        // The status of a sink shows only the message, so that has the remedy.
        let message = format!(
            "a sink with several tables needs stored rows, but \"{}\" is {what}; {change}, or {omission}",
            item.name
        );
        Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
    }

    fn included_tables(&self, sink: &SinkDefinition) -> impl Iterator<Item = &Arc<CatalogItem>> {
        self.tables_of_input(&sink.input).into_iter().filter(|table| !self.is_excluded(sink, table))
    }

    /// A captured table stays excluded when it is renamed in its database.
    fn is_excluded(&self, sink: &SinkDefinition, item: &CatalogItem) -> bool {
        if sink.excluded_tables.is_empty() {
            return false;
        }
        let (schema, table) = self.split_name(&item.name);
        let in_sink = self.name_in_sink(sink, item);
        let was_excluded = item.id_in_exclusions(sink).is_some_and(|id| sink.bound.excluded.contains_key(&id));
        was_excluded || sink.excludes(schema, table) || sink.excludes(&in_sink.schema, &in_sink.table)
    }

    fn tables_of_input(&self, input: &SinkInput) -> Vec<&Arc<CatalogItem>> {
        match input {
            SinkInput::Source(source) => self.tables_of_source(source),
            SinkInput::Schema(schema) => {
                self.all().filter(|item| is_table(item) && self.split_name(&item.name).0 == schema).collect()
            }
            SinkInput::Tables(names) => names.iter().filter_map(|name| self.get(name)).collect(),
            SinkInput::Relation(_) | SinkInput::Topic(_) | SinkInput::Query(_) => Vec::new(),
        }
    }

    /// If several tables follow one upstream table, the oldest is chosen, so that a new one changes nothing in a target.
    fn tables_of_source(&self, name: &str) -> Vec<&Arc<CatalogItem>> {
        let source = self.get(name).filter(|found| found.kind == DefinitionKind::Source);
        let Some(first_name) = source.and_then(|source| source.connector_name()) else { return Vec::new() };

        let mut by_upstream = BTreeMap::new();
        for item in self.of_kind(DefinitionKind::Table) {
            if let Some(table) = item.captured().filter(|table| table.source == first_name && !table.is_missing) {
                let chosen = by_upstream.entry(&table.upstream).or_insert(item);
                if item.id < chosen.id {
                    *chosen = item;
                }
            }
        }
        by_upstream.into_values().collect()
    }
}

/// Whether a user has created it as a table or a materialized view. That excludes a view that is being built to replace
/// another, and the view that belongs to a sink.
fn is_table(item: &CatalogItem) -> bool {
    match item.kind {
        DefinitionKind::Table => true,
        DefinitionKind::MaterializedView => item.future_name().is_none() && sink_of_view(&item.name).is_none(),
        _ => false,
    }
}
