//! Measures one running statement for `statement_statistics`, which sums up the cost of statements for
//! `pg_stat_statements` and the metrics. `Normalized` is its text without the constants, `Category` its kind (query,
//! write, …), and its `Account` has counted its processor time and its waits.
//!
//! The clock runs only while the client waits for the statement. For example, an application can fetch 100 rows of a cursor,
//! process them for a minute, and then fetch the next ones. That minute is not a part of the statement's time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_account::Account;
use daybook_auth::Identity;
use daybook_statement::Normalized;

use crate::context::statement_statistics::{Category, Execution, Outcome, StatementStatistics};

pub(crate) struct Measurement {
    pub rows: u64,
    pub outcome: Outcome,
    statistics: Arc<StatementStatistics>,
    statement: Arc<Normalized>,
    category: Category,
    user: Identity,
    pid: i32,
    time: Duration,
    /// Set while the clock runs.
    resumed_at: Option<Instant>,
}

impl Measurement {
    pub fn start(
        statistics: Arc<StatementStatistics>,
        statement: Arc<Normalized>,
        category: Category,
        user: Identity,
        pid: i32,
    ) -> Self {
        Self {
            rows: 0,
            outcome: Outcome::Succeeded,
            statistics,
            statement,
            category,
            user,
            pid,
            time: Duration::ZERO,
            resumed_at: Some(Instant::now()),
        }
    }

    pub fn resume(&mut self) {
        self.resumed_at.get_or_insert_with(Instant::now);
    }

    pub fn pause(&mut self) {
        self.time += self.resumed_at.take().map_or(Duration::ZERO, |resumed_at| resumed_at.elapsed());
    }

    /// Adds the statement to the statistics. If its clock still runs, it was dropped in the middle of its work.
    pub fn finish(mut self, account: &Account) {
        if self.resumed_at.is_some() && self.outcome == Outcome::Succeeded {
            self.outcome = Outcome::Failed(None);
        }
        self.pause();

        self.statistics.record(&Execution {
            statement: &self.statement,
            category: self.category,
            user: &self.user,
            pid: self.pid,
            time: self.time,
            processor_time: account.sampled_processor_time(),
            // Several scans can wait at the same time.
            wait_time: account.wait_time().min(self.time),
            rows: self.rows,
            outcome: self.outcome,
        });
    }
}

impl std::fmt::Debug for Measurement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Measurement").field("time", &self.time).field("rows", &self.rows).finish_non_exhaustive()
    }
}
