//! Handles Kafka's ShareFetch request (KIP-932), with which a member of a share group gets records.
//!
//! The request can first acknowledge records that the member has received earlier. It then *acquires* available
//! records, which locks them for this member for a limited time. If there are none, it waits. `daybook_queues` keeps
//! the locks, and this file converts the messages and checks the rights.
//!
//! In a *share group*, the members read partitions together as a queue, and acknowledge single records.

mod encode;

use std::time::Duration;

use daybook_queues::share_group::core::{ConnectionId, SessionAsk, SessionKey};
use daybook_queues::share_group::{AcknowledgeAsk, FetchAsk, Fetched, MemberId, ShareDelivery, ShareError};
use daybook_types::{GroupId, PartitionId};
use indexmap::IndexMap;

use super::share_request::{ask, code_of, group_and_member, partition};
use crate::answer::{Answer, AnswerPiece};
use crate::broker::{Broker, Caller, SharedBroker};
use crate::error_code::{self, ErrorCode};
use crate::handler_time::busy;
use crate::handlers::share_fetch::encode::{SharePartitionResponse, encode, encode_error};
use crate::quota::Measure;
use crate::request_error::RequestError;
use crate::wire::messages::ShareFetchRequest;

/// The epochs with which a client opens and closes its *share session*, which remembers its partitions.
const EPOCH_INITIAL: i32 = 0;
const EPOCH_FINAL: i32 = -1;
/// `share.acquire.mode=record_limit`: no more records are acquired than the client asks for (KIP-1206).
const RECORD_LIMIT: i8 = 1;

pub(super) async fn answer(
    broker: &SharedBroker,
    caller: &Caller,
    correlation_id: i32,
    request: ShareFetchRequest,
) -> Result<Answer, RequestError> {
    let handled = busy(handle(broker, caller, &request)).await;
    let bytes = match &handled.output {
        Ok((_, reported)) => reported.values().map(|reported| reported.bytes).sum(),
        Err(_) => 0,
    };
    let throttle_ms = throttle(broker, caller, bytes, handled.busy);
    Ok(match handled.output {
        Ok((lock_ms, reported)) => encode(broker, &caller.arrival, correlation_id, throttle_ms, lock_ms, reported),
        Err((error, message)) => encode_error(correlation_id, throttle_ms, error, message.as_deref()),
    })
}

/// Records the response size and processing time, and returns the throttle time. Acquired records are sent even when
/// throttled, because they are locked for this member.
fn throttle(broker: &Broker, caller: &Caller, bytes: usize, busy: Duration) -> u32 {
    let catalog = broker.shards.catalog();
    let now_ms = broker.monotonic_ms();
    let of_bytes = broker.quotas.record(&catalog, Measure::Fetch, caller.quota_client(), bytes as f64, now_ms);
    of_bytes.max(broker.quotas.record_request(&catalog, caller.quota_client(), busy, now_ms))
}

type Refused = (ErrorCode, Option<String>);

async fn handle(
    broker: &SharedBroker,
    caller: &Caller,
    request: &ShareFetchRequest,
) -> Result<(u64, IndexMap<PartitionId, SharePartitionResponse>), Refused> {
    // A new member must see the rules, configs and start offsets that were set before it joined.
    let main = broker.shards.of_metadata();
    if request.share_session_epoch == EPOCH_INITIAL && main.follows() {
        main.catch_up().await.map_err(|error| (ErrorCode::ShareSessionNotFound, Some(error.to_string())))?;
    }

    let (group, member) = group_and_member(caller, request.group_id.as_ref(), request.member_id.as_ref())
        .map_err(|error| (error, None))?;
    let fetches_nothing = request.max_bytes <= 0 || request.max_records <= 0;
    if request.is_renew_ack && !fetches_nothing {
        let message = "a request that renews locks can't fetch";
        return Err((ErrorCode::InvalidRequest, Some(message.to_owned())));
    }
    let refused = |error: &ShareError| (error_code::of_share(error), Some(error.to_string()));
    let key = SessionKey { group: group.clone(), member: member.clone() };
    let share = &broker.coordinators.share_delivery;
    let mut partitions = share.begin_fetch(&key, session_ask(caller, request)).map_err(|error| refused(&error))?;
    let settings = broker.share_settings(&group);
    let mut reported =
        acknowledge(broker, caller, share, &group, &member, request, request.is_renew_ack && settings.renew).await;
    if request.share_session_epoch == EPOCH_FINAL {
        share.end_session(&group, &member);
    } else if !fetches_nothing {
        // Do not delay the results of acknowledgements by waiting for records.
        let wait_max = wait_max(broker, request, reported.is_empty());
        let catalog = broker.shards.catalog();
        partitions.retain(|at| {
            let Err(error) = caller.check_read_by_id(&catalog, at.topic) else { return true };
            reported.entry(*at).or_default().error = Some(error);
            false
        });
        let window_max = broker.quotas.window_max(&catalog, Measure::Fetch, caller.quota_client());
        let bytes_max = broker.options.fetch_bytes_max.min(window_max.unwrap_or(usize::MAX));
        let fetch = FetchAsk {
            group,
            member,
            partitions,
            wait_max,
            bytes_min: usize::try_from(request.min_bytes).unwrap_or(0).min(bytes_max),
            bytes_max: usize::try_from(request.max_bytes).unwrap_or(0).min(bytes_max),
            records_max: u64::try_from(request.max_records).unwrap_or(0),
            exact: request.share_acquire_mode == RECORD_LIMIT,
        };
        for fetched in share.fetch(&fetch, broker.stopping.clone()).await {
            let entry = reported.entry(fetched.partition).or_default();
            // READ can have been revoked during the wait. The records are then delivered again when their locks expire.
            match caller.check_read_by_id(&catalog, fetched.partition.topic) {
                Ok(()) => add_fetched(broker, entry, fetched),
                Err(error) => entry.error = Some(error),
            }
        }
    }
    Ok((settings.rules.lock_ms, reported))
}

fn wanted(request: &ShareFetchRequest) -> impl Iterator<Item = PartitionId> {
    let topics = request.topics.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|asked| partition(topic.topic_id, asked.partition_index)))
}

fn wait_max(broker: &SharedBroker, request: &ShareFetchRequest, may_wait: bool) -> Duration {
    if !may_wait {
        return Duration::ZERO;
    }
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(broker.options.fetch_wait_max)
}

fn session_ask(caller: &Caller, request: &ShareFetchRequest) -> SessionAsk {
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| partition(topic.topic_id, *index)));
    let has_acknowledgements = request
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|asked| !asked.acknowledgement_batches.is_empty());
    SessionAsk {
        epoch: request.share_session_epoch,
        connection: ConnectionId(caller.connection),
        wanted: wanted(request).collect(),
        forgotten: forgotten.collect(),
        has_acknowledgements,
    }
}

async fn acknowledge(
    broker: &SharedBroker,
    caller: &Caller,
    share: &ShareDelivery,
    group: &GroupId,
    member: &MemberId,
    request: &ShareFetchRequest,
    renews: bool,
) -> IndexMap<PartitionId, SharePartitionResponse> {
    let mut reported: IndexMap<PartitionId, SharePartitionResponse> = IndexMap::new();
    let mut asks: Vec<AcknowledgeAsk> = Vec::new();
    for topic in &request.topics {
        for asked in topic.partitions.iter().filter(|asked| !asked.acknowledgement_batches.is_empty()) {
            let at = partition(topic.topic_id, asked.partition_index);
            if let Err(error) = caller.check_read_by_id(&broker.shards.catalog(), at.topic) {
                reported.entry(at).or_default().acknowledge_error = Some(error);
                continue;
            }
            let batches = asked.acknowledgement_batches.iter();
            let batches = batches.map(|batch| (batch.first_offset, batch.last_offset, &batch.acknowledge_types[..]));
            let asked =
                if reported.contains_key(&at) { Err(error_code::repeated_share()) } else { ask(at, batches, renews) };
            let entry = reported.entry(at).or_default();
            match asked {
                Ok(ask) => asks.push(ask),
                Err(error) => {
                    asks.retain(|other| other.partition != at);
                    entry.acknowledge_error = Some(code_of(broker, at, &error));
                }
            }
        }
    }
    for (at, outcome) in share.acknowledge(group, member, asks).await {
        reported.entry(at).or_default().acknowledge_error = outcome.err().map(|error| code_of(broker, at, &error));
    }
    reported
}

fn add_fetched(broker: &SharedBroker, reported: &mut SharePartitionResponse, fetched: Fetched) {
    reported.error = fetched.outcome.err().map(|error| code_of(broker, fetched.partition, &error));
    reported.bytes = fetched.bytes;
    reported.pieces = fetched.pieces.into_iter().map(AnswerPiece::from).collect();
    reported.acquired = fetched.acquired;
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("group_id", Text),
        always("member_id", Text),
        always("share_session_epoch", Fixed(4)),
        always("max_wait_ms", Fixed(4)),
        always("min_bytes", Fixed(4)),
        always("max_bytes", Fixed(4)),
        always("max_records", Fixed(4)),
        always("batch_size", Fixed(4)),
        since(2, "share_acquire_mode", Fixed(1)),
        since(2, "is_renew_ack", Fixed(1)),
        always(
            "topics",
            List(&Struct(&[
                always("topic_id", Fixed(16)),
                always(
                    "partitions",
                    List(&Struct(&[
                        always("partition_index", Fixed(4)),
                        always("acknowledgement_batches", super::share_request::ACKNOWLEDGEMENT_BATCHES),
                    ])),
                ),
            ])),
        ),
        always(
            "forgotten_topics_data",
            List(&Struct(&[always("topic_id", Fixed(16)), always("partitions", List(&Fixed(4)))])),
        ),
    ]
};
