//! The task that renews and releases the advisory locks of a session, and that ends the session if they can have expired.
//!
//! The log gives locks to a session only for a limited time, so that the locks of a crashed member become free. A
//! session that cannot renew them, for example without a leader, must end before another session can get them.
//!
//! The *command* `HoldAdvisoryLocks` lists all locks that the session wants to hold, with a version that grows with
//! each change. Proposing it again to the replicated log (through `ShardClient`) renews them, and proposing a shorter
//! list releases the others.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{ADVISORY_LOCK_EXPIRY_MS, AdvisoryLockRefusal, Applied, HoldAdvisoryLocks, ProposeError};
use daybook_handle::ShardClient;
use daybook_types::Lsn;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::context::backend::Backend;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// A session ends this long after its last confirmed renewal. That is well before another one can take its locks.
const UNCONFIRMED_MAX: Duration = Duration::from_millis(ADVISORY_LOCK_EXPIRY_MS * 2 / 3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The session's end of the task.
pub(super) struct Renewal {
    wanted: watch::Sender<Option<Wanted>>,
    confirmed_version: watch::Receiver<u64>,
}

#[derive(Clone)]
struct Wanted {
    command: HoldAdvisoryLocks,
    /// When the session proposed the command, if the log has already granted it.
    granted_at: Option<Instant>,
}

pub(super) struct Confirmation {
    version: u64,
    confirmed_version: watch::Receiver<u64>,
}

impl Renewal {
    /// The task does nothing until it gets a command.
    pub fn start(shard: ShardClient, backend: Arc<Backend>) -> Self {
        let (wanted, commands) = watch::channel(None);
        let (confirmations, confirmed_version) = watch::channel(0);
        tokio::spawn(async move {
            if let Err(cause) = renew(&shard, commands, confirmations).await {
                tracing::warn!(pid = backend.pid, %cause, "ending a session that cannot renew its advisory locks");
                backend.terminate();
            }
        });
        Self { wanted, confirmed_version }
    }

    /// Renews `command` from now on. The session has proposed it at `granted_at`.
    pub fn keep_granted(&self, command: HoldAdvisoryLocks, granted_at: Instant) {
        self.wanted.send_replace(Some(Wanted { command, granted_at: Some(granted_at) }));
    }

    /// Proposes `command` at once, and then renews it. If it has no locks, the task ends after it.
    pub fn replace(&self, command: HoldAdvisoryLocks) -> Confirmation {
        let version = command.holder.version;
        self.wanted.send_replace(Some(Wanted { command, granted_at: None }));
        Confirmation { version, confirmed_version: self.confirmed_version.clone() }
    }
}

impl Confirmation {
    /// Waits until the log has confirmed the command, or until the task has ended.
    pub async fn wait(mut self) {
        let version = self.version;
        let _ = self.confirmed_version.wait_for(|confirmed| *confirmed >= version).await;
    }
}

/// Repeats `command` until a leader answers it, or until `deadline`.
pub(super) async fn propose_until(
    shard: &ShardClient,
    command: &HoldAdvisoryLocks,
    deadline: Instant,
) -> Result<Applied<Result<Lsn, AdvisoryLockRefusal>>, ProposeError> {
    loop {
        match timeout_at(deadline, shard.propose(command.clone())).await {
            Ok(Err(ProposeError::Unknown | ProposeError::NotLeader)) if Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await;
            }
            Ok(applied) => return applied,
            Err(_) => return Err(ProposeError::Unknown),
        }
    }
}

/// Returns when the session has released its last lock. Fails with the cause if it can have lost a lock that it still uses.
async fn renew(
    shard: &ShardClient,
    mut commands: watch::Receiver<Option<Wanted>>,
    confirmations: watch::Sender<u64>,
) -> Result<(), String> {
    let mut confirmed_at = Instant::now();
    loop {
        let is_changed = match timeout(RENEWAL_INTERVAL, commands.changed()).await {
            Ok(Ok(())) => true,
            Ok(Err(_)) => return Ok(()),
            Err(_) => false,
        };
        let Some(Wanted { command, granted_at }) = commands.borrow_and_update().clone() else { continue };
        if let Some(granted_at) = granted_at.filter(|_| is_changed) {
            confirmed_at = confirmed_at.max(granted_at);
            confirmations.send_replace(command.holder.version);
            continue;
        }

        let asked_at = Instant::now();
        let answer = propose_until(shard, &command, confirmed_at + UNCONFIRMED_MAX).await;
        let cause = match answer.map(|applied| applied.answer) {
            _ if command.locks.is_empty() => return Ok(()),
            Ok(Ok(_)) => {
                confirmed_at = asked_at;
                confirmations.send_replace(command.holder.version);
                continue;
            }
            // A full disk, for example, can end before the locks expire.
            Err(_) if confirmed_at.elapsed() < UNCONFIRMED_MAX - RENEWAL_INTERVAL => continue,
            Ok(Err(refusal)) => refusal.to_string(),
            Err(error) => error.to_string(),
        };

        let is_released = commands.borrow().as_ref().is_some_and(|wanted| wanted.command.locks.is_empty());
        return if is_released { Ok(()) } else { Err(cause) };
    }
}
