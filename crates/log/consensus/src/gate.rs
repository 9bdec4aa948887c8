//! Makes apply wait until an [`ApplyGate`] admits the next committed entry.
//!
//! Only a *standby* waits here, which is a member in a second region that may have to take over from exactly the state
//! that it has applied. Its shards receive their logs separately, and one must not apply an entry that refers to
//! entries which another still lacks. Meanwhile the member stores a limited number of further entries. No checkpoint
//! can begin during the wait, so a stop must be able to end it.
//!
//! The *engine* is openraft, which `Consensus` (`engine.rs`) wraps for one shard. Its state machine calls `pass` before
//! each entry, and `note_applied` after it. `receive.rs` drops the leader's appends while `is_full_behind_gate`.
//! `is_log_full` says whether the WAL after an LSN has grown so large that a checkpoint must come first.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{ApplyGate, Entry};
use daybook_types::{Lsn, Term};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::engine::Consensus;
use crate::openraft_state_machine::ApplyTarget;

const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A member whose apply is blocked stores about this many further entries. The queue of the engine for apply must be
/// longer, because the engine would otherwise stop answering heartbeats.
pub(crate) const BLOCKED_ENTRIES_MAX: u64 = 50_000;

/// The wait before an entry is applied. The engine and its state machine share it. The default admits every entry.
#[derive(Clone, Default)]
pub(crate) struct Gate {
    rule: Option<Arc<dyn ApplyGate>>,
    /// Whether the current entry has waited for at least one interval.
    is_blocked: watch::Sender<bool>,
    is_stopping: watch::Sender<bool>,
}

impl Gate {
    pub fn new(rule: Option<Arc<dyn ApplyGate>>) -> Self {
        Self { rule, ..Self::default() }
    }

    /// Waits until `entry` may be applied. Fails if the engine stops first.
    pub async fn pass(&self, entry: &Entry) -> io::Result<()> {
        let Some(rule) = self.rule.as_ref().filter(|rule| !rule.admits(entry)) else { return Ok(()) };

        let mut changes = rule.changes();
        while !rule.admits(entry) {
            if *self.is_stopping.borrow() {
                return Err(io::Error::other("the shard has stopped while it waited for another one"));
            }

            let admitted = async { while !rule.admits(entry) && changes.changed().await.is_ok() {} };
            if timeout(RECHECK_INTERVAL, admitted).await.is_err() {
                self.is_blocked.send_replace(true);
            }
        }
        self.is_blocked.send_replace(false);
        Ok(())
    }

    pub fn note_applied(&self, entry: Option<(Term, Lsn)>) {
        if let Some(rule) = &self.rule {
            rule.note_applied(entry);
        }
    }

    /// Whether apply is waiting for another shard, and not only for a moment.
    pub fn is_blocked(&self) -> bool {
        *self.is_blocked.borrow()
    }

    pub fn stop(&self) {
        self.is_stopping.send_replace(true);
    }
}

impl<M: ApplyTarget> Consensus<M> {
    /// Whether further entries must be refused until the gate opens.
    pub(crate) fn is_full_behind_gate(&self) -> bool {
        let is_far_ahead = |(_, last): (Term, Lsn)| {
            last.0.saturating_sub(self.applied().0) >= BLOCKED_ENTRIES_MAX || (self.is_log_full)(self.applied())
        };
        self.gate.is_blocked() && self.wal.last().is_some_and(is_far_ahead)
    }

    /// Resolves when apply is waiting for another shard, and not only for a moment.
    pub async fn until_apply_is_blocked(&self) {
        // This cannot fail, because the gate has the sender.
        let _ = self.gate.is_blocked.subscribe().wait_for(|is_blocked| *is_blocked).await;
    }
}
