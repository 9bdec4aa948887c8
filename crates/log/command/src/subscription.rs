//! The commands that store and delete persistent subscriptions to events.
//!
//! As in KurrentDB, the server remembers the position of such a subscription, and divides its events among competing
//! consumers. The log stores its settings and its progress under its name, so that they survive a restart or a
//! failover. Only the service that runs the subscriptions interprets these bytes.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use bytes::Bytes;
use daybook_types::codec::{Codec, Rest};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// Stores `body` under `name`. Also used to save progress.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PutSubscription {
    pub name: String,
    pub only_if: SubscriptionMustBe,
    #[codec(with = Rest)]
    pub body: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum SubscriptionMustBe {
    /// It must not exist, and is created.
    #[codec(tag = 0)]
    New,
    /// It must exist, and is updated.
    #[codec(tag = 1)]
    Known,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DeleteSubscription {
    pub name: String,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionRefusal {
    #[error("the subscription already exists")]
    Exists,
    #[error("the subscription does not exist")]
    Unknown,
}

impl EstimatedSize for PutSubscription {
    fn bytes(&self) -> usize {
        self.name.len() + self.body.len()
    }
}

impl EstimatedSize for DeleteSubscription {
    fn bytes(&self) -> usize {
        self.name.len()
    }
}
