//! The property by which a table over an existing topic keeps that topic's records.
//!
//! A topic that a producer creates has Kafka's default retention, which would delete the rows of a table after a week.
//! A table lifts that default if its owner may alter the topic, because the owner could then change the retention anyway.
//! Apply knows neither the topic of a table nor the meaning of rights, so the table gets a property that says so.

use daybook_command::{DefinitionChange, DefinitionKind};
use daybook_handle::KEPT_TOPIC_KEY;

use crate::CatalogItem;

impl CatalogItem {
    /// For a table with `FROM TOPIC` that does not keep the records of its topic yet, the name of that topic.
    pub fn unkept_topic(&self) -> Option<&str> {
        let table = (self.kind == DefinitionKind::Table).then(|| self.table())?.ok()?;
        let is_kept = table.own_topic.is_some() || self.properties.get(KEPT_TOPIC_KEY) == Some(&table.topic);
        (!is_kept).then_some(table.topic.as_str())
    }

    /// The change that makes this table keep the records of `topic`.
    pub fn keep_topic(&self, topic: &str) -> DefinitionChange {
        DefinitionChange::SetProperty {
            name: self.name.clone(),
            key: KEPT_TOPIC_KEY.to_owned(),
            value: Some(topic.to_owned()),
            must_exist: Vec::new(),
        }
    }
}
