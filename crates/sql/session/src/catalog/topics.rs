//! `daybook.topics` and `daybook.partitions`.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};

use super::system_table::{SystemTable, bigint, boolean, integer, number, text, texts};
use crate::privileges::Privileges;

pub(super) fn topics(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("name"),
        text("id"),
        integer("partitions"),
        boolean("streams"),
        bigint("records"),
        bigint("bytes"),
        text("configs"),
    ];
    let (shared, privileges) = (Arc::clone(&privileges.shared), privileges.clone());
    SystemTable::new(fields, move || {
        let catalog = shared.shard.catalog();
        let rows = catalog
            .topics()
            .filter(|topic| privileges.allows_topic(Operation::Describe, topic.name.as_str()))
            .map(|topic| {
                let (mut records, mut bytes) = (0, 0);
                for id in topic.partition_ids() {
                    let ends = shared.shard.partition(id);
                    records += ends.map_or(0, |ends| ends.end_offset.0 - ends.start_offset.0);
                    bytes += shared.shard.partition_bytes(id).unwrap_or(0);
                }
                let configs: Vec<_> = topic.configs.iter().map(|(name, value)| format!("{name}={value}")).collect();
                let sees_configs =
                    privileges.identity.allows(Operation::DescribeConfigs, Resource::topic(topic.name.as_str()));
                vec![
                    texts(topic.name.as_str()),
                    texts(topic.id.to_string()),
                    ScalarValue::Int32(Some(topic.partitions)),
                    ScalarValue::Boolean(Some(topic.settings.streams)),
                    number(records),
                    number(bytes),
                    ScalarValue::Utf8(sees_configs.then(|| configs.join(","))),
                ]
            });
        Ok(rows.collect())
    })
}

pub(super) fn partitions(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("topic"),
        integer("partition"),
        bigint("start_offset"),
        bigint("end_offset"),
        bigint("stable_offset"),
        bigint("bytes"),
    ];
    let (shared, privileges) = (Arc::clone(&privileges.shared), privileges.clone());
    SystemTable::new(fields, move || {
        let catalog = shared.shard.catalog();
        let mut rows = Vec::new();
        for topic in catalog.topics().filter(|topic| privileges.allows_topic(Operation::Describe, topic.name.as_str()))
        {
            for id in topic.partition_ids() {
                let Some(ends) = shared.shard.partition(id) else { continue };
                rows.push(vec![
                    texts(topic.name.as_str()),
                    ScalarValue::Int32(Some(id.index.0)),
                    number(ends.start_offset.0),
                    number(ends.end_offset.0),
                    number(ends.stable_offset.0),
                    number(shared.shard.partition_bytes(id).unwrap_or(0)),
                ]);
            }
        }
        Ok(rows)
    })
}
