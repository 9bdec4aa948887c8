//! The changes of the cluster that can be requested from the leader, and the reasons for which they fail.
//!
//! A node asks to join or updates its addresses, and an operator asks for the others with `daybook cluster`. The error
//! tells the sender whether to repeat the request, which is always safe. `change_members.rs` carries the changes out.
//!
//! The leader is that of the main Raft group. A *data shard* is a further Raft group, with the records of some
//! partitions, and has replicas on some members. A *job* is the move of such a replica, or the removal of a member.

use std::time::Duration;

use daybook_command::{MemberInfo, ProposeError};
use daybook_shard::ControlError;
use daybook_types::{NodeId, RulesVersion, ShardId};
use thiserror::Error;

use crate::switchover::Switchover;

/// The pause before a change is repeated.
pub const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A request to the leader to change the cluster. `address` is the advertised address of the member port.
#[derive(Debug)]
pub enum Change {
    /// The leader assigns the node id.
    Join {
        info: MemberInfo,
        address: String,
    },
    Update {
        info: MemberInfo,
        address: String,
    },
    /// For a member that holds data shards, succeeds when they begin to move. The leader removes it when it is empty.
    Remove(NodeId),
    Lead(NodeId),
    /// Raises the *apply rules*, the version of the behavior with which all members execute the log, to the newest one
    /// that they all support.
    Upgrade,
    /// Raises the number of data shards. They form afterwards.
    Shards(u32),
    /// Stops the move or removal with this id.
    Cancel(u64),
    /// Moves the cluster to its *standbys*, the members without votes in another region. Succeeds when the primary
    /// region has changed. The votes move afterwards.
    Switchover(Switchover),
}

#[derive(Debug, Error)]
pub enum ChangeError {
    /// A retry will not help.
    #[error(transparent)]
    Refused(Refusal),
    /// The change may or may not have been made. It is safe to repeat. The cause is text, as between members.
    #[error("{0}")]
    Retry(String),
    #[error("this node was removed from the cluster")]
    Removed,
    #[error("another running process has the identity of this node")]
    Duplicate,
}

/// Why a change is not possible.
#[derive(Debug, Error)]
pub enum Refusal {
    #[error(
        "the cluster uses version {rules} of the apply rules, which Daybook {program} does not support; upgrade \
         it"
    )]
    OldProgram { rules: RulesVersion, program: String },
    #[error(
        "other machines cannot reach {address}; set --cluster, --kafka, --http and --sql to an address of this \
         machine"
    )]
    Loopback { address: String },
    #[error("incarnation 0 is reserved for the first member")]
    ReservedIncarnation,
    #[error("the cluster has {members} members, which is the maximum; remove one first")]
    Full { members: usize },
    #[error("the next node id, {node}, is too large for a Kafka broker id")]
    NodeIdTooLarge { node: NodeId },
    #[error("node {node} is the only member that can vote")]
    OnlyMember { node: NodeId },
    #[error("node {node} is a learner; only a voter can lead")]
    Learner { node: NodeId },
    #[error(
        "node {node} runs Daybook {program}, which does not support version {rules} of the apply rules; upgrade \
         or remove it first"
    )]
    OldMember { node: NodeId, program: String, rules: RulesVersion },
    #[error("node {node} is not a member; `daybook cluster status` lists the members")]
    NotMember { node: NodeId },
    #[error("the number of data shards cannot be {count}; it can only grow from {min}, up to {max}")]
    ShardCount { count: u32, min: usize, max: usize },
    #[error("data shard {shard} does not exist or was abandoned; `daybook cluster status` lists the shards")]
    NotShard { shard: ShardId },
    #[error(
        "data shard {shard} is not lost, because the nodes {} run a majority of its replicas; to remove records, \
         delete their topic",
        Vec::from_iter(.nodes.iter().map(NodeId::to_string)).join(", ")
    )]
    NotLost { shard: ShardId, nodes: Vec<NodeId> },
    #[error(
        "node {node} cannot be removed, because no other member can take its replica of shard {shard}: {reasons}; add a \
         member, or free disk space"
    )]
    NoRoom { node: NodeId, shard: ShardId, reasons: String },
    #[error("job {job} is not running; `daybook cluster jobs` lists the jobs")]
    NotRunning { job: u64 },
    #[error("region {region} has no standbys; `daybook cluster status` lists the members with their regions")]
    NoStandbys { region: String },
    #[error(
        "region {region} has {standbys} of the 3 standbys that it needs to survive a failure; add standbys, or repeat \
         with --accept-one-voter"
    )]
    FewStandbys { region: String, standbys: usize },
    #[error(
        "nothing was changed, because standbys are not ready ({reasons}); start or remove them, or repeat when they \
         have caught up"
    )]
    StandbysNotReady { reasons: String },
    #[error("shards are being created or moved; repeat when `daybook cluster status` shows that this has ended")]
    Moving,
    #[error(
        "no member is in the default region; set node.region to the region of this node (the cluster has: {regions})"
    )]
    NoRegion { regions: String },
    #[error("node {node} would hand over again, because it is not in cluster.leader_rack; choose a voter in that rack")]
    OtherRack { node: NodeId },
    #[error("the registration of the member is malformed; if it runs Daybook 0.2 or earlier, install this version")]
    Malformed,
    #[error("the leader does not support this operation; upgrade it")]
    Unsupported,
    /// The reason that apply or another member has given.
    #[error("{0}")]
    Reported(String),
}

impl From<ProposeError> for ChangeError {
    fn from(error: ProposeError) -> Self {
        Self::Retry(error.to_string())
    }
}

/// Consensus also refuses while an earlier change is in progress. Permanent reasons are checked before it is called.
impl From<ControlError> for ChangeError {
    fn from(error: ControlError) -> Self {
        Self::Retry(error.to_string())
    }
}
