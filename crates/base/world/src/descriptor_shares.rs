//! Divides the file descriptors of a process among their uses.
//!
//! Sockets and files count against one limit of the operating system. If clients could open sockets until it is reached,
//! the next checkpoint could not create its files, and the shard would refuse all writes. So each use that grows with the
//! demand of clients has a share. The rest is for the log, the stores, connectors and the other members.

use rustix::process::{Resource, getrlimit};

/// Clients leave a quarter of the limit. If that is less than this number, they leave up to half of it.
const RESERVED_MIN: usize = 2048;

/// The maximum number of descriptors for each use.
#[derive(Clone, Copy, Debug)]
pub struct DescriptorShares {
    /// The limit of the operating system for all uses together.
    pub limit: usize,
    /// The connections of all client listeners, and the channels of their requests to the SQL process.
    pub clients: usize,
    /// The cached segment files of all shards.
    pub segment_files: usize,
    /// The running reads of the SQL process from its node. Its proposals have the same number again.
    pub shard_calls: usize,
    /// The files of tables and views, in the SQL process. That has few clients, which are refused when it needs more.
    pub stored_files: usize,
}

impl DescriptorShares {
    /// The shares of the current limit. The SQL process inherits the limit of its node, and so has the same shares.
    pub fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(i32::MAX as u64) as usize;
        let reserved = (limit / 4).max(RESERVED_MIN).min(limit / 2);
        Self {
            limit,
            clients: limit - reserved,
            segment_files: reserved / 4,
            shard_calls: reserved / 8,
            stored_files: limit / 2,
        }
    }
}
