//! Finds a member whose state differs from that of the others, as after a bug or faulty memory. The leader proposes a
//! command at intervals, at which each member computes a *digest*, a hash of its state. A member that differs replaces
//! its state by a snapshot.
//!
//! A member discards its state only if a majority of the voters agrees on another one. The leader has no special weight.

use std::time::Duration;

use daybook_command::{MemberStatus, Role, TakeDigest};
use daybook_handle::{Digest, Service, ShardHandle, StopSignal};
use tokio::time::sleep;

/// Proposes [`TakeDigest`] at intervals, while the log grows.
pub struct DigestService {
    pub interval: Duration,
}

/// The digest of another member, from the same LSN and the same program.
pub struct OtherDigest {
    pub address: String,
    pub role: Role,
    pub hashes: Vec<u64>,
}

impl Service for DigestService {
    const NAME: &'static str = "digests";
    type Api = ();

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        ((), stop.cancel(request_digests(shard, self.interval)))
    }
}

async fn request_digests(shard: ShardHandle, interval: Duration) {
    loop {
        sleep(interval).await;
        let has_grown = shard.watch_digest().borrow().as_ref().is_none_or(|last| last.lsn() < shard.applied());
        if has_grown && shard.members().len() > 1 {
            // The next interval or the next leader repeats a failed proposal.
            let _ = shard.propose(TakeDigest).await;
        }
    }
}

/// Logs each difference from this member's `digest`. Returns the member ports of a majority that agrees on another state.
pub fn differing_majority(digest: &Digest, others: &[OtherDigest], members: &[MemberStatus]) -> Option<Vec<String>> {
    let hashes: Vec<u64> = digest.hashes().iter().map(|(_, hash)| *hash).collect();
    let different: Vec<_> = others.iter().filter(|other| other.hashes != hashes).collect();
    metrics::counter!("daybook_cluster_states_compared_total").increment(others.len() as u64);
    metrics::counter!("daybook_cluster_states_different_total").increment(different.len() as u64);

    for other in &different {
        let kinds = digest.hashes().iter().zip(&other.hashes).filter(|((_, own), other)| own != *other);
        let kinds: Vec<_> = kinds.map(|((kind, _), _)| kind).collect();
        tracing::error!(
            lsn = digest.lsn().0,
            other = other.address,
            ?kinds,
            "the state differs between this member and another; check their hardware, and report this as a bug"
        );
    }

    agreeing_majority(&different, members.iter().filter(|member| member.role == Role::Voter).count())
}

/// The addresses of more than half of all `voters`, if so many of `digests` are equal.
fn agreeing_majority(digests: &[&OtherDigest], voters: usize) -> Option<Vec<String>> {
    digests.iter().find_map(|one| {
        let agreeing = digests.iter().filter(|other| other.role == Role::Voter && other.hashes == one.hashes);
        let addresses: Vec<_> = agreeing.map(|other| other.address.clone()).collect();
        (addresses.len() > voters / 2).then_some(addresses)
    })
}

#[cfg(test)]
mod tests;
