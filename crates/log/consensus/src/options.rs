//! The options with which a shard joins its Raft group: the identity and address of this member, the timeouts, and the
//! transport.
//!
//! Consensus opens no connections. The node passes a `Transport` over TCP, and the simulation passes one that loses and
//! delays messages. The defaults describe a single node.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{ApplyGate, Member};
use daybook_types::{Lsn, Term};

use crate::budget_share::BudgetShare;

/// How a member reaches the other members of its shard, and how long it waits for them. The default describes a single
/// node without peers.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Identifies this member's data directory. A node whose directory was emptied has another one, so it cannot vote
    /// twice.
    pub incarnation: u32,
    /// Where other members reach this one. At most 1,024 bytes.
    pub address: Arc<str>,
    pub transport: Arc<dyn Transport>,
    pub mode: StartMode,
    /// At most half of `election_timeout`.
    pub heartbeat_interval: Duration,
    /// A leader without a quorum steps down after 1.5 times this, and a silent leader is replaced after 2.5 to 3 times
    /// this. It must exceed two network round trips.
    pub election_timeout: Duration,
    /// How long a proposal waits for a leader, for the leader's answer, and for replicas beyond the quorum.
    pub leader_wait: Duration,
    /// Bytes of log that are kept for other members. Up to four times as many are kept for one that is catching up.
    pub log_keep_bytes: u64,
    /// The WAL may lack entries that this member acknowledged, as after a power failure with `wal.sync=os`. Until the
    /// member has caught up, it votes only for the longest log. Pass it at every start until `caught_up` was reported.
    pub may_have_lost_writes: bool,
    /// Set for a *data shard*, a Raft group that only stores records. Shard 0, the main log, assigns offsets to those
    /// records, and so refers to entries of this group. No member may be elected that lacks those entries.
    pub floor: Option<ElectionFloor>,
    /// Decides when a committed entry may be applied. A standby in a second region receives the logs of its shards
    /// separately, and uses this to keep them at states that fit together.
    pub gate: Option<Arc<dyn ApplyGate>>,
    /// This shard's share of the limits that several shards of a node have in common: the kept log, the memory for
    /// entries and records, and the expected speed of links.
    pub share: BudgetShare,
    pub execution: Execution,
}

/// Returns a term in which an entry was committed, and the LSN of a committed entry. The last entry of a candidate must
/// reach both. While it returns `None`, the member neither votes nor campaigns.
#[derive(Clone)]
pub struct ElectionFloor(pub Arc<dyn Fn() -> Option<(Term, Lsn)> + Send + Sync>);

/// Carries one-way messages to other members, where they are passed to [`Inbound::deliver`](crate::Inbound::deliver).
///
/// Loss, duplication and reordering are safe, but cost time. Each lane should keep its order and queue at least 32 MiB.
pub trait Transport: Debug + Send + Sync + 'static {
    /// Sends the concatenation of `message`. Must not block.
    fn send(&self, to: &Member, lane: Lane, message: Vec<Bytes>);
}

/// Messages of one lane must not wait behind those of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Votes, heartbeats and all answers.
    Control,
    /// Entries and forwarded proposals.
    Log,
}

/// What a member does if its log is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// Becomes the only voter of a new group.
    Found,
    /// Waits until a leader adds it.
    Join,
    /// Never leads, whatever its log contains. The caller brings entries that another group has committed.
    Follow,
}

/// Where a shard runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Execution {
    /// On a thread of its own.
    Thread,
    /// On the caller's single-threaded runtime, including disk work. Each start of a member needs another seed.
    Inline { seed: u64 },
}

#[derive(Debug)]
struct NoPeers;

impl Transport for NoPeers {
    fn send(&self, _to: &Member, _lane: Lane, _message: Vec<Bytes>) {}
}

impl Debug for ElectionFloor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ElectionFloor(..)")
    }
}

impl ClusterOptions {
    /// For this long after a message of its leader, a member votes for no other.
    pub(crate) fn lease(&self) -> Duration {
        self.election_timeout * 3 / 2
    }

    /// A member whose fsync takes longer than this counts as failed.
    pub(crate) fn sync_wait_max(&self) -> Duration {
        self.election_timeout * 4
    }
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            incarnation: 0,
            address: "".into(),
            transport: Arc::new(NoPeers),
            mode: StartMode::Found,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            leader_wait: Duration::from_secs(10),
            log_keep_bytes: 1 << 30,
            may_have_lost_writes: false,
            floor: None,
            gate: None,
            share: BudgetShare::default(),
            execution: Execution::Thread,
        }
    }
}
