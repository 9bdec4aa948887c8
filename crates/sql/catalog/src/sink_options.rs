//! Lets the options of a sink follow renames. An option such as `key` or `exclude_tables` names columns or tables. If
//! one of them is renamed, the option must still mean the same one. So each name is *bound* to an id when the sink is
//! created, and this file finds the present names from these ids.
//!
//! The columns of a query or a view keep their names, so only those of tables are bound.
//!
//! A *captured* table is one that a source copies from a database. If one of its columns is dropped, and another takes
//! the name, that *successor* takes its place in the options too.
//!
//! `SqlCatalog` (in `catalog.rs`) has all SQL definitions at one moment, each as a parsed `CatalogItem`. A
//! `SinkDefinition` has the options as the user wrote them, and `bound` with the ids: for `key` and `partition_by`, a
//! map from each table and written name to a column id; and for `excluded`, the captured tables that the option has
//! matched. A sink reads either one relation (`named_input`) or several tables (`tables_of_sink`, in `sink_tables.rs`).
//! `name_in_sink` is the name by which its target knows a table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_connector_statements::sink::{BoundColumns, BoundOptions, ExcludedTable, SinkDefinition, SinkInput};
use daybook_connector_statements::source::{SourceTable, TableName};

use crate::{CatalogItem, SqlCatalog};

impl SqlCatalog {
    /// Binds the names that are not bound yet. For a sink `FROM SOURCE`, `captured` has the tables of that source, because
    /// an excluded one need not have a SQL table.
    pub fn with_bound_options(&self, sink: &SinkDefinition, captured: &[SourceTable]) -> SinkDefinition {
        let mut bound = sink.clone();
        for table in self.tables_of_sink(sink).iter().chain(self.named_input(sink)) {
            table.bind_columns(sink.key.iter().flatten().map(String::as_str), &mut bound.bound.key);
            table.bind_columns(sink.partition_columns(), &mut bound.bound.partition_by);
        }

        for item in self.excluded_tables(sink) {
            let Some(id) = item.id_in_exclusions(sink) else { continue };
            let (schema, table) = self.split_name(&item.name);
            let in_daybook = TableName { schema: schema.to_owned(), table: table.to_owned() };
            let in_sink = self.name_in_sink(sink, item);
            bound.bind_exclusion(&id, &TableName { schema: in_sink.schema, table: in_sink.table }, &[in_daybook]);
        }
        for table in captured {
            bound.bind_exclusion(&table.topic, &table.name, &[]);
        }
        bound
    }

    /// The sink with the options that a new sink would need for the same columns and tables.
    pub fn with_present_names(&self, sink: &SinkDefinition) -> SinkDefinition {
        let mut present =
            SinkDefinition { key: self.present_key(sink), bound: BoundOptions::default(), ..sink.clone() };

        // All tables share one text. If a column now has different names in them, no text is right for all.
        let mut candidates = BTreeMap::<String, BTreeSet<String>>::new();
        for table in self.tables_of_sink(sink).iter().chain(self.named_input(sink)) {
            for (written, name) in table.present_names(&sink.bound.partition_by) {
                candidates.entry(written).or_default().extend(name);
            }
        }
        candidates.retain(|_, names| names.len() == 1);
        let new_names = candidates.into_iter().filter_map(|(written, mut names)| Some((written, names.pop_first()?)));
        present.rename_partition_columns(&new_names.collect());

        for TableName { schema, table } in sink.bound.excluded.values().map(|excluded| excluded.present.clone()) {
            if !present.excludes(&schema, &table) {
                present.excluded_tables.push(ExcludedTable { schema: Some(schema), table });
            }
        }
        present
    }

    /// The present names of the columns in the option `key`. A dropped column is marked, so that no other is taken for it.
    pub fn present_key(&self, sink: &SinkDefinition) -> Option<Vec<String>> {
        let names = self.named_input(sink).map(|table| table.present_names(&sink.bound.key)).unwrap_or_default();
        let present = |written: &String| match names.get(written) {
            Some(Some(name)) => name.clone(),
            Some(None) => format!("{written} (dropped)"),
            None => written.clone(),
        };
        Some(sink.key.as_ref()?.iter().map(present).collect())
    }

    /// The table or the view of a sink `FROM name`.
    pub fn named_input(&self, sink: &SinkDefinition) -> Option<&Arc<CatalogItem>> {
        if let SinkInput::Relation(name) = &sink.input { self.get(name) } else { None }
    }
}

impl CatalogItem {
    /// The text by which sinks and their targets recognize this table or view after a rename.
    pub fn id_in_sinks(&self) -> String {
        format!("{:x}_{:x}", self.id.created.0, self.id.number)
    }

    /// The key of a captured table in [`BoundOptions::excluded`].
    pub fn id_in_exclusions(&self, sink: &SinkDefinition) -> Option<String> {
        let topic = &self.captured()?.topic;
        Some(if matches!(sink.input, SinkInput::Source(_)) { topic.clone() } else { self.id_in_sinks() })
    }

    /// For each name that is bound to a column of this table, the name of that column or of its successor.
    pub fn present_names(&self, bound: &BoundColumns) -> BTreeMap<String, Option<String>> {
        let name_of = |id| Some(self.table().ok()?.column_for(id)?.name.clone());
        let columns = bound.get(&self.id_in_sinks()).into_iter().flatten();
        columns.map(|(written, id)| (written.clone(), name_of(*id))).collect()
    }

    fn bind_columns<'n>(&self, names: impl Iterator<Item = &'n str>, bound: &mut BoundColumns) {
        for column in names.filter_map(|name| self.table().ok()?.column(name)) {
            bound.entry(self.id_in_sinks()).or_default().entry(column.name.clone()).or_insert(column.id);
        }
    }
}
