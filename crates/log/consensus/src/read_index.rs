//! Finds the entry that a member must have applied before a linearizable read.
//!
//! A leader that is cut off does not know that it was replaced, so its state can lack acknowledged writes. It therefore
//! notes its last committed entry, the *read index*, and sends a heartbeat. If a majority answers, no other leader had
//! been elected when the read began. A follower asks the leader for that index.
//!
//! Invariant: only the answers to messages that were sent after the read began count. No clock or lease is involved.

use daybook_command::{Member, MemberId};
use daybook_types::Lsn;
use openraft::ReadPolicy;
use tokio::time::timeout;

use crate::engine::{Consensus, Status};
use crate::message::{Answer, Body};
use crate::openraft_state_machine::ApplyTarget;

impl<M: ApplyTarget> Consensus<M> {
    /// Waits until this member has applied every entry that was committed before the call, and returns the LSN of the
    /// last one. `None` if `leader` cannot confirm that it leads, or if this member stays behind.
    pub async fn wait_for_read_index(&self, leader: MemberId) -> Option<Lsn> {
        let index =
            if leader == self.id() { self.confirm_read_index().await } else { self.ask_for_index(leader).await }?;

        if self.applied() < index {
            let applied = self.until(|_| self.applied() >= index);
            timeout(self.options().leader_wait, applied).await.ok()?.ok()?;
        }
        Some(index)
    }

    async fn ask_for_index(&self, leader: MemberId) -> Option<Lsn> {
        // The address is known from the leader's appends.
        let to = Member { id: leader, address: "".into() };
        let has_other_leader = |now: &Status| now.leader != Some(leader);

        // Each request is a new call, so a late answer to an earlier one is dropped.
        let answer = tokio::select! {
            biased;
            answer = self.peers.ask(&to, Body::ReadIndex, self.options().lease()) => answer?,
            _ = self.until(has_other_leader) => return None,
        };
        if let Answer::ReadIndex(index) = answer { Some(index) } else { None }
    }

    /// `None` unless this member leads, and a majority confirms that in time.
    pub(crate) async fn confirm_read_index(&self) -> Option<Lsn> {
        if !self.status().ok()?.is_leader {
            return None;
        }

        let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        // openraft has the same limit, but cannot enforce it while it waits for the disk.
        let linearizer = timeout(self.options().lease(), confirmed).await.ok()?.ok()?;
        Some(Lsn(linearizer.read_log_id().index()))
    }
}
