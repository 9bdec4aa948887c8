//! Handles Kafka's Fetch request, with which consumers read records.
//!
//! 1. The request is combined with its *fetch session*, which remembers the partitions of earlier requests.
//! 2. `route` finds each partition, checks the right to read it, and decides whether this member serves it.
//! 3. `read_partitions` reads them. If there are too few bytes, the request waits for new records, and reads again.
//! 4. `encode` builds the response.
//!
//! The response refers to the log's buffers and file ranges without copying. Only the bytes between them are encoded
//! here.

mod encode;
mod read_partitions;
mod route;

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::answer::Answer;
use crate::broker::{Broker, Caller, SharedBroker};
use crate::error_code;
use crate::fetch_session::{Ask, Fetching, Found, PartitionFetch};
use crate::handler_time::{Handled, busy};
use crate::handlers::fetch::encode::{ReportedPartition, encode, encode_error, encode_throttled};
use crate::handlers::fetch::read_partitions::{Limits, PartitionReadResult, gather, withhold_revoked};
use crate::handlers::fetch::route::{Target, targets};
use crate::isolation;
use crate::layout::Layout;
use crate::quota::Measure;
use crate::request_error::RequestError;
use crate::topic_ref::{PartitionRef, TopicRef};
use crate::wire::messages::FetchRequest;
use crate::wire::{StrBytes, text};

/// From this version on topics are named by id (KIP-516).
const BY_ID_FROM: i16 = 13;
/// Longer than any topic name.
const NAME_BYTES_MAX: usize = 256;
pub(super) async fn answer(
    broker: &SharedBroker,
    caller: &Caller,
    correlation_id: i32,
    request: FetchRequest,
) -> Result<Answer, RequestError> {
    let version = caller.version;
    // With a quota, a response has at most the bytes that the client may get in one window of measurement.
    let window_max = broker.quotas.window_max(&broker.shards.catalog(), Measure::Fetch, caller.quota_client());
    let limits = Limits {
        bytes_max: usize::try_from(request.max_bytes)
            .unwrap_or(0)
            .min(broker.options.fetch_bytes_max)
            .min(window_max.unwrap_or(usize::MAX)),
        isolation: isolation::of(request.isolation_level),
    };
    let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0).min(limits.bytes_max);
    let wait_max =
        Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(broker.options.fetch_wait_max);

    let rack = request.rack_id.clone();
    let fetching = match broker.fetch_sessions.begin(ask(caller, request), broker.monotonic_ms()) {
        Ok(fetching) => fetching,
        Err(error) => return Ok(encode_error(version, correlation_id, error)),
    };

    let targets = targets(broker, caller, &rack, &fetching.partitions).await;
    let Handled { output: mut gathered, busy } =
        busy(wait_for_records(broker, targets, limits, bytes_min, wait_max)).await;
    // Check READ again, because it can have been revoked during the wait.
    withhold_revoked(caller, &broker.shards.catalog(), &fetching.partitions, &mut gathered);

    let throttle_ms = throttle(broker, caller, gathered.iter().map(|gathered| gathered.bytes).sum(), busy);
    if throttle_ms > 0 {
        // As in Kafka, a throttled response has no records. An existing session keeps its state, and no new one is
        // created.
        return Ok(match broker.fetch_sessions.unchanged(&fetching) {
            Ok(session_id) => encode_throttled(version, correlation_id, throttle_ms, session_id),
            Err(error) => encode_error(version, correlation_id, error),
        });
    }

    let descriptors = gathered.iter_mut().flat_map(|gathered| std::mem::take(&mut gathered.descriptors)).collect();
    let found: Vec<Found> = gathered.iter().map(PartitionReadResult::found).collect();
    let new_id = || rand::random_range(1..=i32::MAX);
    Ok(match broker.fetch_sessions.finish(&fetching, &found, broker.monotonic_ms(), new_id) {
        Ok(reply) => {
            let Fetching { partitions, .. } = &fetching;
            let reported = partitions.iter().zip(gathered).zip(&reply.reported).filter(|(_, reported)| **reported);
            let reported =
                reported.map(|((partition, gathered), _)| ReportedPartition { at: &partition.0, gathered }).collect();
            Answer {
                descriptors,
                ..encode(broker, &caller.arrival, version, correlation_id, reply.session_id, reported)
            }
        }
        Err(error) => encode_error(version, correlation_id, error),
    })
}

/// Records the response size and processing time, and returns the throttle time. A throttled client gets no records, so
/// their bytes are not counted.
fn throttle(broker: &Broker, caller: &Caller, bytes: usize, busy: Duration) -> u32 {
    let catalog = broker.shards.catalog();
    let now_ms = broker.monotonic_ms();
    let quotas = &broker.quotas;
    let client = caller.quota_client();
    let bytes = bytes as f64;
    let of_bytes = quotas.record(&catalog, Measure::Fetch, client, bytes, now_ms);
    let throttle_ms = of_bytes.max(quotas.record_request(&catalog, client, busy, now_ms));
    if throttle_ms > 0 {
        quotas.unrecord(&catalog, Measure::Fetch, client, bytes, now_ms);
    }
    throttle_ms
}

fn ask(caller: &Caller, request: FetchRequest) -> Ask {
    let by_id = caller.version >= BY_ID_FROM;
    let topic = |name: StrBytes, id| if by_id { TopicRef::Id(id) } else { TopicRef::Name(own_name(&name)) };

    let mut wanted = Vec::new();
    for asked in request.topics {
        let topic = topic(asked.topic.0, asked.topic_id);
        for partition in asked.partitions {
            let at = PartitionRef { topic: topic.clone(), partition: partition.partition };
            let wanted_of = PartitionFetch {
                fetch_offset: partition.fetch_offset,
                bytes_max: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch,
            };
            wanted.push((at, wanted_of));
        }
    }

    let mut forgotten = Vec::new();
    for asked in request.forgotten_topics_data {
        let topic = topic(asked.topic.0, asked.topic_id);
        forgotten
            .extend(asked.partitions.into_iter().map(|partition| PartitionRef { topic: topic.clone(), partition }));
    }

    Ask {
        user: caller.identity.name().to_owned(),
        session_id: request.session_id,
        epoch: request.session_epoch,
        by_id,
        wanted,
        forgotten,
    }
}

/// Copies a name, so that a session does not keep the request buffer alive. A truncated name is still too long to match
/// a topic.
fn own_name(name: &str) -> StrBytes {
    text(&name[..name.floor_char_boundary(NAME_BYTES_MAX)])
}

/// Reads until there are `bytes_min` bytes, a result must be reported immediately, or the wait times out.
async fn wait_for_records(
    broker: &Broker,
    targets: Vec<Target>,
    limits: Limits,
    bytes_min: usize,
    wait_max: Duration,
) -> Vec<PartitionReadResult> {
    let deadline = Instant::now() + wait_max;
    let (mut targets, mut gathered) = gather(broker.shards.of_whole_request(), targets, limits).await;
    let existing: Vec<_> = targets.iter().filter_map(|target| target.partition.ok()).collect();
    if is_enough(&targets, &gathered, bytes_min) || wait_max.is_zero() || existing.is_empty() {
        return gathered;
    }

    let mut stopping = broker.stopping.clone();
    loop {
        // Register for new records before reading, so that any later append ends the wait. `gather` reads all
        // partitions once, without waiting for records.
        let mut watch = broker.shards.of_whole_request().watch_holders(&existing);
        (targets, gathered) = gather(broker.shards.of_whole_request(), targets, limits).await;
        if is_enough(&targets, &gathered, bytes_min) {
            return gathered;
        }

        tokio::select! {
            changed = timeout_at(deadline, watch.changed()) => if changed.is_err() { return gathered },
            _ = stopping.wait_for(|stopping| *stopping) => return gathered,
        }
    }
}

/// Whether a fetch should be answered now instead of waiting for more records.
///
/// A partition that does not exist does not end the wait, or its consumer would ask again without a pause.
///
/// Whole batches usually add up to less than the limit of a partition. If that limit equals `bytes_min`, a consumer
/// with a backlog never gets `bytes_min` bytes. So a partition whose records did not all fit also ends the wait.
fn is_enough(targets: &[Target], gathered: &[PartitionReadResult], bytes_min: usize) -> bool {
    let is_urgent = |(target, gathered): (&Target, &PartitionReadResult)| match target.partition {
        Ok(_) => gathered.found().is_error,
        Err(error) => error_code::asks_for_leader(error),
    };
    let bytes: usize = gathered.iter().map(|gathered| gathered.bytes).sum();
    let has_backlog = bytes > 0 && gathered.iter().any(|gathered| gathered.has_more);
    targets.iter().zip(gathered).any(is_urgent) || bytes >= bytes_min || has_backlog
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: Layout = {
    use crate::layout::*;
    &[
        tagged(12, "cluster_id", 0, Text),
        between(4, 14, "replica_id", Fixed(4)),
        tagged(
            15,
            "replica_state",
            1,
            Struct(&[since(15, "replica_id", Fixed(4)), since(15, "replica_epoch", Fixed(8))]),
        ),
        always("max_wait_ms", Fixed(4)),
        always("min_bytes", Fixed(4)),
        always("max_bytes", Fixed(4)),
        always("isolation_level", Fixed(1)),
        since(7, "session_id", Fixed(4)),
        since(7, "session_epoch", Fixed(4)),
        always(
            "topics",
            List(&Struct(&[
                between(4, 12, "topic", Text),
                since(13, "topic_id", Fixed(16)),
                always(
                    "partitions",
                    List(&Struct(&[
                        always("partition", Fixed(4)),
                        since(9, "current_leader_epoch", Fixed(4)),
                        always("fetch_offset", Fixed(8)),
                        since(12, "last_fetched_epoch", Fixed(4)),
                        since(5, "log_start_offset", Fixed(8)),
                        always("partition_max_bytes", Fixed(4)),
                        tagged(17, "replica_directory_id", 0, Fixed(16)),
                        tagged(18, "high_watermark", 1, Fixed(8)),
                    ])),
                ),
            ])),
        ),
        since(
            7,
            "forgotten_topics_data",
            List(&Struct(&[
                between(7, 12, "topic", Text),
                since(13, "topic_id", Fixed(16)),
                since(7, "partitions", List(&Fixed(4))),
            ])),
        ),
        since(11, "rack_id", Text),
    ]
};
