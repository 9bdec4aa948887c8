//! `daybook.consumer_groups`: committed offsets and lag.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};
use daybook_shards::PartitionCut;
use daybook_types::{Offset, PartitionId};

use super::system_table::{SystemTable, bigint, float, integer, moment, number, text, texts, time};
use crate::engine::Shared;
use crate::privileges::Privileges;

pub(super) fn consumer_groups(privileges: &Privileges) -> SystemTable {
    let fields = vec![
        text("group"),
        text("protocol"),
        text("topic"),
        integer("partition"),
        bigint("committed_offset"),
        bigint("end_offset"),
        bigint("lag_records"),
        float("lag_seconds"),
        time("committed_at"),
    ];
    let (shared, privileges) = (Arc::clone(&privileges.shared), privileges.clone());
    SystemTable::new(fields, move || {
        let catalog = shared.shard.catalog();
        let mut rows = Vec::new();
        for (group, protocol) in shared.shard.groups() {
            let Some(offsets) = shared.shard.group_offsets(group.clone()) else { continue };
            for (partition, committed) in &offsets.offsets {
                let Some(topic) = catalog.topic_by_id(partition.topic) else { continue };
                let resources = [Resource::group(group.as_str()), Resource::topic(topic.name.as_str())];
                if !resources.into_iter().all(|resource| privileges.identity.allows(Operation::Describe, resource)) {
                    continue;
                }
                let end = shared.shard.partition(*partition).map_or(Offset(0), |ends| ends.end_offset);
                let lag = (end.0 - committed.offset.0).max(0);
                rows.push(vec![
                    texts(group.as_str()),
                    texts(protocol.clone()),
                    texts(topic.name.as_str()),
                    ScalarValue::Int32(Some(partition.index.0)),
                    number(committed.offset.0),
                    number(end.0),
                    number(lag),
                    ScalarValue::Float64(lag_seconds(&shared, *partition, committed.offset, end)),
                    moment(committed.committed_at.0),
                ]);
            }
        }
        Ok(rows)
    })
}

/// The age of the group's first uncommitted record, or 0 if there is none.
fn lag_seconds(shared: &Shared, partition: PartitionId, committed: Offset, end: Offset) -> Option<f64> {
    if committed >= end {
        return Some(0.0);
    }
    let cut = |end| PartitionCut { end, open: vec![] };
    let next = shared.shard.visible(partition, &cut(committed), &cut(end)).next()?.ok()?;
    let written =
        next.records.first().map(|record| record.timestamp).or(next.invalid.map(|invalid| invalid.timestamp))?.0;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_millis();
    let now = i64::try_from(now).ok()?;
    Some((now - written).max(0) as f64 / 1000.0)
}
