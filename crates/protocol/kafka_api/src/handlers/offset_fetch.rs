//! Handles Kafka's OffsetFetch request, with which a consumer learns where its group has stopped in each partition.
//!
//! The offsets are read from the state of the log. A consumer can ask for *stable* offsets. A partition whose offset an
//! open transaction may still change then gets an error, and the consumer asks again.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use daybook_auth::{Operation, Resource};
use daybook_catalog::{Catalog, Topic};
use daybook_command::CommittedOffset;
use daybook_groups::Generation;
use daybook_handle::GroupOffsets;
use daybook_types::{GroupId, PartitionId};

use super::member_ref::member_id;
use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::topic_ref::TopicRef;
use crate::wire::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use crate::wire::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use crate::wire::messages::{OffsetFetchRequest, OffsetFetchResponse, TopicName};
use crate::wire::{self, StrBytes, text};

/// From this version on several groups are asked at once (KIP-709).
const BATCHED_FROM: i16 = 8;
/// From this version on topics are named by id.
const BY_ID_FROM: i16 = 10;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let require_stable = request.require_stable;
    // Old offsets would make a consumer process records twice, so `catch_up` first waits for all acknowledged writes.
    // For that, even a leader confirms that it still leads.
    let stale = broker.shards.of_whole_request().catch_up().await.err().map(|_| ErrorCode::NotCoordinator);
    let refusal = |group: &str| caller.check(Operation::Describe, Resource::group(group)).err().or(stale);
    if caller.version >= BATCHED_FROM {
        let group = |asked: OffsetFetchRequestGroup| {
            match refusal(&asked.group_id).or_else(|| error_of(broker, &asked)) {
                Some(error) => OffsetFetchResponseGroup::default().with_error_code(error_code::code(Some(error))),
                None => {
                    let found = topics(broker, caller, &asked.group_id.0, require_stable, asked.topics);
                    OffsetFetchResponseGroup::default().with_topics(found)
                }
            }
            .with_group_id(asked.group_id)
        };
        // All offsets of a group are reported only once, so that repeating it cannot inflate the response.
        let mut reported_in_full = HashSet::new();
        let mut groups = request.groups;
        groups.retain(|asked| asked.topics.is_some() || reported_in_full.insert(asked.group_id.clone()));
        return OffsetFetchResponse::default().with_groups(groups.into_iter().map(group).collect());
    }
    let asked: Option<Vec<_>> = request.topics.map(|topics| {
        let topic = |topic: OffsetFetchRequestTopic| {
            OffsetFetchRequestTopics::default().with_name(topic.name).with_partition_indexes(topic.partition_indexes)
        };
        topics.into_iter().map(topic).collect()
    });
    let error = refusal(&request.group_id);
    let code = error_code::code(error);
    let found = match error {
        None => topics(broker, caller, &request.group_id.0, require_stable, asked),
        // Version 1 has errors only for partitions.
        Some(error) => asked.into_iter().flatten().map(|topic| failed(topic, error)).collect(),
    };
    OffsetFetchResponse::default().with_error_code(code).with_topics(found.into_iter().map(as_of_one_group).collect())
}

/// A member of a consumer group (KIP-848) sends its id and epoch, so that it does not receive offsets committed by a
/// later owner of its partitions.
fn error_of(broker: &Broker, asked: &OffsetFetchRequestGroup) -> Option<ErrorCode> {
    let member = asked.member_id.as_ref().filter(|_| asked.member_epoch >= 0)?;
    let group = GroupId::new(&asked.group_id.0);
    match broker
        .coordinator()
        .and_then(|coordinator| coordinator.check_fetch(&group, &member_id(member), Generation(asked.member_epoch)))
    {
        Err(error) => Some(error_code::of_group(error)),
        Ok(Some(())) => None,
        Ok(None) => {
            broker.shards.of_group(&group).group_offsets(&group).is_none().then_some(ErrorCode::GroupIdNotFound)
        }
    }
}

fn topics(
    broker: &Broker,
    caller: &Caller,
    group: &StrBytes,
    require_stable: bool,
    asked: Option<Vec<OffsetFetchRequestTopics>>,
) -> Vec<OffsetFetchResponseTopics> {
    let group = GroupId::new(group);
    // Read this first: an offset that a transaction commits between the two reads is then never missed.
    let unstable =
        if require_stable { broker.shards.of_group(&group).unstable_offsets(&group) } else { BTreeSet::new() };
    let offsets = broker.shards.of_group(&group).group_offsets(&group).unwrap_or_default();
    let committed = ReportedOffsets { offsets, unstable };
    let catalog = broker.shards.catalog();
    match asked {
        Some(asked) => {
            let of_topic = |asked: OffsetFetchRequestTopics| {
                let named = TopicRef::of(caller.version >= BY_ID_FROM, &asked.name, asked.topic_id);
                match named.authorized(&catalog, caller, Operation::Describe) {
                    Ok(topic) => some(Some(topic), &committed, asked),
                    // An unknown name has no offsets, but an unknown id is an error.
                    Err(ErrorCode::UnknownTopicOrPartition) => some(None, &committed, asked),
                    Err(error) => failed(asked, error),
                }
            };
            asked.into_iter().map(of_topic).collect()
        }
        None => all(&catalog, &committed)
            .into_iter()
            .filter(|topic| caller.may_describe(Resource::topic(&topic.name)))
            .collect(),
    }
}

/// The offsets to report for a group.
struct ReportedOffsets {
    offsets: GroupOffsets,
    /// Partitions whose offsets an open transaction may change, if stable offsets were requested.
    unstable: BTreeSet<PartitionId>,
}

impl ReportedOffsets {
    fn partition(&self, index: i32, id: Option<PartitionId>) -> OffsetFetchResponsePartitions {
        match id {
            Some(id) if self.unstable.contains(&id) => {
                partition(index, None).with_error_code(error_code::code(Some(ErrorCode::UnstableOffsetCommit)))
            }
            _ => partition(index, id.and_then(|id| self.offsets.offsets.get(&id))),
        }
    }
}

fn some(
    topic: Option<&Topic>,
    committed: &ReportedOffsets,
    asked: OffsetFetchRequestTopics,
) -> OffsetFetchResponseTopics {
    let of = |index: &i32| {
        let id = topic.and_then(|topic| topic.partition(*index));
        committed.partition(*index, id)
    };
    let partitions = asked.partition_indexes.iter().map(of).collect();
    OffsetFetchResponseTopics::default().with_name(asked.name).with_topic_id(asked.topic_id).with_partitions(partitions)
}

fn failed(asked: OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = asked.partition_indexes.iter().map(|index| partition(*index, None).with_error_code(error.code()));
    OffsetFetchResponseTopics::default()
        .with_name(asked.name)
        .with_topic_id(asked.topic_id)
        .with_partitions(partitions.collect())
}

fn all(catalog: &Catalog, committed: &ReportedOffsets) -> Vec<OffsetFetchResponseTopics> {
    let mut by_topic: BTreeMap<_, Vec<OffsetFetchResponsePartitions>> = BTreeMap::new();
    for id in committed.offsets.offsets.keys() {
        // Offsets of a deleted topic are omitted.
        if let Some(topic) = catalog.topic_by_id(id.topic) {
            by_topic
                .entry((topic.name.as_str(), wire::uuid(topic.id)))
                .or_default()
                .push(committed.partition(id.index.0, Some(*id)));
        }
    }
    let topic = |((name, id), partitions)| {
        OffsetFetchResponseTopics::default()
            .with_name(TopicName(text(name)))
            .with_topic_id(id)
            .with_partitions(partitions)
    };
    by_topic.into_iter().map(topic).collect()
}

/// Where nothing is committed, offset and epoch are -1 and there is no error, as in Kafka.
fn partition(index: i32, committed: Option<&CommittedOffset>) -> OffsetFetchResponsePartitions {
    let response = OffsetFetchResponsePartitions::default().with_partition_index(index);
    match committed {
        Some(committed) => response
            .with_committed_offset(committed.offset.0)
            .with_committed_leader_epoch(committed.leader_epoch)
            .with_metadata(Some(text(committed.metadata.as_str()))),
        None => {
            response.with_committed_offset(-1).with_committed_leader_epoch(-1).with_metadata(Some(StrBytes::default()))
        }
    }
}

fn as_of_one_group(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partition = |partition: OffsetFetchResponsePartitions| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_metadata(partition.metadata)
            .with_error_code(partition.error_code)
    };
    let partitions = topic.partitions.into_iter().map(partition).collect();
    OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions)
}

/// The fields of the request in wire order, each with its versions and its encoding. The request is checked against
/// this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        between(1, 7, "group_id", Text),
        between(
            1,
            7,
            "topics",
            List(&Struct(&[between(1, 7, "name", Text), between(1, 7, "partition_indexes", List(&Fixed(4)))])),
        ),
        since(
            8,
            "groups",
            List(&Struct(&[
                since(8, "group_id", Text),
                since(9, "member_id", Text),
                since(9, "member_epoch", Fixed(4)),
                since(
                    8,
                    "topics",
                    List(&Struct(&[
                        between(8, 9, "name", Text),
                        since(10, "topic_id", Fixed(16)),
                        since(8, "partition_indexes", List(&Fixed(4))),
                    ])),
                ),
            ])),
        ),
        since(7, "require_stable", Fixed(1)),
    ]
};
