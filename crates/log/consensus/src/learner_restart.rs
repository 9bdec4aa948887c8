//! Lets a *learner*, which is a member without a vote, return to the state that it had before a restart, even if it
//! cannot reach a leader.
//!
//! Raft does not store which entries are committed. A standby must serve reads while the primary region is down, and
//! its checkpoint could lack an erasure or a revocation. A learner therefore notes each entry that it applies in its
//! *witness*, a small file beside the WAL.

use std::sync::Arc;

use daybook_types::{Lsn, Term};
use openraft::raft::AppendEntriesRequest;

use crate::config::log_id;
use crate::engine::Consensus;
use crate::openraft_state_machine::ApplyTarget;

impl<M: ApplyTarget> Consensus<M> {
    /// The entry up to which this member applies its log after the start without a leader, or 0.
    pub fn replays_to(&self) -> Lsn {
        self.local.lock().replays_to
    }

    /// Marks the entries as committed that this learner had applied. Does not wait until they are applied again.
    pub(crate) async fn restore_commit(self: Arc<Self>) {
        // Wait first, because usually a leader makes this unnecessary. Meanwhile, the member also registers its shards
        // with their *gates*, which keep each shard from applying entries that do not fit the state of the others.
        tokio::time::sleep(self.options().election_timeout).await;

        let applied = self.log.witness.get().unwrap_or_default().applied;
        let vote = self.metrics(|metrics| metrics.vote);
        let (term, lsn) = kept_part(applied, self.wal.last());
        let has_followed = vote.committed && vote.leader_id.voted_for != self.id().to_u64();
        if self.is_voter(self.id()) || !has_followed || lsn <= self.applied() {
            return;
        }

        // An entry that cannot be read is left to the repair of the log.
        let committed = Some(log_id(term, lsn));
        if self.log.id_at(lsn).is_ok_and(|stored| stored == committed) {
            // The member gives openraft an empty append in the name of its last leader, which only advances the commit
            // index.
            let request =
                AppendEntriesRequest { vote, prev_log_id: committed, entries: Vec::new(), leader_commit: committed };
            if self.raft.append_entries(request).await.is_ok_and(|appended| appended.is_ok()) {
                self.local.lock().replays_to = lsn;
            }
        }
    }
}

/// A power failure can remove the `applied` entry. An earlier entry of the same term is committed too.
fn kept_part(applied: (Term, Lsn), last: Option<(Term, Lsn)>) -> (Term, Lsn) {
    last.filter(|last| last.0 == applied.0).map_or(applied, |last| last.min(applied))
}
