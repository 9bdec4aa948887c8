//! Validates the offsets that a consumer group commits, for the handlers of OffsetCommit and TxnOffsetCommit.
//!
//! Each partition can fail separately, for example because it does not exist or the client may not read it. The valid
//! offsets are committed together, and [`Outcomes`] then combines both kinds of results for the response.

use daybook_auth::{Operation, Resource};
use daybook_command::OffsetToCommit;
use daybook_types::{GroupId, LeaderEpoch, Offset, PartitionId};

use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::topic_ref::TopicRef;
use crate::wire::StrBytes;

/// An offset of one partition, as a request has it.
pub(super) struct AskedOffset {
    pub index: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: Option<StrBytes>,
}

/// The result for each partition of a request, by topic.
pub(super) struct Outcomes(Vec<TopicOutcomes>);

pub(super) type TopicOutcomes = (TopicRef, Vec<(i32, Option<ErrorCode>)>);

/// Separates the offsets that can be committed from the errors. Checks all access rules of both requests.
pub(super) fn sort<T: IntoIterator<Item = AskedOffset>>(
    broker: &Broker,
    caller: &Caller,
    group: &GroupId,
    transactional_id: Option<&str>,
    topics: impl IntoIterator<Item = (TopicRef, T)>,
) -> (Outcomes, Vec<OffsetToCommit>) {
    let allowed = transactional_id
        .map_or(Ok(()), |id| caller.check(Operation::Write, Resource::transactional_id(id)))
        .and_then(|()| caller.check(Operation::Read, Resource::group(group.as_str())));
    let kind = check_kind(broker, group);
    let catalog = broker.shards.catalog();
    let mut offsets = Vec::new();
    let mut outcomes = Vec::new();
    for (named, asked) in topics {
        let topic = allowed.and_then(|()| named.authorized(&catalog, caller, Operation::Read));
        let mut partitions = Vec::new();
        for asked in asked {
            let index = asked.index;
            let id = topic.and_then(|topic| topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition));
            let sorted = id.and_then(|id| {
                let offset = to_commit(broker, id, asked)?;
                kind.map(|()| offset)
            });
            partitions.push((index, sorted.as_ref().err().copied()));
            offsets.extend(sorted.ok());
        }
        outcomes.push((named, partitions));
    }
    (Outcomes(outcomes), offsets)
}

fn to_commit(broker: &Broker, partition: PartitionId, asked: AskedOffset) -> Result<OffsetToCommit, ErrorCode> {
    let metadata = asked.metadata.unwrap_or_default();
    if metadata.len() > broker.options.offset_metadata_bytes_max {
        return Err(ErrorCode::OffsetMetadataTooLarge);
    }

    // A restore from a backup, or the takeover by a second region, can lose records that a consumer has read. New
    // records have those offsets now, and would be skipped if the consumer committed them. So the offset is lowered to
    // `lost_from`, where the lost records of its leader epoch began. For example, if the records from offset 90 on were
    // lost, a commit of 100 with the old epoch stores 90. An epoch of -1 means that the client does not know it.
    let leader_epoch = asked.leader_epoch;
    let lost_from = broker.shards.of_topic(partition.topic).end_of_lost_epoch(partition, LeaderEpoch(leader_epoch));
    let offset = match lost_from {
        Some(lost_from) if leader_epoch >= 0 => lost_from.min(Offset(asked.offset)),
        _ => Offset(asked.offset),
    };
    Ok(OffsetToCommit { partition, offset, leader_epoch, metadata: metadata.to_string() })
}

impl Outcomes {
    /// The final results by topic, given the result of the commit.
    pub fn after(self, committed: Result<(), ErrorCode>) -> impl Iterator<Item = TopicOutcomes> {
        let error = committed.err();
        self.0.into_iter().map(move |(topic, mut partitions)| {
            for (_, outcome) in &mut partitions {
                *outcome = outcome.or(error);
            }
            (topic, partitions)
        })
    }
}

/// Share groups do not commit offsets; their progress is stored separately.
fn check_kind(broker: &Broker, group: &GroupId) -> Result<(), ErrorCode> {
    if broker.is_share_group(group) { Err(ErrorCode::GroupIdNotFound) } else { Ok(()) }
}
