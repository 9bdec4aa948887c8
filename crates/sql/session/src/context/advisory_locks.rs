//! The advisory locks of one session. As in PostgreSQL, an application takes them with `pg_advisory_lock`, for example
//! so that only one migration tool runs at a time.
//!
//! A lock must exclude the sessions of all members, so the log stores it. This file counts how often the session has taken
//! each lock, and tells the log only when the set of locks changes. For example, `pg_advisory_lock(7)` twice and
//! `pg_advisory_unlock(7)` twice write two entries.
//!
//! Each command has the whole set and a version. So a command without an answer can be repeated, and a later one corrects
//! the effect of a request that was cancelled.
//!
//! The log knows the session as a *holder*, with a random id. A holder expires unless it is renewed (`renewal.rs`).
//!
//! Invariant: while the holder exists in the log, it has at least the locks that are counted here.
//!
//! A *member* is a node of the cluster. `ShardClient` proposes commands to the log, and `Backend` is this session's
//! entry in the list of sessions, through which it can be terminated. A `Renewal` is the background task that keeps a
//! holder alive and sends its releases.

mod renewal;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{AdvisoryLock, AdvisoryLockRefusal, HoldAdvisoryLocks, LockHolder, ProposeError};
use daybook_handle::ShardClient;
use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_types::Lsn;
use tokio::time::Instant;

use self::renewal::{Renewal, propose_until};
use crate::context::backend::Backend;
use crate::context::define_error::propose;

/// How long a statement waits for a leader to confirm a lock or its release.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(8);

/// When a lock ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockScope {
    Session,
    Transaction,
}

/// What a function for advisory locks does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LockAction {
    Wait(LockScope),
    Try(LockScope),
    Unlock,
    UnlockAll,
    /// Only waits. The holder of a lock does that to notice the end of its session at once.
    Sleep(Duration),
}

/// One call of such a function.
#[derive(Debug)]
pub(crate) struct LockCall {
    pub function: &'static str,
    pub action: LockAction,
    /// `None` if the function has no arguments, or if one is NULL.
    pub lock: Option<AdvisoryLock>,
}

/// Dropping it releases all locks.
pub(crate) struct AdvisoryLocks {
    shard: ShardClient,
    backend: Arc<Backend>,
    /// The locks that last until they are released, each with how often it was taken and not yet released.
    of_session: BTreeMap<AdvisoryLock, u64>,
    /// The locks that end with the transaction, in the order in which they were taken.
    of_transaction: Vec<AdvisoryLock>,
    /// Set while the session holds a lock, or asks for one.
    claim: Option<Claim>,
    /// The last release, until [`Self::confirm_release`] has waited for it.
    release: Option<renewal::Confirmation>,
}

struct Claim {
    /// The last command that was made for this holder.
    command: HoldAdvisoryLocks,
    /// The entry that has granted the last lock.
    granted_at: Option<Lsn>,
    renewal: Renewal,
}

/// Takes back a request when it is dropped, unless its lock is counted by then. A cancelled request can still be granted.
struct Request<'a>(&'a mut AdvisoryLocks);

impl AdvisoryLocks {
    pub fn new(shard: ShardClient, backend: Arc<Backend>) -> Self {
        Self { shard, backend, of_session: BTreeMap::new(), of_transaction: Vec::new(), claim: None, release: None }
    }

    /// What the writes of the session must be checked against. `None` if it has no lock.
    pub fn holder(&self) -> Option<LockHolder> {
        self.claim.as_ref().map(|claim| claim.command.holder)
    }

    /// The entry that has granted the last lock.
    pub fn granted_at(&self) -> Option<Lsn> {
        self.claim.as_ref()?.granted_at
    }

    /// Whether [`Self::try_take`] would fail, as far as this member knows. It does not write to the log.
    pub fn is_taken(&self, lock: AdvisoryLock) -> bool {
        !self.all().contains(&lock) && self.shard.is_advisory_lock_taken(lock, self.holder().map_or(0, |own| own.id))
    }

    /// Returns false if another session holds a lock that conflicts with `lock`. Cancel-safe.
    pub async fn try_take(&mut self, lock: AdvisoryLock, scope: LockScope) -> Result<bool, SqlError> {
        let request = Request(self);
        if !request.0.all().contains(&lock) && !request.0.ask_log(lock).await? {
            return Ok(false);
        }

        match scope {
            LockScope::Session => *request.0.of_session.entry(lock).or_default() += 1,
            LockScope::Transaction if request.0.of_transaction.contains(&lock) => {}
            LockScope::Transaction => request.0.of_transaction.push(lock),
        }
        Ok(true)
    }

    /// Undoes one [`Self::try_take`] for the session. Returns false if none is left to undo.
    pub fn release(&mut self, lock: AdvisoryLock) -> bool {
        let Some(count) = self.of_session.get_mut(&lock) else { return false };
        *count -= 1;
        if *count == 0 {
            self.of_session.remove(&lock);
            self.publish();
        }
        true
    }

    pub fn release_of_session(&mut self) {
        self.of_session.clear();
        self.publish();
    }

    /// How many locks the transaction has.
    pub fn savepoint(&self) -> usize {
        self.of_transaction.len()
    }

    /// Releases the locks that the transaction has taken after `savepoint`.
    pub fn roll_back(&mut self, savepoint: usize) {
        self.of_transaction.truncate(savepoint);
        self.publish();
    }

    pub fn end_transaction(&mut self) {
        self.roll_back(0);
    }

    /// Waits until other sessions can take the locks that were released. Without a leader, they expire instead.
    pub async fn confirm_release(&mut self) {
        if let Some(release) = self.release.take() {
            let _ = Box::pin(tokio::time::timeout(CONFIRMATION_WAIT_MAX, release.wait())).await;
        }
    }

    fn all(&self) -> BTreeSet<AdvisoryLock> {
        self.of_session.keys().chain(&self.of_transaction).copied().collect()
    }

    /// Proposes the present locks together with `lock`.
    async fn ask_log(&mut self, lock: AdvisoryLock) -> Result<bool, SqlError> {
        let mut locks = self.all();
        locks.insert(lock);
        let claim = self.claim.get_or_insert_with(|| Claim::new(&self.shard, &self.backend));
        claim.command.holder.version += 1;
        claim.command.locks = Vec::from_iter(locks);

        let asked_at = Instant::now();
        let applied = propose_until(&self.shard, &claim.command, asked_at + CONFIRMATION_WAIT_MAX).await;
        match applied.map(|applied| applied.answer.map(|since| (applied.lsn, since))) {
            Ok(Ok((lsn, since))) => {
                claim.granted_at = Some(lsn);
                claim.command.holder.since = Some(since);
                claim.renewal.keep_granted(claim.command.clone(), asked_at);
                Ok(true)
            }
            Ok(Err(AdvisoryLockRefusal::Taken)) => Ok(false),
            Ok(Err(refusal @ AdvisoryLockRefusal::Expired)) => {
                // The session has lost its earlier locks, although its client still relies on them. So it must end.
                self.backend.terminate();
                Err(SqlError::new(sqlstate::ADMIN_SHUTDOWN, refusal.to_string()))
            }
            Ok(Err(refusal)) => Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, refusal.to_string())
                .with_hint("release other locks first; pg_locks lists them")),
            Err(ProposeError::Unknown | ProposeError::NotLeader) => {
                Err(SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "no leader has confirmed the advisory lock")
                    .with_hint("see daybook cluster status, then try again"))
            }
            Err(error) => Err(propose(&error)),
        }
    }

    /// Tells the log if the last command has locks that are not counted here.
    fn publish(&mut self) {
        let Some(mut claim) = self.claim.take() else { return };
        let locks = Vec::from_iter(self.all());
        if locks != claim.command.locks {
            claim.command.holder.version += 1;
            claim.command.locks = locks;
            self.release = Some(claim.renewal.replace(claim.command.clone()));
        }
        self.claim = Some(claim).filter(|claim| !claim.command.locks.is_empty());
    }
}

impl Claim {
    fn new(shard: &ShardClient, backend: &Arc<Backend>) -> Self {
        // Each half of a random UUID has a few constant bits, at different positions. Their XOR has 64 random bits.
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        let command = HoldAdvisoryLocks {
            holder: LockHolder { id: high ^ low, since: None, version: 0 },
            node: shard.node(),
            pid: backend.pid,
            user: backend.identity.name().to_owned(),
            locks: Vec::new(),
        };
        Self { command, granted_at: None, renewal: Renewal::start(shard.clone(), Arc::clone(backend)) }
    }
}

impl Drop for AdvisoryLocks {
    fn drop(&mut self) {
        self.of_transaction.clear();
        self.release_of_session();
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        self.0.publish();
    }
}
