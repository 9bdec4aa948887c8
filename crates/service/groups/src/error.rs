//! Why the coordinator refuses a request about a Kafka group. Each variant corresponds to a Kafka error code, and the
//! protocol layer maps them to numbers.

use daybook_types::FaultKind;
use thiserror::Error;

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Hash)]
pub enum GroupError {
    #[error("the group id is empty or longer than 32767 bytes")]
    InvalidGroupId,
    #[error("the session timeout is outside the limits that the server allows")]
    InvalidSessionTimeout,
    /// Not a failure: the refusal carries the id with which to ask again (KIP-394).
    #[error("join again with the member id given here")]
    MemberIdRequired,
    #[error("the member is not in the group")]
    UnknownMemberId,
    #[error("the group is in another generation")]
    IllegalGeneration,
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    #[error("another member has taken over this instance id")]
    FencedInstanceId,
    #[error("the member shares no protocol with the group, or is of another protocol type")]
    InconsistentGroupProtocol,
    #[error("the group has reached its maximum number of members")]
    GroupMaxSizeReached,
    /// Member metadata or assignments exceed the size limit. Kafka returns UNKNOWN_SERVER_ERROR when a group no longer
    /// fits into a record.
    #[error("the metadata of the group's members exceeds the size limit for a group")]
    GroupTooLarge,
    #[error("the group has members")]
    NonEmptyGroup,
    /// The coordinator is shutting down, cannot write, or has reached its limit of groups or memory.
    #[error("the coordinator is not available; try again")]
    CoordinatorNotAvailable,
    #[error("this node no longer coordinates the group; find the coordinator again")]
    NotCoordinator,
    #[error("the group does not exist")]
    UnknownGroup,
    #[error("the group is not a consumer group and cannot be converted with its current members")]
    NotConsumerGroup,
    #[error("the group is not a streams group; to change its protocol, stop all members and wait until it is empty")]
    NotStreamsGroup,
    #[error("the topology is invalid: {reason}")]
    InvalidTopology { reason: &'static str },
    #[error("the group runs another topology; to change it, stop all members and wait until the group is empty")]
    OtherTopology,
    #[error("the member epoch is fenced; release all partitions and join again with epoch 0")]
    FencedMemberEpoch,
    #[error("the member epoch is stale; try again with the epoch from the next heartbeat")]
    StaleMemberEpoch,
    #[error("another member has this instance id and has not left")]
    UnreleasedInstanceId,
    #[error("the server assignor is unknown; supported assignors: uniform, range")]
    UnsupportedAssignor,
    #[error("SubscribedTopicRegex is not a valid regular expression in RE2 syntax, or is too large")]
    InvalidRegex,
    #[error("members of consumer groups must commit with OffsetCommit version 9 or later")]
    UnsupportedVersion,
    #[error("{reason}")]
    InvalidRequest { reason: &'static str },
}

impl GroupError {
    pub fn kind(self) -> FaultKind {
        match self {
            Self::InvalidGroupId
            | Self::InvalidSessionTimeout
            | Self::InconsistentGroupProtocol
            | Self::GroupMaxSizeReached
            | Self::GroupTooLarge
            | Self::NonEmptyGroup
            | Self::UnknownGroup
            | Self::NotConsumerGroup
            | Self::NotStreamsGroup
            | Self::InvalidTopology { .. }
            | Self::OtherTopology
            | Self::UnreleasedInstanceId
            | Self::UnsupportedAssignor
            | Self::InvalidRegex
            | Self::UnsupportedVersion
            | Self::InvalidRequest { .. } => FaultKind::Reject,
            Self::FencedInstanceId
            | Self::UnknownMemberId
            | Self::IllegalGeneration
            | Self::FencedMemberEpoch
            | Self::StaleMemberEpoch => FaultKind::Fenced,
            Self::NotCoordinator => FaultKind::Redirect,
            Self::MemberIdRequired | Self::RebalanceInProgress | Self::CoordinatorNotAvailable => FaultKind::RetryLater,
        }
    }
}
