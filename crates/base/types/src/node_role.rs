//! The roles that a member of a cluster can have.
//!
//! Only voters count for a commit. The other roles receive the log without slowing writes: a serving member takes the
//! load of queries and views, and a standby keeps a copy in a second region.
//!
//! A *shard* is one Raft group. The main shard has all metadata, and further *data shards* store records.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The role of a member. Voters and standbys exchange their roles when the primary region changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// Can vote, lead and hold data shards. It has no vote while it catches up, or while it is a spare.
    #[default]
    Voter,
    /// Follows only the main shard, and never votes.
    Serving,
    /// Follows all shards from outside the primary region, without a vote.
    Standby,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Voter => "voter",
            Self::Serving => "serving",
            Self::Standby => "standby",
        })
    }
}
