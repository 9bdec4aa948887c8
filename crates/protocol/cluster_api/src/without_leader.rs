//! What a member does while it has no leader.
//!
//! The other members may have restarted at new addresses, as pods do. So it resolves the names in `cluster.join` again,
//! and introduces itself there. After several election timeouts, it also marks itself as *isolated*. That ends its
//! subscriptions, whose clients would otherwise wait here although another member has new data.
//!
//! `Local` (`local.rs`) is this member, and `main` is shard 0, whose leader is meant here. `network.identify` asks a
//! node who it is. Its answer is not needed, because the handshake of that call already tells the other side this
//! member's address.

use std::collections::BTreeSet;
use std::time::Duration;

use daybook_command::ShardStatus;
use futures::future::join_all;
use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};

use crate::local::Local;

const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
const ADDRESSES_PER_NAME_MAX: usize = 32;
/// Subscriptions continue across an election, even if it needs a second round.
const ISOLATED_AFTER_ELECTION_TIMEOUTS: u32 = 5;
const ISOLATED_AFTER_MIN: Duration = Duration::from_secs(5);

impl Local {
    /// Runs until the shard stops. `join` has the addresses of `cluster.join`.
    pub async fn watch_leader(&self, join: &[String], election_timeout: Duration) {
        let isolated_after = ISOLATED_AFTER_MIN.max(election_timeout * ISOLATED_AFTER_ELECTION_TIMEOUTS);
        let has_leader = |status: &ShardStatus| {
            let is_alone = matches!(&status.members[..], [only] if only.id == status.member);
            is_alone || (status.leader.is_some() && status.failure.is_none())
        };
        let mut status = self.main.shard.status();
        while status.wait_for(|status| !has_leader(status)).await.is_ok() {
            let found = async {
                if timeout(isolated_after, status.wait_for(has_leader)).await.is_err() {
                    self.main.shard.set_isolated(true);
                    return status.wait_for(has_leader).await.is_ok();
                }
                status.has_changed().is_ok()
            };
            tokio::select! {
                is_running = found => if !is_running { return },
                _ = join_all(join.iter().map(|address| self.announce_to(address))), if !join.is_empty() => {}
            }
            self.main.shard.set_isolated(false);
        }
    }

    /// Tells the members at `address` where this one is, repeatedly. A name can stand for several members.
    async fn announce_to(&self, address: &str) {
        loop {
            let resolved = lookup_host(address).await.into_iter().flatten().take(ADDRESSES_PER_NAME_MAX);
            let mut targets: BTreeSet<String> = resolved.map(|address| address.to_string()).collect();
            // If the name has only one address, calling the name below is enough.
            if targets.len() == 1 {
                targets.clear();
            }
            // A certificate may be valid only for the name.
            targets.insert(address.to_owned());

            join_all(targets.iter().map(|target| self.main.network.identify(target))).await;
            sleep(SEARCH_INTERVAL).await;
        }
    }
}
