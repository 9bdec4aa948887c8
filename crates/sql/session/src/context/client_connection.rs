//! The client of a session: who it is, and which of its limits a statement counts against.

use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::sync::Arc;

use daybook_auth::Identity;
use daybook_query::SqlError;
use daybook_text::sqlstate;

use crate::context::backend::{Backend, Quota};
use crate::context::engine_context::EngineContext;
use crate::context::running_statement::RunningStatement;

/// The client of a session. Its current rights are in `Privileges`, because SET ROLE changes them.
pub(crate) struct ClientConnection {
    pub user: String,
    pub database: String,
    /// The identity for each value that the setting `role` has had.
    pub roles: BTreeMap<String, Identity>,
    pub backend: Arc<Backend>,
    pub listing: Arc<Listing>,
    pub socket: Option<RawFd>,
}

/// Removes a backend from the open sessions when it is dropped. A subscription can keep it after its session has ended.
pub(crate) struct Listing {
    pub shared: Arc<EngineContext>,
    pub pid: i32,
}

impl ClientConnection {
    /// Assigns a process id, and lists the client among the open sessions.
    pub fn open(shared: &Arc<EngineContext>, identity: Identity, user: &str, database: &str) -> Self {
        let pid = shared.next_process();
        Self {
            user: user.to_owned(),
            database: database.to_owned(),
            roles: BTreeMap::new(),
            backend: shared.backends.open(pid, identity, user, database, &shared.options),
            listing: Arc::new(Listing { shared: Arc::clone(shared), pid }),
            socket: None,
        }
    }

    /// An idle cursor frees no memory when it is interrupted, so its user must not open more and more of them.
    pub fn check_held_memory(&self) -> Result<(), SqlError> {
        let identity = &self.backend.identity;
        if !daybook_account::holds_too_much(identity.name()) || identity.is_administrator() {
            return Ok(());
        }

        let message = format!("the open statements of user \"{}\" hold too much memory", identity.name());
        Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message)
            .with_hint("close unused cursors, wait until a statement has ended, or raise sql.memory_bytes_max"))
    }

    pub fn running_statement(&self) -> Result<Arc<RunningStatement>, SqlError> {
        self.backend.activity.lock().statement.upgrade().ok_or_else(|| SqlError::internal("no statement is running"))
    }

    /// Counts the running statement against only this quota, until all its threads have stopped.
    pub fn count_against(&self, quota: &Quota) -> Result<(), SqlError> {
        let identity = &self.backend.identity;
        if !identity.is_administrator() {
            self.running_statement()?.account.hold(quota.take(identity.name())?);
        }
        Ok(())
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.shared.backends.by_pid.lock().remove(&self.pid);
    }
}
