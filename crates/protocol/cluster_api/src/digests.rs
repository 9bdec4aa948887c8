//! Compares this member's state with that of the others, to detect a bug or faulty memory.
//!
//! The leader regularly proposes a command at which each member computes a *digest*, a hash of its state. This file
//! then asks the other members for theirs, several times if they are behind. If a majority agrees on another digest, it
//! returns their addresses, and the node restarts to pull a snapshot from one of them.
//!
//! `LocalShard` (`local_shard.rs`) is one shard on this member. `shard.watch_digest` has its latest digest, and
//! `ask_description` asks another member for its state, which includes the latest digest there. Two digests can be
//! compared only if they are of the same LSN and the same `program`. A *member port* is the address at which a member
//! serves the others.

use std::time::Duration;

use daybook_handle::Digest;
use daybook_membership::{OtherDigest, differing_majority};
use futures::future::join_all;
use tokio::time::timeout;

use crate::local_shard::LocalShard;
use crate::peer::wire::StateDigest;

/// The pauses before the attempts to collect the digests. Other members can apply the command later.
const ASK_PAUSES_MS: [u64; 4] = [100, 500, 5000, 30_000];

impl LocalShard {
    pub(crate) fn last_digest(&self) -> Option<StateDigest> {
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
        // Reading the hashes of a digest can take long, so a blocking thread does it.
        let unread = digest.clone();
        let mut newer = self.shard.watch_digest();
        let own = tokio::task::spawn_blocking(move || to_wire(&unread)).await.ok()?;

        let members = self.shard.members();
        let mut missing: Vec<_> = members.iter().filter(|member| member.id != self.member.id).collect();
        let mut others = Vec::new();
        for pause_ms in ASK_PAUSES_MS {
            // Stop when a newer digest exists, because the others then no longer report this one.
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

        differing_majority(digest, &others, &members)
    }
}

fn to_wire(digest: &Digest) -> StateDigest {
    let hashes = digest.hashes().iter().map(|(_, hash)| *hash).collect();
    StateDigest { lsn: digest.lsn().0, program: Digest::program(), hashes }
}
