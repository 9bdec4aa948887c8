//! A lock on the names of *definitions* (tables, views and other objects in the catalog), with which the transactions
//! that change definitions on one node take turns to commit.
//!
//! Suppose that the view `report` reads `a` and `b`, and that two transactions replace `a` and `b` at the same time.
//! When an input changes, the catalog entry of each dependent view is written again. So both write the entry of
//! `report`, and the second commit would fail, although no statement has named that view. `execute/pending/rebase.rs`
//! therefore locks the names of the dependent views until its commit has ended, and repeats its changes on the current
//! catalog once it has the lock. The lock only avoids failures. Correctness does not depend on it, because the state
//! machine of the log checks each commit for conflicts.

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
    /// Waits until all `names` are free, and then takes them at once. It holds none while it waits, so commits cannot
    /// deadlock.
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
