//! Handles Kafka's ListOffsets request, with which a consumer finds where to begin in a partition.
//!
//! The request has a timestamp, and the answer is the offset of the first record at or after it. Negative timestamps
//! have special meanings, such as the start or the end of the partition.

use std::collections::HashSet;

use daybook_auth::{Operation, Resource};
use daybook_handle::{Isolation, ReadError, ShardHandle};
use daybook_types::{Offset, PartitionId, TimestampMs};
use tracing::error;

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::{confirm_offsets, leader_epoch};
use crate::error_code::{self, ErrorCode};
use crate::isolation;
use crate::topic_ref::TopicRef;
use crate::wire::messages::list_offsets_request::ListOffsetsPartition;
use crate::wire::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use crate::wire::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};

/// Special negative timestamps, and the first version that supports each.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: (i64, i16) = (-3, 7);
const EARLIEST_LOCAL: (i64, i16) = (-4, 8);
const LATEST_TIERED: (i64, i16) = (-5, 9);
const EARLIEST_PENDING_UPLOAD: (i64, i16) = (-6, 11);

/// From this version on the answer names the leader epoch in which the offset was written (KIP-320).
const LEADER_EPOCH_FROM: i16 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Latest,
    Earliest,
    AtOrAfter(TimestampMs),
    MaxTimestamp,
    EarliestLocal,
    /// The last offset of the closed segments in the *bucket*, the object storage to which they are uploaded.
    LatestTiered,
    /// The first offset that is not yet in the bucket (KIP-1023).
    EarliestPendingUpload,
}

/// -1 where there is none.
#[derive(Clone, Copy, Debug)]
struct Found {
    offset: i64,
    timestamp: i64,
    leader_epoch: i32,
}

const NOTHING: Found = Found { offset: -1, timestamp: -1, leader_epoch: -1 };

impl Found {
    /// Discards the result unless it is before `end`, the end of the records visible to the client.
    fn before(self, end: Offset) -> Self {
        if self.offset < end.0 { self } else { NOTHING }
    }
}

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: ListOffsetsRequest) -> ListOffsetsResponse {
    // Old offsets must not be reported. So this member must be the leader, or, in a cluster with several Raft groups
    // (*data shards*), must first catch up. A standby that has lost the primary region answers with what it has.
    let confirmed = confirm_offsets(broker.shards.of_whole_request()).await;
    let duplicates = duplicates(&request);
    let isolation = isolation::of(request.isolation_level);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let allowed = caller.check(Operation::Describe, Resource::topic(&topic.name));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let found = if let Err(error) = allowed.and(confirmed) {
                Err(error)
            } else if duplicates.contains(&(topic.name.clone(), asked.partition_index)) {
                Err(ErrorCode::InvalidRequest)
            } else {
                answer(broker, caller.version, isolation, &topic.name, &asked).await
            };
            partitions.push(response(caller.version, asked.partition_index, found));
        }
        topics.push(ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    ListOffsetsResponse::default().with_topics(topics)
}

fn duplicates(request: &ListOffsetsRequest) -> HashSet<(TopicName, i32)> {
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let at = (topic.name.clone(), partition.partition_index);
            if !seen.insert(at.clone()) {
                duplicates.insert(at);
            }
        }
    }
    duplicates
}

fn response(version: i16, index: i32, found: Result<Found, ErrorCode>) -> ListOffsetsPartitionResponse {
    let Found { offset, timestamp, leader_epoch } = *found.as_ref().unwrap_or(&NOTHING);
    let response = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(error_code::code(found.err()))
        .with_offset(offset)
        .with_timestamp(timestamp);
    if version >= LEADER_EPOCH_FROM { response.with_leader_epoch(leader_epoch) } else { response }
}

async fn answer(
    broker: &Broker,
    version: i16,
    isolation: Isolation,
    topic: &TopicName,
    asked: &ListOffsetsPartition,
) -> Result<Found, ErrorCode> {
    let what = what(asked.timestamp, version)?;
    let partition = {
        let catalog = broker.shards.catalog();
        let topic = TopicRef::Name(topic.0.clone()).find(&catalog)?.clone();
        topic.partition(asked.partition_index).ok_or(ErrorCode::UnknownTopicOrPartition)?
    };
    let shard = broker.shards.of_topic(partition.topic);
    let leader_epoch = leader_epoch(shard, partition);
    error_code::check_leader_epoch(asked.current_leader_epoch, leader_epoch)?;
    let ends = shard.partition(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let end = match isolation {
        Isolation::Uncommitted => ends.end_offset,
        Isolation::Committed => ends.stable_offset,
    };
    let at_end = |offset: Offset| Found { offset: offset.0, timestamp: -1, leader_epoch: leader_epoch.0 };
    // A partition can have moved to a data shard, which is a further Raft group, while its older records have stayed in
    // the main shard. So ask the shards that hold its start and its end.
    let holders = || [ends.start_offset, ends.end_offset].into_iter().filter_map(|at| shard.holder(partition, at));
    let tiered = || holders().filter_map(|holder| Some(holder.files().get(partition)?.tiered_offsets()));

    match what {
        Asked::Latest => Ok(at_end(end)),
        Asked::Earliest => Ok(at_end(ends.start_offset)),
        Asked::EarliestLocal => Ok(at_end(tiered().map(|each| each.local_from).fold(ends.start_offset, Offset::max))),
        Asked::LatestTiered => {
            let uploaded_to = tiered().map(|each| each.uploaded_to).max().filter(|to| *to > ends.start_offset);
            Ok(uploaded_to.map_or(NOTHING, |to| at_end(Offset(to.0 - 1))))
        }
        Asked::EarliestPendingUpload if !broker.options.has_bucket => Ok(NOTHING),
        Asked::EarliestPendingUpload => {
            Ok(at_end(tiered().map(|each| each.uploaded_to).fold(ends.start_offset, Offset::max)))
        }
        // Lookups by time may need disk access.
        Asked::AtOrAfter(timestamp) => {
            let look = move |shard: &ShardHandle| shard.offset_for_timestamp(partition, timestamp);
            look_up(broker, partition, leader_epoch.0, look).await.map(|found| found.before(end))
        }
        Asked::MaxTimestamp => {
            let look = move |shard: &ShardHandle| shard.max_timestamp(partition);
            look_up(broker, partition, leader_epoch.0, look).await.map(|found| found.before(end))
        }
    }
}

async fn look_up(
    broker: &Broker,
    partition: PartitionId,
    leader_epoch: i32,
    how: impl FnOnce(&ShardHandle) -> Result<Option<(Offset, TimestampMs)>, ReadError> + Send + 'static,
) -> Result<Found, ErrorCode> {
    let shard = broker.shards.of_topic(partition.topic).clone();
    match tokio::task::spawn_blocking(move || how(&shard)).await {
        Ok(Ok(Some((offset, timestamp)))) => Ok(Found { offset: offset.0, timestamp: timestamp.0, leader_epoch }),
        Ok(Ok(None)) => Ok(NOTHING),
        Ok(Err(fault)) => {
            if daybook_handle::is_new_error(&fault) {
                error!(%partition, %fault, "an offset can't be looked up");
            }
            Err(error_code::of_read(&fault))
        }
        Err(fault) => {
            error!(%partition, %fault, "a look-up ended without a result");
            Err(ErrorCode::UnknownServerError)
        }
    }
}

fn what(timestamp: i64, version: i16) -> Result<Asked, ErrorCode> {
    let since = |(code, first_version): (i64, i16)| timestamp == code && version >= first_version;
    match timestamp {
        LATEST => Ok(Asked::Latest),
        EARLIEST => Ok(Asked::Earliest),
        _ if timestamp >= 0 => Ok(Asked::AtOrAfter(TimestampMs(timestamp))),
        _ if since(MAX_TIMESTAMP) => Ok(Asked::MaxTimestamp),
        _ if since(EARLIEST_LOCAL) => Ok(Asked::EarliestLocal),
        _ if since(LATEST_TIERED) => Ok(Asked::LatestTiered),
        _ if since(EARLIEST_PENDING_UPLOAD) => Ok(Asked::EarliestPendingUpload),
        _ => Err(ErrorCode::UnsupportedVersion),
    }
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("replica_id", Fixed(4)),
        since(2, "isolation_level", Fixed(1)),
        always(
            "topics",
            List(&Struct(&[
                always("name", Text),
                always(
                    "partitions",
                    List(&Struct(&[
                        always("partition_index", Fixed(4)),
                        since(4, "current_leader_epoch", Fixed(4)),
                        always("timestamp", Fixed(8)),
                    ])),
                ),
            ])),
        ),
        since(10, "timeout_ms", Fixed(4)),
    ]
};

#[cfg(test)]
mod tests;
