//! Lets a `ShardClient` use a shard in the same process. `daybook-remote` has the other implementation of the
//! connection, for the SQL process.
//!
//! Reads call the handle directly. A proposal under a lease or under advisory locks gets a check as its first command,
//! so that apply skips it if the proposer has lost that right.
//!
//! A *shard* is one replicated log with its state, and *apply* is the step in which each member executes a committed
//! command. A *lease* is the right of one member to run a sink or similar work. A `fenced` handle has its proposals
//! refused in every other Raft term. A `Stage` says how far a write must have come before it is answered, from accepted
//! in memory to applied.

use std::sync::Arc;

use daybook_catalog::{Catalog, MemberRoles};
use daybook_command::{Acknowledged, CheckAdvisoryLocks, CheckLease, Command, Outcome, ProposeError, Stage};
use daybook_state::access::AccessState;
use daybook_state::definition::{Definitions, SinkRequests};
use daybook_types::{Lsn, ShardId};
use tokio::sync::watch;

use super::{Answer, ProposalTerms, Query, ShardConnection};
use crate::handle::Proposed;
use crate::{Erasures, ShardHandle};

impl ShardConnection for ShardHandle {
    fn id(&self) -> ShardId {
        self.id()
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.catalog()
    }

    fn access(&self) -> Arc<AccessState> {
        self.access()
    }

    fn watch_access(&self) -> watch::Receiver<Arc<AccessState>> {
        self.watch_access()
    }

    fn definitions(&self) -> Arc<Definitions> {
        self.definitions()
    }

    fn watch_definitions(&self) -> watch::Receiver<Arc<Definitions>> {
        self.watch_definitions()
    }

    fn erasures(&self) -> Arc<Erasures> {
        self.erasures()
    }

    fn watch_erasures(&self) -> watch::Receiver<Arc<Erasures>> {
        self.watch_erasures()
    }

    fn watch_sink_requests(&self) -> watch::Receiver<Arc<SinkRequests>> {
        self.derived.sink_requests()
    }

    fn applied(&self) -> Lsn {
        self.applied()
    }

    fn watch_applied(&self) -> watch::Receiver<Lsn> {
        self.watch_applied()
    }

    fn member_roles(&self) -> Arc<MemberRoles> {
        self.member_roles()
    }

    fn is_outdated(&self) -> bool {
        self.is_outdated()
    }

    fn trim_count(&self) -> u64 {
        self.derived.trim_count()
    }

    fn query(&self, query: Query) -> Answer {
        query.answer(self)
    }

    fn send_proposal(&self, commands: Vec<Command>, terms: ProposalTerms) -> Proposed<Acknowledged<Vec<Outcome>>> {
        let shard = terms.term.map_or_else(|| self.clone(), |term| self.fenced(term)).acknowledging(terms.stage);
        // Without other members, only leaders hold leases. The term is then enough.
        if let Some(lease) = terms.lease
            && (terms.term.is_none() || self.is_replicated())
        {
            let check = CheckLease { lease, commands: commands.len() as u32 };
            return Box::pin(propose_after(shard, check.into(), commands));
        }
        if let Some(holder) = terms.lock_holder {
            let check = CheckAdvisoryLocks { holder, commands: commands.len() as u32 };
            return Box::pin(propose_after(shard, check.into(), commands));
        }

        let answer_at = if terms.answers_early { terms.stage } else { Stage::Applied };
        Box::pin(async move { shard.submit_all(commands).await?.reached(answer_at).await })
    }

    fn read_barrier(&self) -> Proposed<Lsn> {
        let shard = self.clone();
        Box::pin(async move { shard.read_barrier().await })
    }
}

/// Proposes commands that apply skips if `check` fails.
async fn propose_after(
    shard: ShardHandle,
    check: Command,
    mut commands: Vec<Command>,
) -> Result<Acknowledged<Vec<Outcome>>, ProposeError> {
    commands.insert(0, check);

    let mut applied = shard.submit_all(commands).await?.await?;
    match applied.answer.remove(0) {
        Outcome::CheckLease(true) | Outcome::CheckAdvisoryLocks(true) => Ok(Acknowledged::Applied(applied)),
        Outcome::CheckAdvisoryLocks(false) => Err(ProposeError::LocksLost),
        _ => Err(ProposeError::NotLeader),
    }
}
