//! OffsetCommit: stores the offsets of a group.

use daybook_command::{CommitOffsets, OffsetToCommit};
use daybook_group_coordinator::{Generation, InstanceId, MemberClaim, MemberId};
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::handlers::offset_commit_checks::{AskedOffset, TopicOutcomes, check_kind, protocol_type, sort};
use crate::wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::wire::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use crate::wire::messages::{OffsetCommitRequest, OffsetCommitResponse};

/// From here on members of consumer groups may commit (KIP-848).
const EPOCHS_FROM: i16 = 9;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let group = GroupId::new(&request.group_id.0);
    let claim = MemberClaim {
        member: MemberId::new(&request.member_id),
        instance: request.group_instance_id.as_deref().map(InstanceId::new),
        generation: Generation(request.generation_id_or_member_epoch),
    };
    let permit = check_kind(broker, &group).and_then(|()| {
        let permit = broker
            .coordinator()
            .and_then(|coordinator| coordinator.check_commit(&group, &claim, caller.version >= EPOCHS_FROM));
        permit.map_err(error_code::of_group)
    });
    let topics = request.topics.into_iter().map(|OffsetCommitRequestTopic { name, partitions, .. }| {
        let asked = |partition: OffsetCommitRequestPartition| AskedOffset {
            index: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata,
        };
        (name, partitions.into_iter().map(asked))
    });
    let (outcomes, offsets) =
        sort(broker, topics, |id| permit.as_ref().map_err(|error| *error)?.check(id).map_err(error_code::of_group));
    let committed = if offsets.is_empty() { Ok(()) } else { commit(broker, group, offsets).await };
    OffsetCommitResponse::default().with_topics(outcomes.after(committed).map(response).collect())
}

async fn commit(broker: &Broker, group: GroupId, offsets: Vec<OffsetToCommit>) -> Result<(), ErrorCode> {
    let protocol_type = protocol_type(broker, &group);
    let command = CommitOffsets { group, protocol_type, offsets };
    broker
        .shards
        .of_group(&command.group)
        .propose(command)
        .await
        .map_err(|error| error_code::of_propose_to_coordinator(&error))
}

fn response((name, partitions): TopicOutcomes) -> OffsetCommitResponseTopic {
    let partition = |(index, error)| {
        OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error_code::code(error))
    };
    OffsetCommitResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions.into_iter().map(partition).collect())
}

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
                always("name", Text),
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
