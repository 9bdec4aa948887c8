//! Measures how long a statement waits until the tables and views that it reads have caught up with the log. The
//! statistics of statements show this time separately, so that an operator can tell a slow query from a slow view.

use std::time::Instant;

use crate::Account;

/// Adds the time until it is dropped to [`Account::wait_time`]. So a wait also counts if a timeout ends it.
#[derive(Debug)]
pub struct WaitTimer {
    account: Option<Account>,
    started_at: Instant,
}

impl WaitTimer {
    /// Starts measuring a wait of the account that this thread works for.
    pub fn start() -> Self {
        Self { account: Account::current(), started_at: Instant::now() }
    }
}

impl Drop for WaitTimer {
    fn drop(&mut self) {
        if let Some(account) = &self.account {
            *account.0.wait_time.lock() += self.started_at.elapsed();
        }
    }
}
