//! Maps all request errors to Kafka's error codes.
//!
//! Kafka defines how clients react: they retry after a retriable code, possibly after refreshing metadata, and report
//! any other code to the application.
//!
//! A write is *proposed* to the replicated log. A `ProposeError` means that this has failed, or that its outcome is
//! unknown. A `…Refusal` means that the command was rejected, for example because its topic does not exist.

use daybook_auth::{AccessRefusal, ChangeError, ResourceType};
use daybook_command::{
    AppendRefusal, ProposeError, ShareRefusal, SpreadConflict, TopicRefusal, TransactionRefusal, TrimRefusal,
};
use daybook_groups::GroupError;
use daybook_handle::ReadError;
use daybook_queues::share_group::ShareError;
use daybook_queues::share_group::core::{AckError, HeartbeatError, SessionError};
use daybook_record::BatchError;
use daybook_types::{FaultKind, LeaderEpoch};

use crate::sasl::SaslError;
pub(crate) use crate::wire::ResponseError as ErrorCode;

/// A write to a partition or to the catalog.
pub(crate) fn of_propose(error: &ProposeError) -> ErrorCode {
    match error {
        // All retriable: the client refreshes its metadata and retries at the current leader.
        ProposeError::Closed | ProposeError::NotLeader => ErrorCode::NotLeaderOrFollower,
        ProposeError::Poisoned { .. } | ProposeError::DiskFull | ProposeError::Backlog { .. } => {
            ErrorCode::KafkaStorageError
        }
        ProposeError::TooFewReplicas { .. } => ErrorCode::NotEnoughReplicas,
        ProposeError::ReadOnly | ProposeError::LocksLost => ErrorCode::PolicyViolation,
        // The write may have been applied. This code allows a retry, which is safe only for an idempotent producer.
        ProposeError::Unknown => ErrorCode::RequestTimedOut,
    }
}

/// A change to topics, which clients send to the controller.
pub(crate) fn of_propose_to_controller(error: &ProposeError) -> ErrorCode {
    match error {
        ProposeError::Closed | ProposeError::NotLeader => ErrorCode::NotController,
        other => of_propose(other),
    }
}

/// A write for a group, which clients send to its coordinator.
pub(crate) fn of_propose_to_coordinator(error: &ProposeError) -> ErrorCode {
    match error {
        ProposeError::Closed
        | ProposeError::Poisoned { .. }
        | ProposeError::DiskFull
        | ProposeError::Backlog { .. }
        | ProposeError::TooFewReplicas { .. } => ErrorCode::CoordinatorNotAvailable,
        ProposeError::ReadOnly | ProposeError::LocksLost => ErrorCode::PolicyViolation,
        // Clients find the coordinator again and repeat the request. Some treat REQUEST_TIMED_OUT as fatal here.
        ProposeError::NotLeader | ProposeError::Unknown => ErrorCode::NotCoordinator,
    }
}

pub(crate) fn of_sasl(error: &SaslError) -> ErrorCode {
    match error {
        SaslError::UnsupportedMechanism => ErrorCode::UnsupportedSaslMechanism,
        SaslError::IllegalState => ErrorCode::IllegalSaslState,
        SaslError::Changed | SaslError::SessionExpired | SaslError::SignIn(_) => ErrorCode::SaslAuthenticationFailed,
    }
}

pub(crate) fn of_denial(resource_type: ResourceType) -> ErrorCode {
    match resource_type {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        _ => ErrorCode::ClusterAuthorizationFailed,
    }
}

/// A change to users or access rules.
pub(crate) fn of_access_change(error: &ChangeError) -> ErrorCode {
    match error {
        ChangeError::Denied(_) => ErrorCode::ClusterAuthorizationFailed,
        ChangeError::Refused(AccessRefusal::UnknownUser { .. } | AccessRefusal::UnknownVerifier { .. }) => {
            ErrorCode::ResourceNotFound
        }
        ChangeError::Refused(AccessRefusal::Invalid { .. }) => ErrorCode::InvalidRequest,
        ChangeError::Refused(_) => ErrorCode::PolicyViolation,
        ChangeError::FirstUser => ErrorCode::SecurityDisabled,
        ChangeError::Propose(error) => of_propose_to_controller(error),
    }
}

pub(crate) fn of_append(refusal: &AppendRefusal) -> ErrorCode {
    match refusal {
        AppendRefusal::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
        AppendRefusal::ReadOnly(_) => ErrorCode::PolicyViolation,
        AppendRefusal::InternalTopic { .. } => ErrorCode::InvalidTopicException,
        AppendRefusal::KeyTooLong { .. } => ErrorCode::InvalidRecord,
        AppendRefusal::DamagedBatch => ErrorCode::CorruptMessage,
        // Not PRODUCER_FENCED, which is fatal: an idempotent producer continues with a new epoch (KIP-360).
        AppendRefusal::ProducerFenced { .. } => ErrorCode::InvalidProducerEpoch,
        AppendRefusal::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendRefusal::WrongVersion { .. } => ErrorCode::InvalidRecord,
        // This is temporary; clients retry.
        AppendRefusal::Indexing { .. } => ErrorCode::NotLeaderOrFollower,
        // `Late`: a transaction of the producer has ended while the batch was being stored. The code is retriable
        // without new metadata. A producer that has ended the transaction no longer waits for the answer.
        AppendRefusal::Late => ErrorCode::NotEnoughReplicas,
        AppendRefusal::NotTransactional => ErrorCode::InvalidTxnState,
        // The same code as for a non-transactional producer; its reaction depends on the API that it calls next.
        AppendRefusal::Transaction(TransactionRefusal::Fenced { .. }) => ErrorCode::InvalidProducerEpoch,
        AppendRefusal::Transaction(refusal) => of_transaction(refusal),
    }
}

/// A step of a transaction. Requests of versions that don't know a code turn it into an older one themselves.
pub(crate) fn of_transaction(refusal: &TransactionRefusal) -> ErrorCode {
    match refusal {
        TransactionRefusal::UnknownId { .. } | TransactionRefusal::OtherProducer { .. } => {
            ErrorCode::InvalidProducerIdMapping
        }
        TransactionRefusal::Fenced { .. } => ErrorCode::ProducerFenced,
        TransactionRefusal::InvalidState { .. } => ErrorCode::InvalidTxnState,
        TransactionRefusal::PartitionNotAdded { .. } | TransactionRefusal::GroupNotAdded { .. } => {
            ErrorCode::TransactionAbortable
        }
        TransactionRefusal::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
        // Fatal for the transaction, but not for the producer.
        TransactionRefusal::EventTopic { .. } => ErrorCode::InvalidRecord,
        TransactionRefusal::ReadOnly(_) => ErrorCode::PolicyViolation,
        TransactionRefusal::InternalTopic { .. } => ErrorCode::InvalidTopicException,
        TransactionRefusal::NoTransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        // Retriable, because unused ids expire.
        TransactionRefusal::TooManyIds { .. } => ErrorCode::CoordinatorNotAvailable,
        // `Overtaken`: the request may be a delayed copy from an earlier transaction. All clients repeat the request
        // after this code.
        TransactionRefusal::Overtaken => ErrorCode::CoordinatorLoadInProgress,
        TransactionRefusal::TooManyGroups { .. } => ErrorCode::InvalidRequest,
    }
}

/// A batch as a client sent it.
pub(crate) fn of_batch(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Crc { .. } | BatchError::Truncated { .. } | BatchError::Length { .. } => ErrorCode::CorruptMessage,
        BatchError::Magic { .. } => ErrorCode::InvalidRecord,
        BatchError::UnknownCompression { .. } => ErrorCode::UnsupportedCompressionType,
        BatchError::Timestamp { .. } => ErrorCode::InvalidTimestamp,
        BatchError::TooLarge { .. } => ErrorCode::MessageTooLarge,
        BatchError::Undecodable { .. } => ErrorCode::CorruptMessage,
        BatchError::Trailing { .. }
        | BatchError::RecordCount { .. }
        | BatchError::Sequence { .. }
        | BatchError::Control
        | BatchError::Record { .. }
        | BatchError::Empty
        | BatchError::Oversized { .. } => ErrorCode::InvalidRecord,
    }
}

pub(crate) fn of_topic(refusal: &TopicRefusal) -> ErrorCode {
    match refusal {
        TopicRefusal::Exists { .. } => ErrorCode::TopicAlreadyExists,
        TopicRefusal::Unknown { .. } => ErrorCode::UnknownTopicOrPartition,
        TopicRefusal::NotMorePartitions { .. } | TopicRefusal::PartitionCount { .. } => ErrorCode::InvalidPartitions,
        TopicRefusal::ReadOnly(_) | TopicRefusal::Captured { .. } | TopicRefusal::CapturedPartitions { .. } => {
            ErrorCode::PolicyViolation
        }
        TopicRefusal::Internal { .. } => ErrorCode::InvalidTopicException,
        TopicRefusal::Spread { cause: SpreadConflict::AllShardsDown, .. } => ErrorCode::LeaderNotAvailable,
        TopicRefusal::OpenTransaction { .. } | TopicRefusal::Spread { .. } | TopicRefusal::EventTopic { .. } => {
            ErrorCode::InvalidConfig
        }
    }
}

pub(crate) fn of_trim(refusal: &TrimRefusal) -> ErrorCode {
    match refusal {
        TrimRefusal::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
        TrimRefusal::Policy { .. } => ErrorCode::PolicyViolation,
        TrimRefusal::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
    }
}

pub(crate) fn of_group(error: GroupError) -> ErrorCode {
    match error {
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
        GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
        GroupError::GroupTooLarge => ErrorCode::UnknownServerError,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::CoordinatorNotAvailable => ErrorCode::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::InvalidTopology { .. } => ErrorCode::StreamsInvalidTopology,
        GroupError::OtherTopology => ErrorCode::StreamsInvalidTopologyEpoch,
        GroupError::UnknownGroup | GroupError::NotStreamsGroup | GroupError::NotConsumerGroup => {
            ErrorCode::GroupIdNotFound
        }
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
        GroupError::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
        GroupError::InvalidRegex => ErrorCode::InvalidRegularExpression,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::InvalidRequest { .. } => ErrorCode::InvalidRequest,
    }
}

pub(crate) fn of_share(error: &ShareError) -> ErrorCode {
    match error {
        ShareError::InvalidGroupId => ErrorCode::InvalidGroupId,
        ShareError::Heartbeat(error) => match error {
            HeartbeatError::UnknownMember => ErrorCode::UnknownMemberId,
            HeartbeatError::FencedEpoch => ErrorCode::FencedMemberEpoch,
            HeartbeatError::GroupFull => ErrorCode::GroupMaxSizeReached,
            HeartbeatError::NoTopics => ErrorCode::InvalidRequest,
        },
        ShareError::Session(error) => match error {
            SessionError::NotFound => ErrorCode::ShareSessionNotFound,
            SessionError::WrongEpoch => ErrorCode::InvalidShareSessionEpoch,
            SessionError::LimitReached => ErrorCode::ShareSessionLimitReached,
            SessionError::Invalid => ErrorCode::InvalidRequest,
        },
        ShareError::Acknowledge(error) => match error {
            AckError::Malformed | AckError::PastTheEnd => ErrorCode::InvalidRequest,
            AckError::NotHeld => ErrorCode::InvalidRecordState,
        },
        ShareError::UnknownGroup { .. } => ErrorCode::GroupIdNotFound,
        ShareError::NotEmpty => ErrorCode::NonEmptyGroup,
        ShareError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        ShareError::Full => ErrorCode::CoordinatorNotAvailable,
        ShareError::Read(error) => of_read(error),
        ShareError::Propose(error) => of_propose_to_coordinator(error),
        ShareError::Refused(ShareRefusal::UnknownPartition { .. }) => ErrorCode::UnknownTopicOrPartition,
        ShareError::Refused(ShareRefusal::UnknownGroup { .. }) => ErrorCode::GroupIdNotFound,
        ShareError::Refused(_) | ShareError::Fenced => ErrorCode::FencedStateEpoch,
        ShareError::DeadLetterTopic { .. } | ShareError::DeadLetterRights { .. } => ErrorCode::InvalidConfig,
        ShareError::Lost => ErrorCode::UnknownServerError,
    }
}

/// A partition that one request names twice.
pub(crate) fn repeated_share() -> ShareError {
    ShareError::Acknowledge(AckError::Malformed)
}

pub(crate) fn of_read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Unavailable { .. } => ErrorCode::NotLeaderOrFollower,
        // Kafka's code for corrupt records: the consumer stops instead of retrying.
        damaged if damaged.kind() == FaultKind::Corrupt => ErrorCode::CorruptMessage,
        ReadError::Segment(_) | ReadError::Disk(_) | ReadError::Batch(_) => ErrorCode::KafkaStorageError,
    }
}

/// The numeric code for a response; 0 for success. Every error sent to a client is counted here.
pub(crate) fn code(outcome: Option<ErrorCode>) -> i16 {
    outcome.map_or(0, |error| {
        metrics::counter!("daybook_kafka_errors_total", "code" => error.to_string()).increment(1);
        error.code()
    })
}

/// Kafka's check of the leader epoch that a consumer sends (KIP-320); -1 skips the check.
pub(crate) fn check_leader_epoch(asked: i32, current: LeaderEpoch) -> Result<(), ErrorCode> {
    match asked {
        -1 => Ok(()),
        _ if asked < current.0 => Err(ErrorCode::FencedLeaderEpoch),
        _ if asked > current.0 => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// Whether a response with this error includes the partition's leader (KIP-951).
pub(crate) fn asks_for_leader(error: ErrorCode) -> bool {
    matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
}

#[cfg(test)]
mod tests;
