//! Keeps the shards of a standby in states that fit together, so that it can take over at any moment.
//!
//! A standby is a member in a second region. Entries of the main shard assign offsets to batches that are stored in
//! data shards, and entries of a data shard *place* these decisions. If the primary region is lost, the standby must
//! not have one half without the other. What it has applied must be a *consistent prefix* of the cluster's history.
//!
//! Each shard receives its log separately, and an applied entry can enter a checkpoint, which cannot be undone. So:
//! - The main shard applies no entry that refers to an entry which the local replica has not applied.
//! - A replica places no decision that the local main shard has not made.
//!
//! An entry only refers to entries that were committed before it, so the two never wait for each other.
//! A shard in which the member votes neither waits nor is waited for, because elections depend on its progress.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use daybook_command::{ApplyGate, Command, Entry, Role, StatusWatch};
use daybook_state::apply::DerivedState;
use daybook_types::{Lsn, NodeRole, ShardId, Term};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::ShardHandle;

const MAIN: ShardId = ShardId(0);

/// The progress of all shards of one member. It has no effect unless that member is a standby. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ConsistentPrefix {
    shards: Arc<Mutex<BTreeMap<ShardId, AppliedShard>>>,
    changes: watch::Sender<()>,
}

#[derive(Clone, Debug, Default)]
struct AppliedShard {
    applied: (Term, Lsn),
    /// The replica is still to be copied. That can take hours, and there is no prefix to protect until then.
    is_empty: bool,
    /// Weak, so that the shard can be closed.
    state: Weak<DerivedState>,
    status: Option<StatusWatch>,
}

#[derive(Debug)]
struct ShardGate {
    prefix: ConsistentPrefix,
    shard: ShardId,
}

impl ConsistentPrefix {
    /// The gate with which `shard` must be started. The shard asks it before it applies an entry, and waits while the
    /// gate does not admit that entry.
    pub fn gate(&self, shard: ShardId) -> Arc<dyn ApplyGate> {
        Arc::new(ShardGate { prefix: self.clone(), shard })
    }

    /// Records whether the member has a usable replica of `shard`. The main shard also waits for one that is not open.
    pub fn set_stored(&self, shard: ShardId, is_stored: bool) {
        let mut shards = self.shards.lock();
        if is_stored {
            shards.entry(shard).or_default();
        } else {
            shards.remove(&shard);
        }
    }

    /// Registers a shard that has started. Call it before the shard receives messages.
    pub fn follow(&self, shard: &ShardHandle) {
        let mut shards = self.shards.lock();
        let progress = shards.entry(shard.id()).or_default();
        progress.state = Arc::downgrade(&shard.derived);
        progress.status = Some(shard.status());
    }

    fn progress(&self, shard: ShardId) -> Option<AppliedShard> {
        self.shards.lock().get(&shard).cloned()
    }

    /// The state of the main shard, if this member is a standby that does not vote in it.
    fn main_of_standby(&self) -> Option<Arc<DerivedState>> {
        let main = self.progress(MAIN).filter(|main| !main.votes())?;
        let node = main.status?.borrow().member.node;
        main.state.upgrade().filter(|state| state.members().roles().role(node) == NodeRole::Standby)
    }
}

impl AppliedShard {
    fn votes(&self) -> bool {
        self.status.as_ref().is_some_and(|status| {
            let status = status.borrow();
            status.members.iter().any(|member| member.id == status.member && member.role == Role::Voter)
        })
    }
}

impl ApplyGate for ShardGate {
    fn admits(&self, entry: &Entry) -> bool {
        let Some(main) = self.prefix.main_of_standby() else { return true };
        if self.shard == MAIN {
            // The closure returns how far the local replica of a data shard has applied, or `None` if it is not waited
            // for.
            return main.has_referenced_entries(entry, |shard| {
                let replica = self.prefix.progress(shard)?;
                (!replica.is_empty && !replica.votes()).then_some(replica.applied)
            });
        }

        // Before a shard is registered, it only replays entries that it had already applied or decided alone.
        let is_learner = self.prefix.progress(self.shard).is_some_and(|own| own.status.is_some() && !own.votes());
        let decided = main.order_progress(self.shard).map_or(0, |progress| progress.borrow().decided.0);
        let is_decided = |command: &Command| match command {
            Command::PlaceDecisions(placing) => {
                placing.from.0.saturating_add(placing.decisions.len() as u64) <= decided
            }
            _ => true,
        };
        !is_learner || entry.commands.iter().all(is_decided)
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.prefix.changes.subscribe()
    }

    fn note_applied(&self, entry: Option<(Term, Lsn)>) {
        let mut shards = self.prefix.shards.lock();
        let progress = shards.entry(self.shard).or_default();
        progress.applied = entry.unwrap_or_default();
        progress.is_empty = entry.is_none();
        drop(shards);

        // This fails, and costs almost nothing, while no shard waits.
        let _ = self.prefix.changes.send(());
    }
}
