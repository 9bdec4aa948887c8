//! Lets many reads share one confirmation that this member is up to date.
//!
//! A read in a cluster first passes a *read barrier*: the member asks the leader for its last committed entry, the
//! *read index*, and waits until it has applied that. This costs a round trip. So only one such *round* runs at a time,
//! and all barriers that arrive meanwhile share the next one.
//!
//! Invariant: a barrier joins only a round that begins after it has arrived. The index of a running round can be from
//! before a write that the caller of the barrier has already seen acknowledged.

use std::sync::Arc;

use daybook_command::{MemberId, ProposeError};
use daybook_consensus::Status;
use daybook_types::Lsn;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::timeout;

use crate::apply::Engine;
use crate::queue::Queued;

const WAITING_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct ReadRounds {
    /// The barriers of the next round.
    waiting: Vec<Queued>,
    /// The barriers of the running round.
    joined: Vec<Queued>,
    /// Returns the read index when this member has applied it, or `None` if the round has failed.
    pub running: Option<BoxFuture<'static, Option<Lsn>>>,
}

impl ReadRounds {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.joined.is_empty()
    }

    pub fn push(&mut self, barrier: Queued) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push(barrier);
        } else {
            barrier.proposal.refuse(ProposeError::NotLeader);
        }
    }

    /// Begins a round for the waiting barriers, unless one is running or no leader is known.
    pub fn begin(&mut self, consensus: &Arc<Engine>, status: Status) {
        let is_due = self.running.is_none() && !self.waiting.is_empty();
        let Some(leader) = status.leader.filter(|_| is_due) else { return };

        assert!(self.joined.is_empty(), "only a running round has barriers");
        std::mem::swap(&mut self.joined, &mut self.waiting);
        self.running = Some(run_round(Arc::clone(consensus), status, leader).boxed());
    }

    /// Answers the barriers of the running round. Without an index, they wait for the next one.
    pub fn end(&mut self, index: Option<Lsn>) {
        self.running = None;
        let Some(index) = index else { return self.waiting.append(&mut self.joined) };

        for barrier in self.joined.drain(..) {
            barrier.proposal.split().1.applied(index, 0, Vec::new());
        }
    }

    pub fn refuse(&mut self, error: &ProposeError, is_refused: impl Fn(&Queued) -> bool) {
        for barriers in [&mut self.joined, &mut self.waiting] {
            let refused = barriers.extract_if(.., |barrier| is_refused(barrier));
            refused.for_each(|barrier| barrier.proposal.refuse(error.clone()));
        }
    }
}

async fn run_round(consensus: Arc<Engine>, status: Status, leader: MemberId) -> Option<Lsn> {
    let index = consensus.wait_for_read_index(leader).await;

    // The same leader would probably refuse again at once.
    if index.is_none() {
        let changed = consensus.until(|now| (now.term, now.leader) != (status.term, status.leader));
        let _ = timeout(consensus.options().heartbeat_interval, changed).await;
    }
    index
}
