//! Who is connected to a session: the user who has signed in, the roles that it has taken, and its account of memory
//! and processor time. Opening a [`ClientConnection`] also lists the session in `pg_stat_activity`. `user_limits.rs`
//! checks the limits of the user.

use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::sync::Arc;

use daybook_account::UserAccount;
use daybook_auth::Identity;
use daybook_query::SqlError;

use crate::context::backend::Backend;
use crate::context::engine_context::EngineContext;
use crate::context::running_statement::RunningStatement;

/// The client of a session. Its current rights are in `Privileges`, because SET ROLE changes them.
pub(crate) struct ClientConnection {
    pub user: String,
    pub database: String,
    /// The identity for each value that the setting `role` has had.
    pub roles: BTreeMap<String, Identity>,
    /// Shared by all sessions of the user who has signed in.
    pub account: Arc<UserAccount>,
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
            account: shared.backends.users.of(identity.name()),
            backend: shared.backends.open(pid, identity, user, database),
            listing: Arc::new(Listing { shared: Arc::clone(shared), pid }),
            socket: None,
        }
    }

    pub fn running_statement(&self) -> Result<Arc<RunningStatement>, SqlError> {
        self.backend.activity.lock().statement.upgrade().ok_or_else(|| SqlError::internal("no statement is running"))
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.shared.backends.by_pid.lock().remove(&self.pid);
    }
}
