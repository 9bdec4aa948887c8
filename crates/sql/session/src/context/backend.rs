//! What other sessions can see of a session and do to it. PostgreSQL calls this a backend.
//!
//! Each session has a [`Backend`] with its process id, its user and its current statement. `pg_stat_activity` lists
//! these, and cancel requests and `pg_terminate_backend` use them to interrupt the session from another task.
//!
//! A statement's `account` counts its memory and time, and interrupting it stops all tasks of that statement.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use daybook_account::{Interruption, UserAccounts};
use daybook_auth::Identity;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::context::running_statement::RunningStatement;
use crate::context::transaction_state::TransactionState;

/// The length of a name in PostgreSQL.
const APPLICATION_BYTES_MAX: usize = 63;

/// The open sessions of a node.
#[derive(Default)]
pub(crate) struct Backends {
    pub by_pid: Mutex<BTreeMap<i32, Arc<Backend>>>,
    pub users: UserAccounts,
}

/// Cancels or terminates a session from another task.
#[derive(Debug)]
pub struct Backend {
    pub(crate) pid: i32,
    pub(crate) identity: Identity,
    pub(crate) user: Arc<str>,
    pub(crate) database: String,
    pub(crate) started: SystemTime,
    pub(crate) activity: Mutex<Activity>,
    is_terminated: watch::Sender<bool>,
}

/// The columns of `pg_stat_activity` that change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    pub application: String,
    pub state: &'static str,
    pub state_change: Option<SystemTime>,
    pub transaction_start: Option<SystemTime>,
    pub query_start: Option<SystemTime>,
    /// The last one, if the session is idle.
    pub query: Arc<str>,
    pub statement: Weak<RunningStatement>,
}

impl Backends {
    pub fn open(&self, pid: i32, identity: Identity, user: &str, database: &str) -> Arc<Backend> {
        let backend = Arc::new(Backend {
            pid,
            user: user.into(),
            database: database.to_owned(),
            started: SystemTime::now(),
            activity: Mutex::default(),
            identity,
            is_terminated: watch::Sender::new(false),
        });

        backend.set_idle(TransactionState::Idle);
        self.by_pid.lock().insert(pid, Arc::clone(&backend));
        backend
    }
}

impl Backend {
    /// Ends the running statement, if there is one.
    pub fn cancel(&self) {
        self.signal(Interruption::Cancelled);
    }

    /// Ends the running statement and all later ones. The protocol then closes the connection.
    pub fn terminate(&self) {
        self.signal(Interruption::Terminated);
    }

    /// A receiver that is notified at each cancellation. Its value is whether the session was terminated.
    pub fn signals(&self) -> watch::Receiver<bool> {
        self.is_terminated.subscribe()
    }

    /// Whether `caller` may see the statements of this session.
    pub(crate) fn is_visible_to(&self, caller: &Identity) -> bool {
        caller.name() == self.identity.name() || caller.is_administrator()
    }

    pub(crate) fn set_application(&self, name: &str) {
        self.activity.lock().application = name[..name.floor_char_boundary(APPLICATION_BYTES_MAX)].to_owned();
    }

    pub(crate) fn set_active(&self, statement: &Arc<RunningStatement>) {
        let mut activity = self.activity.lock();
        if activity.statement.as_ptr() == Arc::as_ptr(statement) {
            return;
        }

        let now = Some(SystemTime::now());
        activity.state = "active";
        activity.state_change = now;
        activity.query_start = now;
        activity.transaction_start = activity.transaction_start.or(now);
        activity.query = Arc::clone(&statement.text);
        activity.statement = Arc::downgrade(statement);

        if *self.is_terminated.borrow() {
            statement.account.interrupt(Interruption::Terminated);
        }
    }

    pub(crate) fn set_idle(&self, transaction: TransactionState) {
        let mut activity = self.activity.lock();
        activity.state = match transaction {
            TransactionState::Idle => "idle",
            TransactionState::Open => "idle in transaction",
            TransactionState::Failed => "idle in transaction (aborted)",
        };
        activity.transaction_start.take_if(|_| transaction == TransactionState::Idle);
        activity.state_change = Some(SystemTime::now());
        activity.statement = Weak::new();
    }

    fn signal(&self, reason: Interruption) {
        // The lock keeps the next statement from starting between the two steps.
        let activity = self.activity.lock();
        self.is_terminated.send_modify(|is_terminated| *is_terminated |= reason == Interruption::Terminated);
        if let Some(statement) = activity.statement.upgrade() {
            statement.account.interrupt(reason);
        }
    }
}
