//! Why a request of a share group (KIP-932) fails: a heartbeat, a fetch, an acknowledgement or a change by an
//! administrator. The Kafka protocol layer maps each variant to one of Kafka's error codes.

use daybook_command::{ProposeError, ShareRefusal};
use daybook_handle::ReadError;
use daybook_types::GroupId;
use thiserror::Error;

use crate::share_group::core::{AckError, HeartbeatError, SessionError};

#[derive(Debug, Error)]
pub enum ShareError {
    #[error("a group needs a name")]
    InvalidGroupId,
    #[error(transparent)]
    Heartbeat(#[from] HeartbeatError),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(transparent)]
    Acknowledge(#[from] AckError),
    #[error("share group {group} does not exist")]
    UnknownGroup { group: GroupId },
    #[error("the group has members")]
    NotEmpty,
    #[error("the partition does not exist")]
    UnknownPartition,
    #[error("the maximum number of groups or share-partitions is reached; try again later")]
    Full,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Refused(#[from] ShareRefusal),
    #[error("the state of the share-partition was changed concurrently; try again")]
    Fenced,
    #[error(
        "{topic} is not a dead-letter topic; create it with errors.deadletterqueue.group.enable=true, and without compaction, \
         streams, schema validation or a source"
    )]
    DeadLetterTopic { topic: String },
    #[error(
        "user {user:?} has configured the dead letters, but no longer has WRITE on the topic {topic}; grant it, or set \
         errors.deadletterqueue.topic.name again as another user"
    )]
    DeadLetterRights { user: String, topic: String },
    #[error("internal error: a task ended without a result")]
    Lost,
}
