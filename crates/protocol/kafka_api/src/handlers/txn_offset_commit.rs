//! Handles Kafka's TxnOffsetCommit request (KIP-98, KIP-447), which commits the offsets of a consumer group as part of
//! a transaction.
//!
//! They take effect only when the transaction commits. So an application can store its results and its progress
//! atomically. The group coordinator checks that the consumer is still a member, and apply checks the producer.
//!
//! *Apply* is the step that executes an entry of the replicated log. `sort` checks the rights, and separates the valid
//! offsets from the errors. Before KIP-890, `seen` is the log position of this connection's previous transactional
//! answer, by which apply recognizes and refuses a delayed copy of an earlier request.

use daybook_command::{CommitOffsets, CommitOffsetsInTransaction};
use daybook_groups::{Generation, GroupError, InstanceId, MemberClaim, MemberId};
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::handlers::offset_commit_checks::{AskedOffset, TopicOutcomes, sort};
use crate::handlers::transactional;
use crate::topic_ref::TopicRef;
use crate::wire::messages::txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use crate::wire::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::wire::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

/// From this version on the commit adds its group to the transaction (KIP-890).
const JOINS_FROM: i16 = 5;
/// From this version on TRANSACTION_ABORTABLE is known.
const ABORTABLE_FROM: i16 = 4;
/// From this version on topics are named by id.
const BY_ID_FROM: i16 = 6;
/// From this version on STALE_MEMBER_EPOCH is known.
const STALE_EPOCH_FROM: i16 = 6;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let group = GroupId::new(&request.group_id.0);
    let claim = MemberClaim {
        member: MemberId::new(&request.member_id),
        instance: request.group_instance_id.as_deref().map(InstanceId::new),
        generation: Generation(request.generation_id_or_member_epoch),
    };

    let topics =
        request.topics.into_iter().map(|TxnOffsetCommitRequestTopic { name, topic_id, partitions, .. }| {
            let asked = |partition: TxnOffsetCommitRequestPartition| AskedOffset {
                index: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata,
            };
            (TopicRef::of(caller.version >= BY_ID_FROM, &name, topic_id), partitions.into_iter().map(asked))
        });
    let (outcomes, offsets) = sort(broker, caller, &group, Some(request.transactional_id.as_str()), topics);
    let committed = if offsets.is_empty() {
        Ok(())
    } else {
        let command = CommitOffsetsInTransaction {
            producer: transactional::producer(&request.transactional_id, request.producer_id, request.producer_epoch),
            joins: caller.version >= JOINS_FROM,
            seen: (caller.version < JOINS_FROM).then(|| caller.delayed.seen()),
            commit: CommitOffsets { group, protocol_type: String::new(), offsets },
        };
        commit(broker, caller, &claim, command).await
    };
    TxnOffsetCommitResponse::default().with_topics(outcomes.after(committed).map(response).collect())
}

async fn commit(
    broker: &Broker,
    caller: &Caller,
    claim: &MemberClaim,
    command: CommitOffsetsInTransaction,
) -> Result<(), ErrorCode> {
    let coordinator = broker.coordinator().map_err(error_code::of_group)?;
    let shard = broker.shards.of_transaction(&command.producer.transactional_id);
    let result = coordinator.commit_in_transaction(claim, command).await.map_err(|error| match error {
        GroupError::StaleMemberEpoch if caller.version < STALE_EPOCH_FROM => ErrorCode::IllegalGeneration,
        error => error_code::of_group(error),
    })?;

    caller.delayed.note_answer(shard);
    result.map_err(|refusal| match error_code::of_transaction(&refusal) {
        // Kafka's group coordinator reports a fenced producer with this code.
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if caller.version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
        error => error,
    })
}

fn response((topic, partitions): TopicOutcomes) -> TxnOffsetCommitResponseTopic {
    let (name, id) = topic.into_fields();
    let partition = |(index, error)| {
        TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error_code::code(error))
    };
    TxnOffsetCommitResponseTopic::default()
        .with_name(name)
        .with_topic_id(id)
        .with_partitions(partitions.into_iter().map(partition).collect())
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("transactional_id", Text),
        always("group_id", Text),
        always("producer_id", Fixed(8)),
        always("producer_epoch", Fixed(2)),
        since(3, "generation_id_or_member_epoch", Fixed(4)),
        since(3, "member_id", Text),
        since(3, "group_instance_id", Text),
        always(
            "topics",
            List(&Struct(&[
                between(0, 5, "name", Text),
                since(6, "topic_id", Fixed(16)),
                always(
                    "partitions",
                    List(&Struct(&[
                        always("partition_index", Fixed(4)),
                        always("committed_offset", Fixed(8)),
                        since(2, "committed_leader_epoch", Fixed(4)),
                        always("committed_metadata", Text),
                    ])),
                ),
            ])),
        ),
    ]
};
