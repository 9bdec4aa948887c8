//! Finds the positions of Kafka's consumer groups and share groups, for the measurement of their lag.
//!
//! They are read from the state of the log and not from the coordinator, so every member of the cluster can do this. A
//! partition that a group subscribes to is included even before its first commit.
//!
//! Each group becomes an `Observation`, the form that all kinds of readers share. Its `Subject` is what a user must be
//! allowed to describe in order to see it. A position is *abandoned* if the group has committed it, but no member
//! subscribes to its topic.

use std::collections::{BTreeMap, HashMap};

use daybook_catalog::Catalog;
use daybook_distance::{ReaderKind, Subject};
use daybook_groups::subscribed_topics;
use daybook_handle::{GroupOffsets, ShardHandle};
use daybook_types::{GroupId, TimestampMs};

use super::{Activity, Observation, ReaderPosition, ReaderProgress};

/// The topics of the groups that have members, with the time of the membership from which they were decoded.
#[derive(Debug, Default)]
pub(crate) struct Subscribed(HashMap<GroupId, (TimestampMs, Vec<String>)>);

pub(crate) fn groups(shard: &ShardHandle, catalog: &Catalog, subscribed: &mut Subscribed) -> Vec<Observation> {
    subscribed.update(shard, catalog);
    let mut protocols = BTreeMap::from_iter(shard.groups());
    for (group, _) in subscribed.0.iter().filter(|(_, (_, topics))| !topics.is_empty()) {
        protocols.entry(group.clone()).or_insert_with(|| "consumer".to_owned());
    }

    let observe = |(group, protocol): (GroupId, String)| {
        let topics = subscribed.0.get(&group).map(|(_, topics)| topics.as_slice());
        let positions = positions(catalog, shard.group_offsets(&group).unwrap_or_default(), topics.unwrap_or_default());
        let activity = if topics.is_some() { Activity::Consuming } else { Activity::Absent };
        Observation { protocol: Some(protocol), ..observation(ReaderKind::Group, &group, activity, positions) }
    };
    protocols.into_iter().map(observe).collect()
}

pub(crate) fn share_groups(shard: &ShardHandle, has_members: &dyn Fn(&GroupId) -> bool) -> Vec<Observation> {
    let observe = |group: GroupId| {
        let positions = shard.share_group(&group).unwrap_or_default().into_iter().map(|(partition, state)| {
            let finished = state.runs.iter().filter(|run| run.is_done).map(|run| run.last.0.abs_diff(run.first.0) + 1);
            ReaderPosition { finished: finished.sum(), ..ReaderPosition::new(partition, Some(state.start)) }
        });
        let activity = if has_members(&group) { Activity::Consuming } else { Activity::Absent };
        observation(ReaderKind::ShareGroup, &group, activity, positions.collect())
    };
    shard.share_groups().into_iter().map(observe).collect()
}

fn observation(kind: ReaderKind, group: &GroupId, activity: Activity, positions: Vec<ReaderPosition>) -> Observation {
    let name = group.as_str().to_owned();
    Observation::new(kind, name.clone(), Subject::Group(name), activity, ReaderProgress::Offsets(positions))
}

/// All partitions of `topics`, and all others that have a commit.
fn positions(catalog: &Catalog, committed: GroupOffsets, topics: &[String]) -> Vec<ReaderPosition> {
    let subscribed = topics.iter().filter_map(|name| catalog.topic(name)).flat_map(|topic| topic.partition_ids());
    let mut positions = BTreeMap::from_iter(subscribed.map(|id| (id, ReaderPosition::new(id, None))));

    for (id, commit) in committed.offsets {
        let position =
            positions.entry(id).or_insert(ReaderPosition { is_abandoned: true, ..ReaderPosition::new(id, None) });
        position.offset = Some(commit.offset).filter(|offset| offset.0 >= 0);
        position.committed_at = Some(commit.committed_at);
    }
    positions.into_values().collect()
}

impl Subscribed {
    fn update(&mut self, shard: &ShardHandle, catalog: &Catalog) {
        let times = shard.inspect_memberships(|all| {
            let occupied = all.groups().iter().filter(|(_, stored)| !stored.members.is_empty());
            Vec::from_iter(occupied.map(|(group, stored)| (group.clone(), stored.changed_at)))
        });

        let mut known = std::mem::take(&mut self.0);
        for (group, time) in times {
            let decode = || {
                let stored = shard.inspect_memberships(|all| all.groups().get(&group).cloned());
                (time, stored.map(|stored| subscribed_topics(&group, stored, catalog)).unwrap_or_default())
            };
            let topics = known.remove(&group).filter(|(decoded, _)| *decoded == time).unwrap_or_else(decode);
            self.0.insert(group, topics);
        }
    }
}
