//! The members of one shard as consensus sees them: their identities, whether they vote, and how far they have the log.
//!
//! A shard publishes these values in its status. The membership service and `daybook cluster status` read them. They
//! are in this crate, so that those readers do not depend on consensus.
//!
//! A *shard* is one Raft group with its log. A *node* is a server. As a *member*, it is identified together with its
//! *incarnation*, a number that changes when it starts again without its data.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use daybook_types::codec::Codec;
use daybook_types::{Lsn, NodeId};
use serde::{Deserialize, Serialize};

/// The identity that votes. A node whose data directory was emptied has a new incarnation, so it cannot vote twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct MemberId {
    pub node: NodeId,
    /// 0 for a directory that began as a single node.
    pub incarnation: u32,
}

/// A member and the address at which other members reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// Only the transport interprets it. At most 1,024 bytes.
    pub address: Arc<str>,
}

/// Whether a member counts toward a quorum. Both kinds receive and apply the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Voter,
    Learner,
}

/// One member. Only the leader knows the last three fields; elsewhere they are `None` and false.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: MemberId,
    pub address: Arc<str>,
    pub role: Role,
    /// The last entry that the member has acknowledged in this term.
    pub matched: Option<Lsn>,
    /// The time since its last answer. Without any, the time since this leader first tried to reach it.
    pub silent_for: Option<Duration>,
    /// It answers, and has everything that was applied two election timeouts ago.
    pub in_sync: bool,
}

/// The leader no longer has the entries that this member lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotNeeded {
    pub from: Member,
    /// The least LSN of a checkpoint from which replication can continue.
    pub lsn: Lsn,
}

impl MemberId {
    /// The form in the files and messages of consensus: the incarnation is the upper half.
    pub fn to_u64(self) -> u64 {
        (u64::from(self.incarnation) << 32) | u64::from(self.node.0)
    }

    pub fn from_u64(id: u64) -> Self {
        Self { node: NodeId(id as u32), incarnation: (id >> 32) as u32 }
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (incarnation {})", self.node.0, self.incarnation)
    }
}
