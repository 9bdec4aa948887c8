//! Finds the topics whose records reach a view or a sink, and the views and sinks that a topic reaches.
//!
//! A definition lists the definitions that it uses, but a topic is not one. The topics are in the statements of tables
//! and sinks, and in the bindings of materialized views. The result needs no plan, so it is also known for a draft, for a
//! stalled view, and for a topic that does not exist yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_catalog::{Catalog, Topic};
use daybook_connector_statements::sink::{SinkInput, sink_of_view};
use daybook_handle::DefinitionKind;

use crate::{CatalogItem, SqlCatalog};

/// The topics that a definition reads, directly or through tables and views.
#[derive(Debug, Default)]
pub struct ReadTopics {
    pub named: BTreeSet<String>,
    /// Whether it also reads every event topic.
    pub has_all_events: bool,
}

impl SqlCatalog {
    /// The materialized views and sinks that cannot continue without `topic`. One that reads all events can.
    pub fn readers_of(&self, topic: &Topic, catalog: &Catalog) -> Vec<&Arc<CatalogItem>> {
        let is_of_user = |item: &&Arc<CatalogItem>| match item.kind {
            DefinitionKind::MaterializedView => item.future_name().is_none() && sink_of_view(&item.name).is_none(),
            kind => kind == DefinitionKind::Sink,
        };
        let reads_topic =
            |item: &&Arc<CatalogItem>| self.read_topics(item, catalog).named.contains(topic.name.as_str());
        self.all().filter(is_of_user).filter(reads_topic).collect()
    }

    /// A view that is computed on a schedule has its own rows, so its inputs do not count.
    pub fn read_topics(&self, reader: &CatalogItem, catalog: &Catalog) -> ReadTopics {
        let mut topics = ReadTopics::default();
        let mut seen = BTreeSet::new();
        let mut ahead = vec![reader];
        while let Some(item) = ahead.pop() {
            if !seen.insert(&item.name) {
                continue;
            }

            if item.kind == DefinitionKind::Table {
                topics.named.extend(item.table().map(|table| table.topic.clone()));
                continue;
            }
            if let Some(binding) = item.binding() {
                topics.named.extend(binding.topics.named.keys().cloned());
                topics.has_all_events |= binding.topics.has_all_events;
            }
            if item.kind == DefinitionKind::Sink
                && let Ok(sink) = item.sink()
            {
                if let SinkInput::Topic(name) = &sink.input {
                    topics.named.insert(name.clone());
                }
                let bound = sink.bound.topic.and_then(|id| catalog.topic_by_id(id));
                topics.named.extend(bound.map(|topic| topic.name.to_string()));
                ahead.extend(self.get(&sink.view_name()).map(Arc::as_ref));
            }
            ahead.extend(self.inputs_of(item).map(Arc::as_ref));
        }
        topics
    }
}
