//! Collects the state of one Kafka group for the HTTP routes below `/groups`.
//!
//! The members and their partitions come from the coordinator of that kind of group, and the offsets come from the log.
//! Both are combined into one form for all kinds, without the topics that the client may not describe.
//!
//! Kafka has four kinds: *classic* groups assign partitions in a client, *consumer* groups in the server, *streams*
//! groups assign the tasks of Kafka Streams, and the members of a *share* group share partitions as a queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_auth::{Identity, Operation, Resource};
use daybook_catalog::{Catalog, Topic};
use daybook_groups::consumer::read_assignment;
use daybook_groups::streams::{Role, Tasks, Topology};
use daybook_groups::{Coordinator, GroupError, GroupKind, GroupState};
use daybook_listen::route::Problem;
use daybook_types::{GroupId, PartitionId, TopicId};

use crate::topic::{TopicApi, unavailable};

pub const SHARE: &str = "share";

/// A group without the topics that the client may not describe.
pub struct VisibleGroup {
    pub id: GroupId,
    pub exists: bool,
    pub kind: &'static str,
    pub state: &'static str,
    /// Ordered by id.
    pub members: Vec<Member>,
    /// Every partition that is assigned or has an offset.
    pub offsets: BTreeMap<PartitionId, Option<i64>>,
    pub topics: BTreeMap<TopicId, Arc<Topic>>,
}

pub struct Member {
    pub id: String,
    pub client_id: String,
    pub host: String,
    /// Sorted.
    pub assigned: Vec<PartitionId>,
}

impl VisibleGroup {
    pub fn read(api: &TopicApi, client: &Identity, id: &GroupId) -> Result<Self, Problem> {
        let shard = api.shards.of_group(id);
        let catalog = api.shards.catalog();
        let coordinator = api.coordinators.groups.get()?;
        let mut group = Self {
            id: id.clone(),
            exists: false,
            kind: GroupKind::Classic.as_str(),
            state: GroupState::Empty.as_str(),
            members: Vec::new(),
            offsets: BTreeMap::new(),
            topics: BTreeMap::new(),
        };

        if let Some(stored) = shard.group_offsets(id) {
            group.exists = true;
            group.offsets = stored.offsets.into_iter().map(|(id, each)| (id, Some(each.offset.0))).collect();
        }
        if let Some(shared) = api.coordinators.share.get()?.describe(id) {
            let state = if shared.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
            group.exists = true;
            group.kind = SHARE;
            group.state = state.as_str();
            group.offsets =
                shard.share_group(id).into_iter().flatten().map(|(id, each)| (id, Some(each.start.0))).collect();
            for each in shared.members {
                group.add_member(each.member.as_str(), &each.client_id, &each.client_host, each.assignment);
            }
        } else if let Some(listed) = coordinator.listed(id).map_err(unavailable)? {
            group.exists = true;
            group.kind = listed.kind.as_str();
            group.state = listed.state;
            group.read_members(&coordinator, listed.kind, &catalog).map_err(unavailable)?;
        }

        group.members.sort_by(|a, b| a.id.cmp(&b.id));
        group.keep_visible(client, &catalog);
        Ok(group)
    }

    pub fn topic_name(&self, partition: PartitionId) -> &str {
        self.topics.get(&partition.topic).map_or("", |topic| topic.name.as_str())
    }

    fn read_members(
        &mut self,
        coordinator: &Coordinator,
        kind: GroupKind,
        catalog: &Catalog,
    ) -> Result<(), GroupError> {
        match kind {
            GroupKind::Classic => {
                for each in coordinator.describe(&self.id)?.into_iter().flat_map(|group| group.members) {
                    // The assignments of other protocols, such as Kafka Connect, have no partitions.
                    let assigned = read_assignment(&each.assignment, catalog).unwrap_or_default();
                    self.add_member(each.member.as_str(), &each.client_id, &each.client_host, assigned);
                }
            }
            GroupKind::Consumer => {
                for each in coordinator.describe_consumer(&self.id)?.into_iter().flat_map(|group| group.members) {
                    self.add_member(each.member.as_str(), &each.client_id, &each.client_host, each.assigned);
                }
            }
            GroupKind::Streams => {
                let group = coordinator.describe_streams(&self.id)?;
                for each in &group.members {
                    let assigned = inputs_of(&each.assignment(), &group.topology, catalog);
                    self.add_member(each.id.as_str(), &each.client_id, &each.client_host, assigned);
                }
            }
        }
        Ok(())
    }

    fn add_member(&mut self, id: &str, client_id: &str, host: &str, assigned: BTreeSet<PartitionId>) {
        for partition in &assigned {
            self.offsets.entry(*partition).or_default();
        }

        let host = host.trim_start_matches('/').to_owned();
        let assigned = Vec::from_iter(assigned);
        self.members.push(Member { id: id.to_owned(), client_id: client_id.to_owned(), host, assigned });
    }

    fn keep_visible(&mut self, client: &Identity, catalog: &Catalog) {
        let used: BTreeSet<_> = self.offsets.keys().map(|id| id.topic).collect();
        self.topics = used.into_iter().filter_map(|id| Some((id, Arc::clone(catalog.topic_by_id(id)?)))).collect();
        self.topics.retain(|_, topic| client.allows(Operation::Describe, Resource::topic(topic.name.as_str())));

        self.offsets.retain(|id, _| self.topics.contains_key(&id.topic));
        for member in &mut self.members {
            member.assigned.retain(|id| self.topics.contains_key(&id.topic));
        }
    }
}

/// The partitions that a member of a streams group reads: the inputs of its active tasks.
fn inputs_of(tasks: &Tasks, topology: &Topology, catalog: &Catalog) -> BTreeSet<PartitionId> {
    let mut inputs = BTreeSet::new();
    for (task, _) in tasks.iter().filter(|(_, role)| **role == Role::Active) {
        let Some(part) = topology.0.get(&task.subtopology) else { continue };
        let names = part.sources.iter().chain(part.repartition_sources.keys());
        inputs.extend(names.filter_map(|name| catalog.topic(name)?.partition(task.partition)));
    }
    inputs
}
