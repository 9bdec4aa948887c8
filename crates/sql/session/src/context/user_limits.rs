//! Checks the statements of a session against the limits of its user, so that one user cannot take what all others
//! need. There are limits on the size and the rate of statements, on their number, and on memory and processor time.
//!
//! For example, a user may start 60 statements per minute. A session calls `count_start` for each one, which fails
//! above that rate, even if other sessions of the user have sent the earlier statements.
//!
//! The usage is therefore counted in one *account* that all sessions of the user share. It is the field `account` of
//! `ClientConnection`, the client of one session, which this file extends. That account also measures memory and
//! processor time, and interrupts running work that exceeds their limits.
//!
//! The limits are those of the user who has signed in, so `SET ROLE` does not change them. They are read again for each
//! statement, so `ALTER ROLE` also applies to open sessions.

use std::sync::Arc;
use std::time::SystemTime;

use daybook_account::{Account, Interruption, Owner, WorkKind, WorkLimits};
use daybook_auth::{Identity, Limit, RoleLimits};
use daybook_query::{SqlError, interrupted};
use daybook_text::sqlstate;

use crate::context::client_connection::ClientConnection;
use crate::context::options::SqlOptions;

/// A user without memory can still send this much, which is enough for a statement that frees some.
const SHORT_INPUT_BYTES_MAX: usize = 100;

/// The value that applies to `identity` on this server. `None` if any amount is allowed.
pub(crate) fn limit_of(identity: &Identity, limit: Limit, options: &SqlOptions) -> Option<usize> {
    limit_with_settings(&identity.limits(), limit, options)
}

fn limit_with_settings(limits: &RoleLimits, limit: Limit, options: &SqlOptions) -> Option<usize> {
    let setting = match limit {
        Limit::Statements => options.statements_per_user_max,
        Limit::Subscriptions => options.subscriptions_per_user_max,
        Limit::TemporaryBytes => options.temporary_bytes_per_user_max,
        _ => usize::MAX,
    };
    limits.with_default(limit, setting)
}

impl ClientConnection {
    pub fn limits(&self) -> RoleLimits {
        self.backend.identity.limits()
    }

    /// Opens the account that measures one statement. Its usage also counts for the user, except for an administrator.
    pub fn open_account(&self, limits: &RoleLimits) -> Account {
        let owner = Owner::Statement { pid: self.backend.pid, user: self.name().into(), socket: self.socket };
        if limits.is_administrator() {
            return Account::open(owner);
        }

        self.set_account_limits(limits);
        Account::open_for(Some(Arc::clone(&self.account)), owner)
    }

    /// Fails if the user has no memory or no processor time for more work. An idle cursor frees no memory when it is
    /// interrupted, so its user must not open more and more of them.
    pub fn check_resources(&self, limits: &RoleLimits) -> Result<(), SqlError> {
        if limits.is_administrator() {
            return Ok(());
        }

        self.set_account_limits(limits);
        if self.account.lacks_processor_time() {
            return Err(interrupted(Interruption::UserProcessorTime));
        }
        if self.account.has_memory_for(0) {
            return Ok(());
        }
        let message = format!("the open statements of user \"{}\" hold too much memory", self.name());
        let hint = format!(
            "if a statement has just failed, wait until it has stopped; otherwise close unused cursors, subscriptions and \
             prepared statements; {}",
            Limit::Memory.hint()
        );
        Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message).with_hint(hint))
    }

    /// Fails unless the user may send `bytes` of `what`, such as its query text.
    pub fn check_input(&self, what: &str, bytes: usize, limit: Limit) -> Result<(), SqlError> {
        self.refuse_suspended()?;
        let limits = self.limits();
        if let Some(max) = limits.get(limit).filter(|max| bytes > *max) {
            let message = format!("the statement has {bytes} bytes of {what}, but the limit of this user is {max}");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint(limit.hint()));
        }
        if bytes > SHORT_INPUT_BYTES_MAX { self.check_resources(&limits) } else { Ok(()) }
    }

    /// Counts the start of a statement against the rate.
    pub fn count_start(&self, limits: &RoleLimits) -> Result<(), SqlError> {
        match limits.get(Limit::Rate) {
            Some(max) if !self.account.try_start(max) => Err(self.reached(Limit::Rate, max, "statements per minute")),
            _ => Ok(()),
        }
    }

    /// Takes one of the user's places for concurrent statements or subscriptions, or fails if none is free. The running
    /// statement keeps that *permit*, in place of any earlier one, until all its threads have stopped.
    pub fn count_as(&self, kind: WorkKind, limits: &RoleLimits) -> Result<(), SqlError> {
        let (limit, what) = match kind {
            WorkKind::Statement => (Limit::Statements, "concurrent statements and cursors"),
            WorkKind::Subscription => (Limit::Subscriptions, "concurrent subscriptions"),
        };
        let max = limit_with_settings(limits, limit, &self.listing.shared.options).unwrap_or(usize::MAX);
        let permit = self.account.take_permit(kind, max).ok_or_else(|| self.reached(limit, max, what))?;
        self.running_statement()?.account.hold(permit);
        Ok(())
    }

    /// Fails for a while after a statement of an *end user* has ended the SQL process, so that it cannot do that again
    /// at once. End users are the customers of an application, who sign in with a JWT.
    fn refuse_suspended(&self) -> Result<(), SqlError> {
        let until = self.listing.shared.options.suspended_users.get(&self.account.name_hash());
        let remaining = until.and_then(|until| until.duration_since(SystemTime::now()).ok());
        let Some(remaining) = remaining.filter(|_| self.backend.identity.is_end_user()) else { return Ok(()) };

        let message = format!("user \"{}\" is suspended, because its statement has ended the SQL process", self.name());
        let hint = format!("try again in {} minutes; the server's log has the cause", remaining.as_secs().div_ceil(60));
        Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message).with_hint(hint))
    }

    /// Passes the limits on memory and time to the account of the user, which enforces them.
    fn set_account_limits(&self, limits: &RoleLimits) {
        self.account.set_limits(WorkLimits {
            bytes_max: limits.get(Limit::Memory),
            step_time_max: limits.time(Limit::StatementTime),
            processor_time_per_minute: limits.time(Limit::ProcessorTime),
        });
    }

    fn reached(&self, limit: Limit, max: usize, what: &str) -> SqlError {
        let message = format!("user \"{}\" has reached the limit of {max} {what}", self.name());
        SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message)
            .with_hint(format!("try again later; {}", limit.hint()))
    }

    fn name(&self) -> &str {
        self.backend.identity.name()
    }
}
