//! Handles Kafka's FindCoordinator request, with which a client asks which broker manages its group or its
//! transactional id.
//!
//! Kafka spreads these over its brokers. In Daybook, the answer is always the leader of the main shard.
//!
//! The *main shard* is the replicated log that all members of the cluster have. `Cluster::seen_from` gives the brokers
//! with the addresses that suit the listener at which this client has arrived.

use std::time::Duration;

use daybook_auth::{Operation, Resource};
use tokio::time::{Instant, sleep};

use crate::broker::{Broker, Caller, Endpoint};
use crate::brokers_and_leaders::Cluster;
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::StrBytes;
use crate::wire::messages::find_coordinator_response::Coordinator;
use crate::wire::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

const OF_GROUP: i8 = 0;
const OF_TRANSACTION: i8 = 1;
const OF_SHARE_PARTITION: i8 = 2;
/// From this version on several keys are asked at once (KIP-699).
const BATCHED_FROM: i16 = 4;
const LEADER_WAIT_MAX: Duration = Duration::from_secs(2);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let FindCoordinatorRequest { key, key_type, coordinator_keys, .. } = request;
    let cluster = after_election(broker, caller).await;
    if caller.version >= BATCHED_FROM {
        let coordinators =
            coordinator_keys.into_iter().map(|key| coordinator(&cluster, caller, key_type, key)).collect();
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let found = coordinator(&cluster, caller, key_type, key);
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(found.error_message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

/// Returns the cluster as soon as it has a leader, or after [`LEADER_WAIT_MAX`].
///
/// When librdkafka sends offsets to a transaction, it asks for the coordinator three times in quick succession. If all
/// three fail, it waits until one of its connections opens or closes, and ignores its timeout. A planned change of the
/// leader closes no connection, so the application would hang. With this wait, the three attempts outlast an election.
async fn after_election(broker: &Broker, caller: &Caller) -> Cluster {
    let deadline = Instant::now() + LEADER_WAIT_MAX;
    loop {
        let cluster = Cluster::seen_from(broker, &caller.arrival);
        // A standby that has lost its primary region expects no leader, and this connection can have fetches waiting.
        if cluster.has_leader()
            || broker.shards.of_whole_request().serves_without_leader()
            || Instant::now() >= deadline
        {
            return cluster;
        }
        sleep(LEADER_CHECK_INTERVAL).await;
    }
}

fn coordinator(cluster: &Cluster, caller: &Caller, key_type: i8, key: StrBytes) -> Coordinator {
    let allowed = match key_type {
        OF_GROUP => caller.authorize(Operation::Describe, Resource::group(&key)),
        OF_TRANSACTION => caller.authorize(Operation::Describe, Resource::transactional_id(&key)),
        _ => caller.authorize(Operation::ClusterAction, Resource::CLUSTER),
    };
    let checked = allowed.and(check(key_type, &key)).and_then(|()| match cluster.has_leader() {
        true => Ok(()),
        false => Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, "the cluster has no leader; try again")),
    });
    let (code, message) = code_and_text(&checked);
    let Endpoint { node: id, host, port, .. } = if checked.is_ok() { cluster.leader.clone() } else { Endpoint::none() };
    Coordinator::default()
        .with_key(key)
        .with_error_code(code)
        .with_error_message(message)
        .with_node_id(id)
        .with_host(host)
        .with_port(port)
}

fn check(key_type: i8, key: &str) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    match key_type {
        OF_GROUP | OF_TRANSACTION => Ok(()),
        OF_SHARE_PARTITION if names_share_partition(key) => Ok(()),
        OF_SHARE_PARTITION => {
            invalid(format!("{key} is not a share-partition key; the format is group:topic id:partition"))
        }
        other => invalid(format!("unknown coordinator type {other}")),
    }
}

/// A group, a topic's id as Kafka writes it, and a partition, with colons between.
fn names_share_partition(key: &str) -> bool {
    let mut parts = key.split(':');
    let (Some(group), Some(topic), Some(partition), None) = (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return false;
    };
    !group.trim().is_empty() && is_topic_id(topic) && partition.parse::<i32>().is_ok()
}

/// 16 bytes in URL-safe base64 without padding: 22 letters, of which the last stands for two bits.
fn is_topic_id(text: &str) -> bool {
    let is_letter = |letter: u8| letter.is_ascii_alphanumeric() || matches!(letter, b'-' | b'_');
    text.len() == TOPIC_ID_LETTERS && text.bytes().all(is_letter)
}

const TOPIC_ID_LETTERS: usize = 22;

/// The fields of the request in wire order, each with its versions and its encoding. The request is checked against
/// this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[between(0, 3, "key", Text), since(1, "key_type", Fixed(1)), since(4, "coordinator_keys", List(&Text))]
};

#[cfg(test)]
mod tests;
