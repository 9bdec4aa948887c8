//! `ShardClient`, the interface through which SQL and access control use a shard.
//!
//! SQL runs in a child process, so it cannot hold a `ShardHandle`, which points into the memory of the node. A client
//! has a `ShardConnection` instead. That is the handle itself within the node, and a socket in the child.
//!
//! It has metadata, the applied LSN, the reads in `client/query.rs`, and proposals. Every call sees all writes that this
//! member acknowledged before it, wherever the caller runs.
//!
//! A *shard* is a replicated log with the state that is derived from it, and *apply* executes its committed entries.
//! `leads`, `serves_stale_reads` and other methods that this file calls without defining them are generated in
//! `client/query.rs`.

mod local;
mod query;

use std::fmt::Debug;
use std::sync::Arc;

use daybook_catalog::{Catalog, MemberRoles};
use daybook_command::{Acknowledged, Applied, Command, LeaseId, LockHolder, Outcome, Proposable, ProposeError, Stage};
use daybook_state::access::AccessState;
use daybook_state::definition::{Definitions, SinkRequests};
use daybook_types::{Lsn, NodeId, SendSync, ShardId, Term, TopicId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub use self::query::{Answer, Query, QueryError};
use crate::{Cut, Erasures, HeldLease, Proposed, ShardHandle};

/// How a [`ShardClient`] reaches its shard. Methods mean the same as those of [`ShardHandle`] with the same name.
pub trait ShardConnection: Debug + Send + Sync {
    fn id(&self) -> ShardId;
    fn catalog(&self) -> Arc<Catalog>;
    fn access(&self) -> Arc<AccessState>;
    fn watch_access(&self) -> watch::Receiver<Arc<AccessState>>;
    fn definitions(&self) -> Arc<Definitions>;
    fn watch_definitions(&self) -> watch::Receiver<Arc<Definitions>>;
    fn erasures(&self) -> Arc<Erasures>;
    fn watch_erasures(&self) -> watch::Receiver<Arc<Erasures>>;
    fn watch_sink_requests(&self) -> watch::Receiver<Arc<SinkRequests>>;
    fn member_roles(&self) -> Arc<MemberRoles>;
    fn is_outdated(&self) -> bool;
    fn applied(&self) -> Lsn;
    fn watch_applied(&self) -> watch::Receiver<Lsn>;
    /// Like `watch_applied`, but may omit an entry that changes neither `topics`, nor metadata, nor the start of a
    /// partition. The topics of the last call apply to all receivers.
    fn watch_topics(&self, _topics: &[TopicId]) -> watch::Receiver<Lsn> {
        self.watch_applied()
    }
    /// False only if no entry after `lsn` has changed `topic`. Does not block.
    fn may_have_changed(&self, _topic: TopicId, lsn: Lsn) -> bool {
        self.applied() > lsn
    }
    /// Increases after the start of any partition has moved.
    fn trim_count(&self) -> u64;
    /// Blocks until the answer is there.
    fn query(&self, query: Query) -> Answer;
    fn send_proposal(&self, commands: Vec<Command>, terms: ProposalTerms) -> Proposed<Acknowledged<Vec<Outcome>>>;
    fn read_barrier(&self) -> Proposed<Lsn>;
}

/// The conditions under which a proposal of a [`ShardClient`] is made and answered.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ProposalTerms {
    /// If set, the proposal is refused in any other Raft term.
    term: Option<Term>,
    /// If set, apply skips the proposal after this lease has ended. A *lease* is the right of one member to run a sink
    /// or similar work.
    lease: Option<LeaseId>,
    /// If set, apply skips the proposal after this session has lost its advisory locks.
    lock_holder: Option<LockHolder>,
    stage: Stage,
    /// Whether to answer at `stage` if that is before apply. The *stage* says how far a write must have come, from
    /// accepted in memory to applied.
    answers_early: bool,
}

/// Reads from one shard and proposes to it. Clones are cheap.
#[derive(Clone, Debug, SendSync)]
pub struct ShardClient {
    connection: Arc<dyn ShardConnection>,
    terms: ProposalTerms,
    lease: Option<HeldLease>,
}

impl From<ShardHandle> for ShardClient {
    fn from(shard: ShardHandle) -> Self {
        Self::new(Arc::new(shard))
    }
}

impl std::ops::Deref for ShardClient {
    type Target = dyn ShardConnection;

    fn deref(&self) -> &Self::Target {
        &*self.connection
    }
}

impl ShardClient {
    pub fn new(connection: Arc<dyn ShardConnection>) -> Self {
        let terms =
            ProposalTerms { term: None, lease: None, lock_holder: None, stage: Stage::Applied, answers_early: false };
        Self { connection, terms, lease: None }
    }

    /// See [`ShardHandle::wait_applied`].
    pub async fn wait_applied(&self, lsn: Lsn) {
        if self.applied() < lsn && self.watch_applied().wait_for(|applied| *applied >= lsn).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// See [`ShardHandle::cut_of`].
    pub fn cut_of(&self, topics: &[TopicId]) -> Cut {
        self.cut_of_topics(topics.to_vec())
    }

    /// All members. Empty on a node that no other node has ever joined.
    pub fn member_nodes(&self) -> Vec<NodeId> {
        self.member_roles().nodes().collect()
    }

    pub fn is_replicated(&self) -> bool {
        self.member_roles().nodes().next().is_some()
    }

    /// Whether the shard is replicated and this node does not lead it.
    pub fn follows(&self) -> bool {
        self.is_replicated() && self.leads().is_none()
    }

    /// See [`ShardHandle::catch_up`].
    pub async fn catch_up(&self) -> Result<(), ProposeError> {
        if self.is_replicated() {
            self.read_barrier().await?;
        }
        Ok(())
    }

    /// See [`ShardHandle::catch_up_for_read`].
    pub async fn catch_up_for_read(&self) -> Result<(), ProposeError> {
        // Only a member outside the primary region reads without asking the leader. `serves_stale_reads` is a request
        // to the node, whereas the roles are cached. So a cluster in one region avoids that request.
        let roles = self.member_roles();
        let has_regions = roles.nodes().any(|node| roles.region(node) != roles.primary_region());
        if has_regions && self.serves_stale_reads() { Ok(()) } else { self.catch_up().await }
    }

    /// See [`ShardHandle::catch_up_unless_cut_off`].
    pub async fn catch_up_unless_cut_off(&self) -> Result<(), ProposeError> {
        if self.serves_without_leader() { Ok(()) } else { self.catch_up().await }
    }

    /// See [`ShardHandle::fenced`].
    pub fn fenced(&self, term: Term) -> Self {
        Self { terms: ProposalTerms { term: Some(term), ..self.terms }, ..self.clone() }
    }

    /// A client whose proposals fail with `NotLeader` after `lease` has ended.
    pub fn under(&self, lease: &HeldLease) -> Self {
        let terms = ProposalTerms { term: lease.term, lease: Some(lease.id), ..self.terms };
        Self { terms, lease: Some(lease.clone()), ..self.clone() }
    }

    /// A client whose proposals fail with `LocksLost` unless `holder` still has its advisory locks when they are applied.
    pub fn holding(&self, holder: Option<LockHolder>) -> Self {
        Self { terms: ProposalTerms { lock_holder: holder, ..self.terms }, ..self.clone() }
    }

    /// Whether the lease of [`Self::under`] is known to have ended.
    pub fn has_lost_lease(&self) -> bool {
        let has_ended = |term| self.leads().is_none_or(|leadership| leadership.term != term);
        self.lease.as_ref().is_some_and(|lease| lease.is_lost() || lease.term.is_some_and(has_ended))
    }

    /// A client whose proposals also reach `stage` before they are answered.
    pub fn acknowledging(&self, stage: Stage) -> Self {
        Self { terms: ProposalTerms { stage, ..self.terms }, ..self.clone() }
    }

    /// Appends a command to the log and waits until it is applied. A refusal by apply is part of the answer.
    ///
    /// # Errors
    /// After `Unknown` the command may have been applied. After any other error it was not.
    pub async fn propose<C: Proposable>(&self, command: C) -> Result<Applied<C::Answer>, ProposeError> {
        only_answer::<C>(self.apply(vec![command.into()]).await?)
    }

    /// Like [`Self::propose`], for commands that become visible together at one LSN. Returns one answer per command.
    pub async fn propose_all<C: Proposable>(&self, commands: Vec<C>) -> Result<Vec<C::Answer>, ProposeError> {
        Ok(self.propose_entry(commands).await?.answer)
    }

    /// Like [`Self::propose_all`], and also returns that LSN.
    pub async fn propose_entry<C: Proposable>(
        &self,
        commands: Vec<C>,
    ) -> Result<Applied<Vec<C::Answer>>, ProposeError> {
        let Applied { lsn, stage, answer } = self.apply(commands.into_iter().map(Into::into).collect()).await?;
        let answer = answer.into_iter().map(C::answer).collect::<Option<_>>().ok_or(ProposeError::Unknown)?;
        Ok(Applied { lsn, stage, answer })
    }

    /// Like [`Self::propose`], but returns `None` as soon as the command reaches a `stage` before apply.
    pub async fn propose_until<C: Proposable>(
        &self,
        command: C,
        stage: Stage,
    ) -> Result<Option<Applied<C::Answer>>, ProposeError> {
        let terms = ProposalTerms { stage, answers_early: true, ..self.terms };
        match self.send(vec![command.into()], terms).await? {
            Acknowledged::Early(_) => Ok(None),
            Acknowledged::Applied(applied) => only_answer::<C>(applied).map(Some),
        }
    }

    async fn send(
        &self,
        commands: Vec<Command>,
        terms: ProposalTerms,
    ) -> Result<Acknowledged<Vec<Outcome>>, ProposeError> {
        let propose = || self.send_proposal(commands, terms);
        match &self.lease {
            Some(lease) => lease.propose_in_order(propose).await,
            None => propose().await,
        }
    }

    async fn apply(&self, commands: Vec<Command>) -> Result<Applied, ProposeError> {
        match self.send(commands, self.terms).await? {
            Acknowledged::Applied(applied) => Ok(applied),
            Acknowledged::Early(_) => Err(ProposeError::Unknown),
        }
    }
}

fn only_answer<C: Proposable>(Applied { lsn, stage, mut answer }: Applied) -> Result<Applied<C::Answer>, ProposeError> {
    let answer = answer.pop().and_then(C::answer).ok_or(ProposeError::Unknown)?;
    Ok(Applied { lsn, stage, answer })
}
