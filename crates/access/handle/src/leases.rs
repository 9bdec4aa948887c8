//! Takes and renews the leases under which this member runs sinks and similar background work.
//!
//! A sink must run on one member at a time. So must a *changelog*, which writes the changes of a view to a topic, and a
//! *watermark*, which advances the event time of a table. The leader cannot always run them, because it may lack their
//! input. So the log has a numbered *lease* for each such SQL object (*definition*), and skips the commands that were
//! proposed under a lease that has ended.
//!
//! For example, a sink is assigned to members 2 and 3, its *candidates*, and member 1 leads. Member 2 asks first, gets
//! lease 1, and renews it every second. If it stops doing so for five seconds, member 3 takes lease 2. A late command
//! of member 2 names lease 1, and is skipped. So clocks decide only when a lease moves, and not which commands count.
//!
//! A leader that is a candidate takes the lease at once. It needs no renewals, because its commands are valid only in
//! its term. A *standby*, which is a member in a second region, is never a candidate.
//!
//! The code that runs such work calls [`LeaseKeeper::poll`] regularly, and runs what that returns.
//!
//! Invariant: the proposals under one lease are applied in their order, or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use daybook_command::{CheckLease, DefinitionId, LeaseId, ProposeError, TakeLease};
use daybook_state::definition::{Definition, StoredLease};
use daybook_types::{NodeId, NodeRole, Term};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::{Proposed, ShardClient};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Another candidate may take a lease that was not renewed for this long.
const LEASE_MS: u32 = 5000;

/// A lease of this member. Pass it to [`ShardClient::under`]. Clones share their state.
#[derive(Clone, Debug)]
pub struct HeldLease {
    pub(crate) id: LeaseId,
    /// Set if this member holds the lease as the leader, and only in this term.
    pub term: Option<Term>,
    is_lost: Arc<AtomicBool>,
}

/// Keeps the leases for one kind of work.
#[derive(Debug)]
pub struct LeaseKeeper {
    shard: ShardClient,
    runtime: Handle,
    held: Arc<Mutex<BTreeMap<DefinitionId, HeldLease>>>,
    /// The last request to the log. Only one is in flight.
    request: Option<JoinHandle<()>>,
    renewed_at: Instant,
}

/// Gives up a lease when it is dropped.
struct Unanswered<'a>(Option<&'a HeldLease>);

impl ShardClient {
    /// The member that runs the sink, the changelog or the watermark of a definition. `None` while no member does.
    pub fn lease_holder(&self, definition: DefinitionId) -> Option<NodeId> {
        let leader = self.leader().map(|leader| leader.node);
        match self.leases().get(&definition) {
            Some(lease) if Some(lease.holder) != leader => {
                (!lease.is_unused_for(LEASE_MS, self.now())).then_some(lease.holder)
            }
            _ => leader,
        }
    }
}

impl LeaseKeeper {
    pub fn new(shard: ShardClient, runtime: Handle) -> Self {
        Self { shard, runtime, held: Arc::default(), request: None, renewed_at: Instant::now() }
    }

    /// Returns the leases that this member holds now, and begins to take or renew those that are due. Call it at least
    /// once a second.
    ///
    /// This member is ready to run each of `wanted`. `may_run` says whether a definition is placed on a member.
    pub fn poll(
        &mut self,
        wanted: &[&Definition],
        may_run: impl Fn(&Definition, NodeId) -> bool,
    ) -> BTreeMap<DefinitionId, HeldLease> {
        // In this order, so that the stored leases include all that the last request has taken.
        let is_idle = self.request.as_ref().is_none_or(JoinHandle::is_finished);
        let mut held = self.held.lock();
        let mut before = std::mem::take(&mut *held);
        if wanted.is_empty() {
            return BTreeMap::new();
        }
        let stored = self.shard.leases();

        let own = self.shard.node();
        let term = self.shard.leads().map(|leadership| leadership.term);
        let leader = self.shard.leader().map(|leader| leader.node);
        let roles = self.shard.member_roles();
        let now = self.shard.now();

        let mut takes = Vec::new();
        for definition in wanted {
            let is_candidate = |node| roles.role(node) != NodeRole::Standby && may_run(definition, node);
            // `term` is set only on the leader. A follower leaves the lease to a leader that is a candidate.
            if !is_candidate(own) || (term.is_none() && leader.is_some_and(is_candidate)) {
                continue;
            }

            let last = stored.get(&definition.id);
            let number = last.map_or(0, |last| last.number);
            let id = LeaseId { definition: definition.id, altered: definition.altered, number };
            let still_valid =
                before.remove(&definition.id).filter(|lease| lease.id == id && lease.term == term && !lease.is_lost());
            // As long as no lease was ever taken, each leader has lease 0 for its term, without an entry in the log.
            let initial_lease = || (term.is_some() && last.is_none()).then(|| HeldLease::new(id, term));
            if let Some(lease) = still_valid.or_else(initial_lease) {
                held.insert(definition.id, lease);
                continue;
            }

            // Only a follower waits for a lease to expire, and only if its holder is another candidate.
            let must_expire = |last: &StoredLease| term.is_none() && last.holder != own && is_candidate(last.holder);
            let unused_ms = if last.is_some_and(must_expire) { LEASE_MS } else { 0 };
            if leader.is_some() && last.is_none_or(|last| last.is_unused_for(unused_ms, now)) {
                takes.push(TakeLease { replaces: id, holder: own, unused_ms });
            }
        }

        let current = held.clone();
        drop(held);
        if is_idle {
            self.request(&current, takes, term);
        }
        current
    }

    /// Renews the `current` leases if that is due, and proposes `takes`.
    fn request(&mut self, current: &BTreeMap<DefinitionId, HeldLease>, takes: Vec<TakeLease>, term: Option<Term>) {
        let mut renewals = Vec::new();
        if term.is_none() && self.renewed_at.elapsed() >= RENEWAL_INTERVAL {
            self.renewed_at = Instant::now();
            renewals.extend(current.values().cloned());
        }
        if renewals.is_empty() && takes.is_empty() {
            return;
        }

        let shard = term.map_or_else(|| self.shard.clone(), |term| self.shard.fenced(term));
        let held = Arc::clone(&self.held);
        self.request = Some(self.runtime.spawn(async move {
            renew(&shard, &renewals).await;
            let taken = take(&shard, &takes).await;
            held.lock().extend(taken.into_iter().map(|id| (id.definition, HeldLease::new(id, term))));
        }));
    }
}

/// Gives up each lease that the log does not confirm, so that a member that is cut off stops its work.
async fn renew(shard: &ShardClient, leases: &[HeldLease]) {
    if leases.is_empty() {
        return;
    }

    // `CheckLease` renews a lease, and guards the next `commands` commands of its entry. Here it guards none.
    let checks = Vec::from_iter(leases.iter().map(|lease| CheckLease { lease: lease.id, commands: 0 }));
    let answers = shard.propose_all(checks).await.unwrap_or_default();
    for (index, lease) in leases.iter().enumerate() {
        if answers.get(index) != Some(&true) {
            lease.give_up();
        }
    }
}

/// Returns the new leases. The next poll asks again for the others.
async fn take(shard: &ShardClient, takes: &[TakeLease]) -> Vec<LeaseId> {
    if takes.is_empty() {
        return Vec::new();
    }

    let answers = shard.propose_all(takes.to_vec()).await.unwrap_or_default();
    let granted = takes.iter().zip(answers).filter(|(_, is_granted)| *is_granted);
    granted.map(|(take, _)| LeaseId { number: take.replaces.number + 1, ..take.replaces }).collect()
}

impl HeldLease {
    fn new(id: LeaseId, term: Option<Term>) -> Self {
        Self { id, term, is_lost: Arc::default() }
    }

    /// Proposes, and gives up the lease unless the outcome becomes known.
    ///
    /// A follower forwards its proposals. One without an answer could still arrive after a later one, so the holder must
    /// continue under a new lease. Within its term, a leader keeps the order by itself.
    pub(crate) async fn propose_in_order<T>(&self, propose: impl FnOnce() -> Proposed<T>) -> Result<T, ProposeError> {
        if self.is_lost() {
            return Err(ProposeError::NotLeader);
        }

        let mut unanswered = Unanswered(self.term.is_none().then_some(self));
        let answer = propose().await;
        if !matches!(answer, Err(ProposeError::Unknown | ProposeError::NotLeader)) {
            unanswered.0.take();
        }
        answer
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Acquire)
    }

    fn give_up(&self) {
        self.is_lost.store(true, Ordering::Release);
    }
}

impl PartialEq for HeldLease {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id && self.term == other.term
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(lease) = self.0 {
            lease.give_up();
        }
    }
}
