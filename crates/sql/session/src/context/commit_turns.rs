//! A lock on names of definitions, with which the commits of one node take turns.
//!
//! Two transactions that replace different inputs of one view both store that view again, and so would conflict.
//! `execute/pending/rebase.rs` therefore locks the names of the dependent views until its commit has ended. The lock
//! only avoids conflicts: apply still checks each commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

/// The names of the definitions that the running commits of this member can store again.
#[derive(Debug, Default)]
pub(crate) struct CommitTurns(watch::Sender<BTreeSet<String>>);

/// Other commits wait for its names until it is dropped.
pub(crate) struct Turn {
    turns: Arc<CommitTurns>,
    pub names: BTreeSet<String>,
}

impl CommitTurns {
    /// Takes all `names` at once, so two commits never wait for each other.
    pub async fn wait_for(self: &Arc<Self>, names: BTreeSet<String>) -> Turn {
        let mut changes = self.0.subscribe();
        loop {
            let is_taken = self.0.send_if_modified(|used| {
                let is_free = used.is_disjoint(&names);
                used.extend(names.iter().filter(|_| is_free).cloned());
                is_free
            });
            if is_taken {
                return Turn { turns: Arc::clone(self), names };
            }
            changes.changed().await.expect("this value has the sender");
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.turns.0.send_modify(|used| used.retain(|name| !self.names.contains(name)));
    }
}
