//! OffsetForLeaderEpoch (KIP-320): the end offset of a leader epoch, with which clients detect log truncation.
//!
//! An election never truncates the log, because an offset exists only once it is committed. The log end offset is therefore
//! returned for every epoch of the current timeline. The end must be confirmed, because that of a follower can be behind
//! what the client has read. An epoch from before a restore or a promotion ends where the next timeline began.
//!
//! A *timeline* is one branch of the cluster's history. A new one begins when a backup is restored, or in a
//! *promotion*, in which a *standby* in a second region takes over. Both can lose records that a client has read.

use daybook_auth::{Operation, Resource};
use daybook_catalog::Catalog;
use daybook_types::LeaderEpoch;

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::{confirm_offsets, leader_epoch};
use crate::error_code::{self, ErrorCode, check_leader_epoch};
use crate::wire::StrBytes;
use crate::wire::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use crate::wire::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use crate::wire::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

/// Epoch and end offset where there is none.
const UNDEFINED: i32 = -1;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let confirmed = confirm_offsets(broker.shards.of_whole_request()).await;
    let catalog = broker.shards.catalog();
    let topics = request.topics.into_iter().map(|topic| {
        let partition = |asked: &OffsetForLeaderPartition| {
            let found = confirmed.and_then(|()| end(broker, caller, &catalog, &topic.topic.0, asked));
            let (leader_epoch, end_offset) = found.unwrap_or((UNDEFINED, UNDEFINED.into()));
            EpochEndOffset::default()
                .with_error_code(error_code::code(found.err()))
                .with_partition(asked.partition)
                .with_leader_epoch(leader_epoch)
                .with_end_offset(end_offset)
        };
        let partitions = topic.partitions.iter().map(partition).collect();
        OffsetForLeaderTopicResult::default().with_partitions(partitions).with_topic(topic.topic)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn end(
    broker: &Broker,
    caller: &Caller,
    catalog: &Catalog,
    topic: &StrBytes,
    asked: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ErrorCode> {
    if !caller.allows_on_cluster(Operation::ClusterAction) {
        caller.check(Operation::Describe, Resource::topic(topic))?;
    }
    let partition = catalog.topic(topic).and_then(|topic| topic.partition(asked.partition));
    let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let shard = broker.shards.of_topic(partition.topic);
    let ends = shard.partition(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let current = leader_epoch(shard, partition);
    check_leader_epoch(asked.current_leader_epoch, current)?;
    if !(0..=current.0).contains(&asked.leader_epoch) {
        return Ok((UNDEFINED, UNDEFINED.into()));
    }

    let lost_from = shard.end_of_lost_epoch(partition, LeaderEpoch(asked.leader_epoch));
    // A standby without a leader can lack records that the client has read, and a promotion can still find them.
    let end = if shard.serves_without_leader() { i64::MAX } else { ends.end_offset.0 };
    Ok((asked.leader_epoch, lost_from.map_or(end, |offset| offset.0)))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        since(3, "replica_id", Fixed(4)),
        always(
            "topics",
            List(&Struct(&[
                always("topic", Text),
                always(
                    "partitions",
                    List(&Struct(&[
                        always("partition", Fixed(4)),
                        always("current_leader_epoch", Fixed(4)),
                        always("leader_epoch", Fixed(4)),
                    ])),
                ),
            ])),
        ),
    ]
};
