//! `Shards`, which tells a protocol which shard decides about a topic, a group or a transaction.
//!
//! The answer is always the main shard, because it orders all writes. The methods differ only in their names, which
//! record what each caller needs. Data shards only store records, and are found through the handle of the main shard
//! (`data_shards.rs`).
//!
//! A *shard* is one Raft group with its log and state. The *main shard* is the one that every member has.

use std::sync::Arc;

use daybook_catalog::Catalog;
use daybook_types::{GroupId, SendSync, TopicId, TransactionalId};

use crate::handle::ShardHandle;

/// The shards of a node. Clones are cheap.
#[derive(Clone, Debug, SendSync)]
pub struct Shards {
    only: ShardHandle,
}

impl Shards {
    pub fn single(shard: ShardHandle) -> Self {
        Self { only: shard }
    }

    /// The shard that orders all partitions of a topic.
    pub fn of_topic(&self, _topic: TopicId) -> &ShardHandle {
        &self.only
    }

    /// The shard that holds the offsets and configs of a group.
    pub fn of_group(&self, _group: &GroupId) -> &ShardHandle {
        &self.only
    }

    /// The shard that decides the transactions of a transactional id.
    pub fn of_transaction(&self, _id: &TransactionalId) -> &ShardHandle {
        &self.only
    }

    /// The shard that holds the catalog, the broker configs, the SQL definitions and the producer ids.
    pub fn of_metadata(&self) -> &ShardHandle {
        &self.only
    }

    /// The shard for a request that covers many topics or transactions in one step.
    pub fn of_whole_request(&self) -> &ShardHandle {
        &self.only
    }

    /// All shards that decide. For data shards, see [`ShardHandle::replicas`].
    pub fn all(&self) -> impl Iterator<Item = &ShardHandle> {
        std::iter::once(&self.only)
    }

    /// The current topics.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.of_metadata().catalog()
    }
}
