//! The topics that a materialized view reads directly, as they are stored with its definition.
//!
//! A view can be built again only while the log has all records that it needs. With this list, the server can tell
//! whether retention or compaction has removed some, even if the query can no longer be planned.
//!
//! A `TopicHistory` has the LSNs at which a topic last lost records: by a trim of its start, by compaction, or by a
//! *scavenge*, which removes the events of deleted streams. A topic with the setting `streams` is an *event topic*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_catalog::{Catalog, Topic};
use daybook_handle::TopicHistory;
use daybook_table::Relation;
use daybook_types::Lsn;
use serde::{Deserialize, Serialize};

/// The topics that a view reads directly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputTopics {
    /// By name, each with whether the view needs every record. A keyed table needs only the last one of each key.
    pub named: BTreeMap<String, bool>,
    /// Whether it calls `events()` without a topic.
    pub has_all_events: bool,
    /// The topics of the tables whose stored rows it reads. It needs none of their records.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub of_tables: BTreeSet<String>,
}

impl InputTopics {
    pub fn of(relations: &[Arc<Relation>]) -> Self {
        let mut topics = Self::default();
        for relation in relations {
            match &**relation {
                Relation::Table { definition, .. } => {
                    *topics.named.entry(definition.topic.clone()).or_default() |= !definition.replaces_by_key();
                }
                Relation::Events { topic: Some(topic), .. } => _ = topics.named.insert(topic.clone(), true),
                Relation::Events { topic: None, .. } => topics.has_all_events = true,
            }
        }
        topics
    }

    pub fn needs_every_record(&self, topic: &Topic) -> bool {
        self.named.get(topic.name.as_str()) == Some(&true) || self.has_all_events && topic.settings.streams
    }

    /// Whether `topic` was trimmed after `lsn` while it was an input. A topic can become an event topic at any time.
    pub fn is_trimmed_after(&self, lsn: Lsn, topic: &Topic, history: &TopicHistory) -> bool {
        let is_named = self.named.contains_key(topic.name.as_str());
        history.trimmed > lsn && (is_named || history.trimmed >= history.became_event_topic)
    }

    /// Whether a compaction or a scavenge after `lsn` can have removed records of `topic` that the view needs.
    pub fn is_rewritten_after(&self, lsn: Lsn, topic: &Topic, history: &TopicHistory) -> bool {
        self.needs_every_record(topic) && history.compacted.max(history.scavenged) > lsn
    }

    pub fn existing<'c>(&self, catalog: &'c Catalog) -> Vec<&'c Topic> {
        let named = self.named.keys().filter_map(|name| catalog.topic(name));
        let mut topics: Vec<&Topic> = named.map(|topic| &**topic).collect();
        if self.has_all_events {
            let is_other = |topic: &&Topic| topic.settings.streams && !self.named.contains_key(topic.name.as_str());
            topics.extend(catalog.topics().map(|topic| &**topic).filter(is_other));
        }
        topics
    }
}
