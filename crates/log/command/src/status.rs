//! The status of a shard.

use std::sync::Arc;

use daybook_types::{Lsn, Term};
use tokio::sync::watch;

/// Published only on significant changes; the numbers are as of the last publication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStatus {
    /// The shard has applied its log and accepts writes, unless `failure` is set.
    pub serving: bool,
    /// Why writes are no longer accepted. Reads continue.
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
