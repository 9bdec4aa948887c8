//! Keeps the SQL process's copy of the topics current. The node sends only the topics that have changed, because
//! decoding all of them would make each `CREATE TABLE` as dear as the number of tables.

use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::{Catalog, DynamicConfigs, TableTopics, Topic};
use daybook_command::DeleteTopic;
use daybook_types::TopicId;
use serde::{Deserialize, Serialize};

/// What a copy of one catalog needs to become equal to a later one.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CatalogUpdate {
    configs: DynamicConfigs,
    table_topics: TableTopics,
    /// A large transaction creates a topic under a temporary name, and renames it at the commit. A renamed topic is both
    /// deleted and changed.
    deleted: Vec<TopicId>,
    /// Encoded as in a checkpoint.
    changed: Vec<(TopicId, Bytes)>,
}

impl CatalogUpdate {
    pub fn between(earlier: &Catalog, later: &Catalog) -> Self {
        let is_same = |topic: &Arc<Topic>| earlier.topic_by_id(topic.id).is_some_and(|old| Arc::ptr_eq(old, topic));
        let is_gone = |old: &&Arc<Topic>| later.topic_by_id(old.id).is_none_or(|topic| topic.name != old.name);
        Self {
            configs: later.dynamic_configs().clone(),
            table_topics: later.table_topics().clone(),
            deleted: earlier.topics().filter(is_gone).map(|topic| topic.id).collect(),
            changed: later.topics().filter(|topic| !is_same(topic)).map(|topic| (topic.id, topic.encode())).collect(),
        }
    }

    /// The unchanged topics stay shared with `earlier`.
    pub fn apply(self, earlier: &Catalog) -> Catalog {
        let mut catalog = earlier.clone();
        for id in self.deleted {
            catalog.delete(DeleteTopic { id }).expect("the copy has each topic that was sent");
        }

        catalog.restore_configs(self.configs);
        catalog.set_table_topics(self.table_topics);
        for (id, topic) in self.changed {
            catalog.restore(Topic::decode(id, topic).expect("the same program encoded it"));
        }
        catalog
    }
}
