//! Converts the heartbeat of a Kafka Streams client (KIP-1071) into the types of the group coordinator.
//!
//! Most of the work is the application's *topology*, which lists the topics that its parts read and write. Some of its
//! fields refer to topics by their index in a list, and these are checked here. The file also has the *layout* of the
//! request, by which its lengths are validated before it is decoded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_groups::streams::{Endpoint, InternalTopic, Role, StreamsHeartbeat, Subtopology, Task, Tasks, Topology};
use daybook_groups::{Generation, GroupError};
use daybook_types::GroupId;

use crate::handlers::member_ref::{group_id, instance_id, member_id, word};
use crate::wire::messages::{StreamsGroupHeartbeatRequest, streams_group_heartbeat_request as message};

/// Limits the names that are compared once for each partition or index that refers to them.
const NAME_BYTES_MAX: usize = 255;

pub(super) struct Request {
    pub group: GroupId,
    /// Without the client's id and host, and without the group's configs.
    pub heartbeat: StreamsHeartbeat,
    /// Set if the topology is malformed, or uses a feature that is not supported.
    pub refusal: Option<GroupError>,
}

/// Omits the offsets and end offsets of tasks, which the assignor does not use.
pub(super) fn convert(given: StreamsGroupHeartbeatRequest) -> Request {
    let mut fault = None;
    let heartbeat = StreamsHeartbeat {
        member: member_id(&given.member_id),
        epoch: Generation(given.member_epoch),
        endpoints_epoch: given.endpoint_information_epoch,
        instance: instance_id(given.instance_id.as_ref()),
        rack: given.rack_id.as_ref().map(word),
        rebalance_timeout_ms: u64::try_from(given.rebalance_timeout_ms).ok(),
        topology: given.topology.as_ref().map(|given| Arc::new(topology(given, &mut fault))),
        owned: owned(&given),
        process: given.process_id.as_ref().map(word),
        endpoint: given.user_endpoint.as_ref().map(|given| Endpoint { host: word(&given.host), port: given.port }),
        tags: given.client_tags.as_deref().map(pairs),
        shutdown: given.shutdown_application,
        ..StreamsHeartbeat::default()
    };
    let refusal = fault.map(|reason| GroupError::InvalidRequest { reason });
    Request { group: group_id(&given.group_id), heartbeat, refusal }
}

fn topology(given: &message::Topology, fault: &mut Option<&'static str>) -> Topology {
    if given.epoch != 0 {
        *fault = Some("Topology epochs other than 0 are not supported.");
    }
    Topology(given.subtopologies.iter().map(|part| (word(&part.subtopology_id), subtopology(part, fault))).collect())
}

fn subtopology(given: &message::Subtopology, fault: &mut Option<&'static str>) -> Subtopology {
    let sources: Vec<_> = given.source_topics.iter().map(|name| word(&name.0)).collect();
    let patterns: Vec<_> = given.source_topic_regex.iter().map(word).collect();
    let repartition_names: Vec<_> = given.repartition_source_topics.iter().map(|topic| word(&topic.name.0)).collect();
    if !patterns.is_empty() {
        *fault = Some("Patterns for source topics are not supported. Use group.protocol=classic.");
    }

    let joined = |group: &message::CopartitionGroup| {
        select(&sources, &group.source_topics)
            .chain(select(&patterns, &group.source_topic_regex))
            .chain(select(&repartition_names, &group.repartition_source_topics))
            .collect::<Option<BTreeSet<_>>>()
    };
    let copartitioned: Option<BTreeSet<_>> = given.copartition_groups.iter().map(joined).collect();
    if copartitioned.is_none() {
        *fault = Some("A topic index of a copartition group is out of range.");
    }

    Subtopology {
        sources: BTreeSet::from_iter(sources),
        repartition_sinks: given.repartition_sink_topics.iter().map(|name| word(&name.0)).collect(),
        repartition_sources: given.repartition_source_topics.iter().map(internal_topic).collect(),
        changelogs: given.state_changelog_topics.iter().map(internal_topic).collect(),
        copartitioned: copartitioned.unwrap_or_default(),
    }
}

/// The name at each index, or `None` for an index that is out of range.
fn select(names: &[Arc<str>], indexes: &[i16]) -> impl Iterator<Item = Option<Arc<str>>> {
    indexes.iter().map(move |index| names.get(usize::try_from(*index).ok()?).cloned())
}

fn internal_topic(given: &message::TopicInfo) -> (Arc<str>, InternalTopic) {
    let configs = pairs(&given.topic_configs);
    let topic = InternalTopic { partitions: given.partitions, replication_factor: given.replication_factor, configs };
    (word(&given.name.0), topic)
}

/// The active, standby and warm-up tasks. `None` unless all three lists are given.
fn owned(given: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    let lists = [
        (given.active_tasks.as_ref()?, Role::Active),
        (given.standby_tasks.as_ref()?, Role::Standby),
        (given.warmup_tasks.as_ref()?, Role::Standby),
    ];
    let mut tasks = Tasks::new();
    for (list, role) in lists {
        for ids in list {
            let id = word(&ids.subtopology_id);
            tasks.extend(ids.partitions.iter().map(|&partition| (Task { subtopology: id.clone(), partition }, role)));
        }
    }
    Some(tasks)
}

fn pairs(given: &[message::KeyValue]) -> BTreeMap<Arc<str>, Arc<str>> {
    given.iter().map(|pair| (word(&pair.key), word(&pair.value))).collect()
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(crate) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    const NAME: Kind = TextUpTo(NAME_BYTES_MAX);
    const PAIRS: Kind = List(&Struct(&[always("key", LIMITED_TEXT), always("value", LIMITED_TEXT)]));
    const TASKS: Kind = List(&Struct(&[always("subtopology_id", NAME), always("partitions", List(&Fixed(4)))]));
    const TASK_OFFSETS: Kind = List(&Struct(&[
        always("subtopology_id", LIMITED_TEXT),
        always("partition", Fixed(4)),
        always("offset", Fixed(8)),
    ]));
    const INTERNAL_TOPICS: Kind = List(&Struct(&[
        always("name", NAME),
        always("partitions", Fixed(4)),
        always("replication_factor", Fixed(2)),
        always("topic_configs", PAIRS),
    ]));
    const COPARTITION_GROUPS: Kind = List(&Struct(&[
        always("source_topics", List(&Fixed(2))),
        always("source_topic_regex", List(&Fixed(2))),
        always("repartition_source_topics", List(&Fixed(2))),
    ]));
    const SUBTOPOLOGIES: Kind = List(&Struct(&[
        always("subtopology_id", LIMITED_TEXT),
        always("source_topics", List(&NAME)),
        always("source_topic_regex", List(&NAME)),
        always("state_changelog_topics", INTERNAL_TOPICS),
        always("repartition_sink_topics", List(&LIMITED_TEXT)),
        always("repartition_source_topics", INTERNAL_TOPICS),
        always("copartition_groups", COPARTITION_GROUPS),
    ]));
    &[
        always("group_id", LIMITED_TEXT),
        always("member_id", LIMITED_TEXT),
        always("member_epoch", Fixed(4)),
        always("endpoint_information_epoch", Fixed(4)),
        always("instance_id", LIMITED_TEXT),
        always("rack_id", LIMITED_TEXT),
        always("rebalance_timeout_ms", Fixed(4)),
        always("topology", MaybeStruct(&[always("epoch", Fixed(4)), always("subtopologies", SUBTOPOLOGIES)])),
        always("active_tasks", TASKS),
        always("standby_tasks", TASKS),
        always("warmup_tasks", TASKS),
        always("process_id", LIMITED_TEXT),
        always("user_endpoint", MaybeStruct(&[always("host", LIMITED_TEXT), always("port", Fixed(2))])),
        always("client_tags", PAIRS),
        always("task_offsets", TASK_OFFSETS),
        always("task_end_offsets", TASK_OFFSETS),
        always("shutdown_application", Fixed(1)),
    ]
};
