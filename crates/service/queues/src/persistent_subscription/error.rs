//! The errors of persistent subscriptions: why one cannot be created, changed or deleted, why a consumer cannot join
//! it, and why a consumer that has joined gets no more events. The protocols convert them into their own codes.

use daybook_event_store::{AppendError, ProposeError, ReadError};
use daybook_types::FaultKind;
use thiserror::Error;

use crate::persistent_subscription::definition::{Invalid, SLOTS_MAX, SubscriptionName};

#[derive(Debug, Error)]
pub enum ManageError {
    #[error("the subscription {0} already exists")]
    Exists(SubscriptionName),
    #[error("the subscription {0} does not exist")]
    Unknown(SubscriptionName),
    #[error("the limit of {max} subscriptions is reached; delete one")]
    TooMany { max: usize },
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("the subscription is closing; try again")]
    Closed,
}

impl ManageError {
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Exists(_) | Self::Unknown(_) | Self::TooMany { .. } | Self::Invalid(_) => FaultKind::Reject,
            Self::Read(error) => error.kind(),
            Self::Propose(_) | Self::Append(_) => FaultKind::RetryLater,
            Self::Closed => FaultKind::Closed,
        }
    }
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum JoinError {
    #[error("the subscription {0} does not exist")]
    Unknown(SubscriptionName),
    #[error("the subscription {0} has reached its maximum number of consumers")]
    Full(SubscriptionName),
    #[error("the buffer of a consumer must hold between 1 and {SLOTS_MAX} events, not {slots}")]
    Slots { slots: usize },
    #[error("the subscription is closing; try again")]
    Closed,
}

/// Why a consumer receives no more events.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum Ended {
    /// The subscription was changed, deleted or restarted, or the consumer asked to be stopped.
    #[error("the consumer was dropped from its subscription")]
    Dropped,
    #[error("the server is shutting down")]
    Closed,
}
