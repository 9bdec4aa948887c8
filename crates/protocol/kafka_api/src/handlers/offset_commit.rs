//! Handles Kafka's OffsetCommit request, with which a consumer stores how far its group has read each partition.
//!
//! The offsets are validated one by one. The group coordinator then checks that the sender is still a member, and
//! writes the valid ones to the log together.
//!
//! `sort` checks the rights, and separates the valid offsets from the errors. `outcomes.after` merges these errors with
//! the result of the commit.

use daybook_command::CommitOffsets;
use daybook_groups::{Generation, InstanceId, MemberClaim, MemberId};
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::error_code;
use crate::handlers::offset_commit_checks::{AskedOffset, TopicOutcomes, sort};
use crate::topic_ref::TopicRef;
use crate::wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::wire::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use crate::wire::messages::{OffsetCommitRequest, OffsetCommitResponse};

/// From here on members of consumer groups may commit (KIP-848).
const EPOCHS_FROM: i16 = 9;
/// From this version on topics are named by id.
const BY_ID_FROM: i16 = 10;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let group = GroupId::new(&request.group_id.0);
    let claim = MemberClaim {
        member: MemberId::new(&request.member_id),
        instance: request.group_instance_id.as_deref().map(InstanceId::new),
        generation: Generation(request.generation_id_or_member_epoch),
    };

    let topics = request.topics.into_iter().map(|OffsetCommitRequestTopic { name, topic_id, partitions, .. }| {
        let asked = |partition: OffsetCommitRequestPartition| AskedOffset {
            index: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata,
        };
        (TopicRef::of(caller.version >= BY_ID_FROM, &name, topic_id), partitions.into_iter().map(asked))
    });
    let (outcomes, offsets) = sort(broker, caller, &group, None, topics);
    let committed = if offsets.is_empty() {
        Ok(())
    } else {
        let command = CommitOffsets { group, protocol_type: String::new(), offsets };
        let commit = async { broker.coordinator()?.commit(&claim, caller.version >= EPOCHS_FROM, command).await };
        commit.await.map_err(error_code::of_group)
    };
    OffsetCommitResponse::default().with_topics(outcomes.after(committed).map(response).collect())
}

fn response((topic, partitions): TopicOutcomes) -> OffsetCommitResponseTopic {
    let (name, id) = topic.into_fields();
    let partition = |(index, error)| {
        OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error_code::code(error))
    };
    OffsetCommitResponseTopic::default()
        .with_name(name)
        .with_topic_id(id)
        .with_partitions(partitions.into_iter().map(partition).collect())
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("group_id", Text),
        always("generation_id_or_member_epoch", Fixed(4)),
        always("member_id", Text),
        since(7, "group_instance_id", Text),
        between(2, 4, "retention_time_ms", Fixed(8)),
        always(
            "topics",
            List(&Struct(&[
                between(0, 9, "name", Text),
                since(10, "topic_id", Fixed(16)),
                always(
                    "partitions",
                    List(&Struct(&[
                        always("partition_index", Fixed(4)),
                        always("committed_offset", Fixed(8)),
                        since(6, "committed_leader_epoch", Fixed(4)),
                        always("committed_metadata", Text),
                    ])),
                ),
            ])),
        ),
    ]
};
