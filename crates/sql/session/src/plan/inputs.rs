//! [`Uses`]: the list of relations, topics and files that a plan reads.
//!
//! `names.rs` fills it while a query is planned. The later stages use it without looking at the plan: to choose the
//! position and wait for the views, to check the rights again, and to notice that a cached plan is outdated. A
//! *captured* table is one that a source copies from another database.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use daybook_handle::{DefinitionId, DefinitionKind};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_types::Lsn;
use daybook_view::{TableHandle, ViewHandle};

use crate::authorize::privileges::readable::Readable;
use crate::plan::catalog::cache::Catalogs;

/// The inputs of a plan.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uses {
    /// The definitions that the plan refers to, also through plain views. The inputs of materialized views are omitted.
    pub definitions: Vec<String>,
    /// The materialized views, with their names.
    pub views: Vec<(String, ViewHandle)>,
    /// The tables with keys whose rows are stored.
    pub tables: Vec<TableHandle>,
    /// Whether it reads any table or topic, so that its position needs the offsets of partitions.
    pub topics: bool,
    /// Whether it reads records that are not those of `tables`.
    pub replays: bool,
    /// Whether it calls `row_versions`.
    pub row_versions: bool,
    /// Whether the plan reads system relations, which show current state and cannot be maintained.
    pub system: bool,
    /// Whether one of these shows a state or a counter, so that its rows are not cached.
    pub states: bool,
    /// The version of the cached catalogs that it has read first.
    pub catalogs: Option<Weak<Catalogs>>,
    /// Whether it has the value of a setting as a constant.
    pub settings: bool,
    /// Whether it reads files. The next plan can find other files, and other columns.
    pub files: bool,
    /// The names of the system relations in the schema `daybook`.
    pub daybook_relations: Vec<String>,
    /// What the query names. The user must be allowed to read it.
    pub reads: Vec<Readable>,
    /// What the views in the query read.
    pub view_inputs: Vec<Readable>,
    /// Those of `view_inputs` for which the plan has no barrier, because its user may read them. No other user may run it.
    pub open_inputs: Vec<Readable>,
    /// The relations whose policies apply to the plan.
    pub restricted: Vec<String>,
    /// Whether one of those policies reads a relation or the clock.
    pub has_policy_inputs: bool,
    /// The last input that the user was not allowed to read, for the error if planning fails.
    pub last_denied: Option<Readable>,
}

/// The topics on which the result of a plan depends, directly or through any number of views.
#[derive(Debug, Default)]
pub(crate) struct PlanTopics {
    pub all: BTreeSet<String>,
    /// The topics of captured tables. Only their source writes to them.
    pub captured: BTreeMap<String, CapturedTopic>,
    /// The last entry that has changed one of the sources, of the other tables, or of the materialized views.
    pub defined_at: Lsn,
    /// Whether the result also depends on a watermark, or on all event topics.
    pub has_other_inputs: bool,
}

#[derive(Debug)]
pub(crate) struct CapturedTopic {
    pub source: DefinitionId,
    /// The last entry that has changed the definition of its table, for example after a migration.
    pub altered: Lsn,
}

impl PlanTopics {
    pub fn of(uses: &Uses, definitions: &SqlCatalog) -> Self {
        let mut topics = Self::default();
        for read in uses.reads.iter().chain(&uses.view_inputs) {
            match read {
                Readable::Topic(topic) => _ = topics.all.insert(topic.clone()),
                Readable::AllEvents => topics.has_other_inputs = true,
                _ => {}
            }
        }

        let mut ahead = Vec::from_iter(&uses.definitions);
        let mut visited = BTreeSet::new();
        while let Some(name) = ahead.pop() {
            let Some(item) = definitions.get(name).filter(|_| visited.insert(name)) else { continue };
            // A view with the option `refresh` is stored as a table, and changes only when it is refreshed.
            if !item.is_scheduled() {
                ahead.extend(&item.uses);
            }
            match item.kind {
                DefinitionKind::Table => topics.add_table(item, definitions),
                DefinitionKind::MaterializedView => topics.add_view(item),
                _ => {}
            }
        }
        topics
    }

    fn add_table(&mut self, item: &CatalogItem, definitions: &SqlCatalog) {
        let Ok(table) = item.table() else {
            self.has_other_inputs = true;
            return;
        };
        self.all.insert(table.topic.clone());
        self.has_other_inputs |= table.watermark.is_some();

        let source = item.captured().and_then(|captured| definitions.source_of(captured));
        self.defined_at = self.defined_at.max(source.map_or(item.altered, |source| source.altered));
        if let Some(source) = source {
            let first = CapturedTopic { source: source.id, altered: item.altered };
            let captured = self.captured.entry(table.topic.clone()).or_insert(first);
            captured.altered = captured.altered.max(item.altered);
        }
    }

    fn add_view(&mut self, item: &CatalogItem) {
        self.defined_at = self.defined_at.max(item.altered);
        self.has_other_inputs |= item.binding().is_none_or(|binding| binding.topics.has_all_events);
        self.all.extend(item.binding().into_iter().flat_map(|binding| binding.topics.named.keys().cloned()));
    }
}

impl Uses {
    /// The materialized views and the stored tables.
    pub fn stored(&self) -> impl Iterator<Item = &ViewHandle> + Clone {
        self.views.iter().map(|(_, view)| view).chain(self.tables.iter().map(|table| &table.rows))
    }

    /// Whether the plan reads a table, a topic or a materialized view.
    pub fn needs_position(&self) -> bool {
        self.topics || !self.views.is_empty()
    }

    /// Whether the result can show how far a source has come.
    pub fn shows_source_status(&self) -> bool {
        self.daybook_relations
            .iter()
            .any(|name| matches!(name.as_str(), "sources" | "source_omissions" | "source_tables"))
    }

    pub fn add_definition(&mut self, name: &str) {
        if !self.definitions.iter().any(|known| known == name) {
            self.definitions.push(name.to_owned());
        }
    }
}
