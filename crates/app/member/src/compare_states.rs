//! Compares the states of the members at one LSN, and replaces a state that differs (decision 0036).
//!
//! A member discards its state only if a majority of the voters agrees on another one. The leader has no special weight.

use std::sync::Arc;
use std::time::Duration;

use daybook::DataDir;
use daybook_command::{Role, TakeDigest};
use daybook_peer::Credentials;
use daybook_peer::wire::StateDigest;
use daybook_shards::{Digest, Service, ShardHandle, StopSignal};
use daybook_tier::Tier;
use daybook_types::{Lsn, RulesVersion};
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::cluster::Local;
use crate::member_file::MemberFile;
use crate::snapshot::{RETRY_PAUSE, pull};

/// The pauses before the attempts to collect the digests. Other members can apply the command later.
const ASK_PAUSES_MS: [u64; 4] = [100, 500, 5000, 30_000];

/// Proposes [`TakeDigest`] at intervals, while the log grows.
pub(crate) struct DigestService {
    pub interval: Duration,
}

/// The digest of another member, from the same LSN and the same program.
struct OtherDigest {
    address: String,
    role: Role,
    hashes: Vec<u64>,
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
        if has_grown && shard.members().len() > 1 && shard.rules() >= RulesVersion::V3 {
            // The next interval or the next leader repeats a failed proposal.
            let _ = shard.propose(TakeDigest).await;
        }
    }
}

impl Local {
    pub fn last_digest(&self) -> Option<StateDigest> {
        // Cloned first, because the borrow blocks apply.
        let digest = self.shard.watch_digest().borrow().clone();
        digest.as_ref().map(to_wire)
    }

    /// Returns when this member's state differs, with the member ports of the majority.
    pub async fn compare_until_different(&self) -> Vec<String> {
        let mut digests = self.shard.watch_digest();
        while digests.changed().await.is_ok() {
            let Some(own) = digests.borrow_and_update().clone() else { continue };
            if let Some(majority) = self.compare(&own).await {
                return majority;
            }
        }
        std::future::pending().await
    }

    async fn compare(&self, digest: &Digest) -> Option<Vec<String>> {
        let (unread, mut newer) = (digest.clone(), self.shard.watch_digest());
        let own = tokio::task::spawn_blocking(move || to_wire(&unread)).await.ok()?;
        let members = self.shard.members();
        let mut missing: Vec<_> = members.iter().filter(|member| member.id != self.member.id).collect();
        let mut others = Vec::new();
        for pause_ms in ASK_PAUSES_MS {
            if missing.is_empty() || timeout(Duration::from_millis(pause_ms), newer.changed()).await.is_ok() {
                break;
            }
            let answers = join_all(missing.iter().map(|member| self.ask_description(member))).await;
            for (member, answer) in std::mem::take(&mut missing).into_iter().zip(answers) {
                match answer.ok().and_then(|answer| answer.digest) {
                    Some(StateDigest { lsn, program, hashes }) if (lsn, program) == (own.lsn, own.program) => {
                        others.push(OtherDigest { address: self.address_of(member), role: member.role, hashes });
                    }
                    _ => missing.push(member),
                }
            }
        }
        let different: Vec<_> = others.iter().filter(|other| other.hashes != own.hashes).collect();
        metrics::counter!("daybook_cluster_states_compared_total").increment(others.len() as u64);
        metrics::counter!("daybook_cluster_states_different_total").increment(different.len() as u64);
        for other in &different {
            let kinds = digest.hashes().iter().zip(&other.hashes).filter(|((_, own), other)| own != *other);
            let kinds: Vec<_> = kinds.map(|((kind, _), _)| kind).collect();
            tracing::error!(
                lsn = own.lsn,
                other = other.address,
                ?kinds,
                "the state differs between this member and another; check their hardware, and report this as a bug"
            );
        }
        agreeing_majority(&different, members.iter().filter(|member| member.role == Role::Voter).count())
    }
}

/// The addresses of more than half of all `voters`, if so many of `digests` are equal.
fn agreeing_majority(digests: &[&OtherDigest], voters: usize) -> Option<Vec<String>> {
    digests.iter().find_map(|one| {
        let agreeing = digests.iter().filter(|other| other.role == Role::Voter && other.hashes == one.hashes);
        let addresses: Vec<_> = agreeing.map(|other| other.address.clone()).collect();
        (addresses.len() > voters / 2).then_some(addresses)
    })
}

fn to_wire(digest: &Digest) -> StateDigest {
    let hashes = digest.hashes().iter().map(|(_, hash)| *hash).collect();
    StateDigest { lsn: digest.lsn().0, program: Digest::program(), hashes }
}

/// Installs a snapshot if the last run found the state to be different, and retries until one of the majority sends it.
/// Call before the shard starts, so that it cannot lead, or send its state to others.
pub(crate) async fn replace_different_state(
    data: &DataDir,
    file: &MemberFile,
    credentials: &Credentials,
    tier: &Option<Arc<Tier>>,
) -> anyhow::Result<()> {
    let remembered = file.get();
    for from in remembered.replace_state_from.iter().cycle() {
        tracing::info!(from, "pulling a snapshot to replace the state");
        match pull(credentials, from, &data.path, tier).await {
            // The WAL may no longer contain the entries after an older one.
            Ok(lsn) if lsn < Lsn(remembered.replace_state_at) => {}
            Ok(_) => {
                data.replace_state()?;
                return file.update(|file| {
                    file.replace_state_from.clear();
                    // The sender may not have finished its scavenge.
                    file.scavenged = 0;
                });
            }
            Err(error) => tracing::warn!(
                from,
                error = format!("{error:#}"),
                "cannot pull the snapshot; retrying. If the other members have moved, join again with an empty directory"
            ),
        }
        sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
