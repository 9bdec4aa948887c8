//! Handles Kafka's ShareAcknowledge request (KIP-932). With it, a member of a share group accepts, releases or rejects
//! the records that it has fetched, without fetching more. The response is sent when the result is stored in the log.
//!
//! In a *share group*, the members read partitions together as a queue, and acknowledge single records.

use std::collections::HashMap;

use daybook_queues::share_group::{AcknowledgeAsk, ShareError};
use daybook_types::PartitionId;
use uuid::Uuid;

use super::member_ref::group_id;
use super::share_request::{ask, code_of, group_and_member, partition};
use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::wire::messages::share_acknowledge_response::{PartitionData, ShareAcknowledgeTopicResponse};
use crate::wire::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use crate::wire::text;

/// The epoch with which a client closes its share session.
const EPOCH_FINAL: i32 = -1;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let group = group_id(&request.group_id.clone().unwrap_or_default());
    let response = acknowledge(broker, caller, request).await;
    let lock_ms = broker.share_settings(&group).rules.lock_ms;
    response.with_acquisition_lock_timeout_ms(i32::try_from(lock_ms).unwrap_or(i32::MAX))
}

async fn acknowledge(broker: &Broker, caller: &Caller, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
    let (group, member) = match group_and_member(caller, request.group_id.as_ref(), request.member_id.as_ref()) {
        Ok(group_and_member) => group_and_member,
        Err(error) => return ShareAcknowledgeResponse::default().with_error_code(error_code::code(Some(error))),
    };
    let share = &broker.coordinators.share_delivery;
    if let Err(error) = share.begin_acknowledge(&group, &member, request.share_session_epoch) {
        return refused(&error);
    }
    let renews = request.is_renew_ack && broker.share_settings(&group).renew;
    let mut outcomes: HashMap<PartitionId, Option<ErrorCode>> = HashMap::new();
    let mut asks: Vec<AcknowledgeAsk> = Vec::new();
    for topic in &request.topics {
        let allowed = caller.check_read_by_id(&broker.shards.catalog(), daybook_types::TopicId(topic.topic_id));
        for asked in &topic.partitions {
            let at = partition(topic.topic_id, asked.partition_index);
            if let Err(error) = allowed {
                outcomes.insert(at, Some(error));
                continue;
            }
            let batches = asked.acknowledgement_batches.iter();
            let batches = batches.map(|batch| (batch.first_offset, batch.last_offset, &batch.acknowledge_types[..]));
            // A repeated partition is a client error; the second occurrence counts as malformed.
            let asked =
                if outcomes.contains_key(&at) { Err(error_code::repeated_share()) } else { ask(at, batches, renews) };
            match asked {
                Ok(ask) => {
                    outcomes.insert(at, None);
                    asks.push(ask);
                }
                Err(error) => {
                    asks.retain(|other| other.partition != at);
                    outcomes.insert(at, Some(code_of(broker, at, &error)));
                }
            }
        }
    }
    for (at, outcome) in share.acknowledge(&group, &member, asks).await {
        outcomes.insert(at, outcome.err().map(|error| code_of(broker, at, &error)));
    }
    if request.share_session_epoch == EPOCH_FINAL {
        share.end_session(&group, &member);
    }
    let topic = |topic: &crate::wire::messages::share_acknowledge_request::AcknowledgeTopic| {
        let one = |asked: &crate::wire::messages::share_acknowledge_request::AcknowledgePartition| {
            reported(topic.topic_id, asked.partition_index, &outcomes)
        };
        ShareAcknowledgeTopicResponse::default()
            .with_topic_id(topic.topic_id)
            .with_partitions(topic.partitions.iter().map(one).collect())
    };
    ShareAcknowledgeResponse::default().with_responses(request.topics.iter().map(topic).collect())
}

fn reported(topic: Uuid, index: i32, outcomes: &HashMap<PartitionId, Option<ErrorCode>>) -> PartitionData {
    let error = outcomes.get(&partition(topic, index)).copied().flatten();
    PartitionData::default().with_partition_index(index).with_error_code(error_code::code(error))
}

fn refused(error: &ShareError) -> ShareAcknowledgeResponse {
    ShareAcknowledgeResponse::default()
        .with_error_code(error_code::code(Some(error_code::of_share(error))))
        .with_error_message(Some(text(error.to_string())))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("group_id", Text),
        always("member_id", Text),
        always("share_session_epoch", Fixed(4)),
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
    ]
};
