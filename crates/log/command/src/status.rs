//! What a shard says of itself.

use std::sync::Arc;

use daybook_types::{Lsn, Term};
use tokio::sync::watch;

/// Changes are published when they matter to someone; numbers are as of then.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStatus {
    /// The shard applied its log and takes writes, unless `failure` says otherwise.
    pub serving: bool,
    /// Why no writes are taken any more. Reads go on.
    pub failure: Option<Arc<str>>,
    pub term: Term,
    /// `None` while this node does not lead the shard.
    pub leadership: Option<Leadership>,
    /// LSN that the last checkpoint holds.
    pub checkpoint: Lsn,
}

/// A term in which this node leads a shard and has applied all entries of earlier terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub term: Term,
    /// The last entry before this node began to accept proposals in the term.
    pub since: Lsn,
}

pub type StatusWatch = watch::Receiver<ShardStatus>;

impl ShardStatus {
    pub fn takes_writes(&self) -> bool {
        self.serving && self.failure.is_none()
    }
}
