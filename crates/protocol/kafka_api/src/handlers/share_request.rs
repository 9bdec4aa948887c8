//! Shared by ShareFetch and ShareAcknowledge: the member's identity and its acknowledgements.
//!
//! In a *share group*, the members read partitions together as a queue, and acknowledge single records.

use daybook_auth::{Operation, Resource};
use daybook_queues::share_group::core::{AckError, AcknowledgeType, Acknowledgement};
use daybook_queues::share_group::{AcknowledgeAsk, MemberId, ShareError};
use daybook_types::{GroupId, PartitionId, PartitionIndex, TopicId};
use uuid::Uuid;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::wire::StrBytes;
use crate::wire::messages;

/// The acknowledgement type that extends the lock on a record (KIP-1222).
const RENEW: i8 = 4;

/// The group and member of a request, in which both may be null. Checks READ on the group.
pub(super) fn group_and_member(
    caller: &Caller,
    group: Option<&messages::GroupId>,
    member: Option<&StrBytes>,
) -> Result<(GroupId, MemberId), ErrorCode> {
    match (group, member) {
        (Some(group), Some(member)) if !group.is_empty() && !member.is_empty() => {
            caller.check(Operation::Read, Resource::group(group))?;
            Ok((GroupId::new(&group.0), MemberId::new(member)))
        }
        (Some(group), _) if group.is_empty() => Err(ErrorCode::InvalidGroupId),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// A partition as the request names it; it need not exist.
pub(super) fn partition(topic: Uuid, index: i32) -> PartitionId {
    PartitionId { topic: TopicId(topic), index: PartitionIndex(index) }
}

/// First and last offset, and the types of one batch.
pub(super) type RawBatch<'a> = (i64, i64, &'a [i8]);

/// Parses the acknowledgements for one partition. `renews`: whether the request may renew locks.
pub(super) fn ask<'a>(
    partition: PartitionId,
    batches: impl Iterator<Item = RawBatch<'a>>,
    renews: bool,
) -> Result<AcknowledgeAsk, ShareError> {
    let acknowledgements = batches.map(|batch| acknowledgement(batch, renews)).collect::<Result<_, _>>()?;
    Ok(AcknowledgeAsk { partition, acknowledgements })
}

fn acknowledgement((first, last, types): RawBatch<'_>, renews: bool) -> Result<Acknowledgement, AckError> {
    let ack_type = |code: &i8| match *code {
        0 => Ok(AcknowledgeType::Gap),
        1 => Ok(AcknowledgeType::Accept),
        2 => Ok(AcknowledgeType::Release),
        3 => Ok(AcknowledgeType::Reject),
        RENEW if renews => Ok(AcknowledgeType::Renew),
        _ => Err(AckError::Malformed),
    };
    let (Ok(first), Ok(last)) = (u64::try_from(first), u64::try_from(last)) else { return Err(AckError::Malformed) };
    Ok(Acknowledgement { first, last, ack_types: types.iter().map(ack_type).collect::<Result<_, _>>()? })
}

/// The error code for one partition. Distinguishes a missing topic from a missing partition.
pub(super) fn code_of(broker: &Broker, partition: PartitionId, error: &ShareError) -> ErrorCode {
    match error_code::of_share(error) {
        ErrorCode::UnknownTopicOrPartition if broker.shards.catalog().topic_by_id(partition.topic).is_none() => {
            ErrorCode::UnknownTopicId
        }
        ErrorCode::NotCoordinator => ErrorCode::NotLeaderOrFollower,
        code => code,
    }
}

/// The fields of the acknowledgements for one partition, in wire order. Requests are checked against these before they
/// are decoded, so that a false list length cannot cause a huge allocation.
pub(super) const ACKNOWLEDGEMENT_BATCHES: crate::layout::Kind = {
    use crate::layout::*;
    List(&Struct(&[
        always("first_offset", Fixed(8)),
        always("last_offset", Fixed(8)),
        always("acknowledge_types", List(&Fixed(1))),
    ]))
};
