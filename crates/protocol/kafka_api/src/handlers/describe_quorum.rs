//! Handles Kafka's DescribeQuorum request, with which tools show the Raft group of Kafka's controllers.
//!
//! Daybook has no separate log for metadata, so the response describes the log of the main shard. Only the leader knows
//! the progress of the other members.
//!
//! The *main shard* is the replicated log that all members of the cluster have. An *LSN* is the number of an entry in
//! it, and is reported as an offset. `matched` is the last entry that a member is known to have, and `silent_for` is
//! the time since its last message.

use daybook_command::Role;
use daybook_types::Lsn;

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::{Cluster, broker_id};
use crate::clock::now;
use crate::error_code::{self, ErrorCode};
use crate::wire::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use crate::wire::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use crate::wire::text;

const TOPIC: &str = "__cluster_metadata";
/// From this version on the answer names the nodes.
const NODES_FROM: i16 = 2;
/// From this version on it says when a voter was last seen.
const SEEN_FROM: i16 = 1;

/// The dispatcher has already checked the right DESCRIBE on the cluster.
pub(super) async fn handle(broker: &Broker, caller: &Caller, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let is_known = |topic: &crate::wire::messages::describe_quorum_request::TopicData| {
        &*topic.topic_name.0 == TOPIC && topic.partitions.iter().all(|partition| partition.partition_index == 0)
    };
    if request.topics.len() != 1 || !request.topics.iter().all(is_known) {
        let code = error_code::code(Some(ErrorCode::UnknownTopicOrPartition));
        return DescribeQuorumResponse::default().with_error_code(code);
    }
    let cluster = Cluster::seen_from(broker, &caller.arrival);
    let shard = broker.shards.of_metadata();
    let end = |last: Lsn| i64::try_from(last.0 + 1).unwrap_or(i64::MAX);
    let applied = shard.applied();
    let own = shard.status().borrow().member;
    let states = |role| {
        let members = shard.members().into_iter().filter(move |member| member.role == role);
        members.map(|member| {
            let (node, last, silent_for) = match member.id == own {
                true => (broker.advertised.node, Some(applied), Some(Default::default())),
                false => (broker_id(member.id.node), member.matched, member.silent_for),
            };
            let seen = silent_for.filter(|_| caller.version >= SEEN_FROM);
            let seen = seen.map_or(-1, |silent_for| now().0 - silent_for.as_millis() as i64);
            ReplicaState::default()
                .with_replica_id(node)
                .with_log_end_offset(last.map_or(-1, end))
                .with_last_fetch_timestamp(seen)
                .with_last_caught_up_timestamp(if member.in_sync || member.id == own { seen } else { -1 })
        })
    };
    let partition = PartitionData::default()
        .with_leader_id(cluster.leader.node)
        .with_leader_epoch(cluster.leader_epoch)
        .with_high_watermark(end(applied))
        .with_current_voters(states(Role::Voter).collect())
        .with_observers(states(Role::Learner).collect());
    let topics = request
        .topics
        .into_iter()
        .map(|topic| TopicData::default().with_topic_name(topic.topic_name).with_partitions(vec![partition.clone()]));
    let response = DescribeQuorumResponse::default().with_topics(topics.collect());
    if caller.version < NODES_FROM {
        return response;
    }
    let nodes = cluster.brokers.into_iter().map(|node| {
        let listener = Listener::default()
            .with_name(text(broker.security_protocol()))
            .with_host(node.host)
            .with_port(u16::try_from(node.port).unwrap_or(0));
        Node::default().with_node_id(node.node).with_listeners(vec![listener])
    });
    response.with_nodes(nodes.collect())
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always(
        "topics",
        List(&Struct(&[
            always("topic_name", Text),
            always("partitions", List(&Struct(&[always("partition_index", Fixed(4))]))),
        ])),
    )]
};
