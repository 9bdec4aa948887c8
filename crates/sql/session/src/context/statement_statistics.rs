//! What the finished statements of this member have cost: the entries of `pg_stat_statements`, the log of slow
//! statements, and the histogram of durations. Statements are grouped by their text without constants, so no value of a
//! row is kept.
//!
//! Any user can send endless different statements. So the number of entries is limited, and a full table removes
//! entries of the user who has the most. *End users* are the customers of an application, who sign in with a JWT. They
//! have a table of their own, in which they are grouped by their roles.

use std::borrow::Cow;
use std::time::{Duration, SystemTime};

use daybook_auth::Identity;
use daybook_statement::{CursorStatement, Kind, Normalized};
use hashbrown::HashMap;
use metrics::{Histogram, histogram};
use parking_lot::Mutex;

/// The default of PostgreSQL's `pg_stat_statements.max`. The text of an entry has at most 4 KiB.
const ENTRIES_MAX: usize = 5000;
const END_USER_ENTRIES_MAX: usize = 1000;
/// A full table removes one in this many of a user's entries at once, so that new entries have time to show their cost.
const EVICTION_DIVISOR: usize = 20;
/// The groups of a JWT count as roles, and can be many.
const ROLES_BYTES_MAX: usize = 256;

pub(crate) struct StatementStatistics {
    of_users: Mutex<Entries>,
    of_end_users: Mutex<Entries>,
    /// One histogram of durations for each [`Category`].
    durations: [Histogram; 5],
    log_min_duration: Option<Duration>,
}

/// The label `kind` of the histogram.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Category {
    Query,
    Write,
    Copy,
    Transaction,
    Other,
}

/// One finished statement.
pub(crate) struct Execution<'a> {
    pub statement: &'a Normalized,
    pub category: Category,
    pub user: &'a Identity,
    pub pid: i32,
    pub time: Duration,
    pub processor_time: Duration,
    pub wait_time: Duration,
    pub rows: u64,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Succeeded,
    /// With its SQLSTATE. That is unknown if the protocol has ended the statement, for example after a disconnect.
    Failed(Option<&'static str>),
}

/// The sums of one statement of one user.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub id: i64,
    pub text: String,
    pub since: SystemTime,
    pub calls: u64,
    pub errors: u64,
    pub rows: u64,
    pub total_time: Duration,
    pub min_time: Duration,
    pub max_time: Duration,
    pub processor_time: Duration,
    pub wait_time: Duration,
    /// The sum of the squared differences from the mean in milliseconds, as in Welford's algorithm.
    squared_deviations: f64,
}

/// An entry with its user, or with the roles of its end users.
pub(crate) struct ListedEntry {
    pub user: String,
    pub is_of_end_users: bool,
    pub entry: Entry,
}

#[derive(Default)]
struct Entries {
    by_user: HashMap<String, HashMap<i64, Entry>>,
    count: usize,
}

impl StatementStatistics {
    pub fn new(log_min_duration: Option<Duration>) -> Self {
        let kinds = ["query", "write", "copy", "transaction", "other"];
        let durations = kinds.map(|kind| histogram!("daybook_sql_statement_seconds", "kind" => kind));
        Self { of_users: Mutex::default(), of_end_users: Mutex::default(), durations, log_min_duration }
    }

    pub fn record(&self, execution: &Execution<'_>) {
        let (user, entries, entries_max) = if execution.user.is_end_user() {
            (Cow::Owned(roles_of(execution.user)), &self.of_end_users, END_USER_ENTRIES_MAX)
        } else {
            (Cow::Borrowed(execution.user.current_user()), &self.of_users, ENTRIES_MAX)
        };

        daybook_account::for_all_users(|| {
            entries.lock().add(&user, execution, entries_max);
            self.durations[execution.category as usize].record(execution.time.as_secs_f64());
        });
        if self.log_min_duration.is_some_and(|min| execution.time >= min) {
            log_slow(&user, execution);
        }
    }

    /// An administrator sees all entries, and a user its own. An end user sees none, because each has the work of others.
    pub fn visible_to(&self, caller: &Identity) -> Vec<ListedEntry> {
        if caller.is_administrator() {
            let mut listed = self.of_users.lock().list(false, |_| true);
            listed.extend(self.of_end_users.lock().list(true, |_| true));
            return listed;
        }
        if caller.is_end_user() {
            return Vec::new();
        }
        self.of_users.lock().list(false, |user| user == caller.current_user())
    }

    pub fn reset(&self) {
        *self.of_users.lock() = Entries::default();
        *self.of_end_users.lock() = Entries::default();
    }
}

impl Category {
    pub fn of(kind: &Kind) -> Self {
        match kind {
            Kind::Query(_) | Kind::Shaped(_) | Kind::Cursor(CursorStatement::Declare { .. }) => Self::Query,
            Kind::Write(_) | Kind::Merge(_) | Kind::Truncate(_) => Self::Write,
            Kind::Copy(_) | Kind::CopyIn(..) => Self::Copy,
            Kind::Transaction(_) => Self::Transaction,
            _ => Self::Other,
        }
    }
}

impl Entries {
    fn add(&mut self, user: &str, execution: &Execution<'_>, entries_max: usize) {
        let id = execution.statement.id;
        if let Some(entry) = self.by_user.get_mut(user).and_then(|entries| entries.get_mut(&id)) {
            return entry.add(execution);
        }

        if self.count >= entries_max {
            self.evict();
        }
        let mut entry = Entry::new(execution.statement);
        entry.add(execution);
        self.by_user.entry(user.to_owned()).or_default().insert(id, entry);
        self.count += 1;
    }

    /// Removes the cheapest entries of the user who has the most.
    fn evict(&mut self) {
        let Some(entries) = self.by_user.values_mut().max_by_key(|entries| entries.len()) else { return };
        let mut costs = Vec::from_iter(entries.values().map(|entry| (entry.total_time, entry.id)));
        costs.sort_unstable();
        costs.truncate(costs.len().div_ceil(EVICTION_DIVISOR));

        for (_, id) in &costs {
            entries.remove(id);
        }
        entries.shrink_to_fit();
        self.count -= costs.len();
        self.by_user.retain(|_, entries| !entries.is_empty());
    }

    fn list(&self, is_of_end_users: bool, is_visible: impl Fn(&str) -> bool) -> Vec<ListedEntry> {
        let mut listed = Vec::new();
        for (user, entries) in self.by_user.iter().filter(|(user, _)| is_visible(user)) {
            let with_user = |entry: &Entry| ListedEntry { user: user.clone(), is_of_end_users, entry: entry.clone() };
            listed.extend(entries.values().map(with_user));
        }
        listed
    }
}

impl Entry {
    pub fn mean_ms(&self) -> f64 {
        milliseconds(self.total_time) / self.calls.max(1) as f64
    }

    /// The standard deviation of the population, as in PostgreSQL.
    pub fn standard_deviation_ms(&self) -> f64 {
        (self.squared_deviations.max(0.0) / self.calls.max(1) as f64).sqrt()
    }

    fn new(statement: &Normalized) -> Self {
        Self {
            id: statement.id,
            text: statement.text.clone(),
            since: SystemTime::now(),
            calls: 0,
            errors: 0,
            rows: 0,
            total_time: Duration::ZERO,
            min_time: Duration::MAX,
            max_time: Duration::ZERO,
            processor_time: Duration::ZERO,
            wait_time: Duration::ZERO,
            squared_deviations: 0.0,
        }
    }

    fn add(&mut self, execution: &Execution<'_>) {
        let earlier_mean_ms = self.mean_ms();
        self.calls += 1;
        self.errors += u64::from(execution.outcome != Outcome::Succeeded);
        self.rows = self.rows.saturating_add(execution.rows);
        self.total_time += execution.time;
        self.min_time = self.min_time.min(execution.time);
        self.max_time = self.max_time.max(execution.time);
        self.processor_time += execution.processor_time;
        self.wait_time += execution.wait_time;

        let time_ms = milliseconds(execution.time);
        self.squared_deviations += (time_ms - earlier_mean_ms) * (time_ms - self.mean_ms());
    }
}

pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

fn roles_of(end_user: &Identity) -> String {
    let mut roles = end_user.roles().join(", ");
    roles.truncate(roles.floor_char_boundary(ROLES_BYTES_MAX));
    roles
}

/// Writes a slow statement to the server's log output. Personal data cannot be erased from there. So it gets neither
/// the name of an end user, nor the message of an error, which can quote a value.
fn log_slow(user: &str, execution: &Execution<'_>) {
    let is_end_user = execution.user.is_end_user();
    let error = match execution.outcome {
        Outcome::Succeeded => None,
        Outcome::Failed(sqlstate) => Some(sqlstate.unwrap_or("aborted")),
    };
    tracing::info!(
        duration_ms = execution.time.as_millis() as u64,
        cpu_ms = execution.processor_time.as_millis() as u64,
        wait_ms = execution.wait_time.as_millis() as u64,
        rows = execution.rows,
        error,
        user = (!is_end_user).then_some(user),
        end_user_roles = is_end_user.then_some(user),
        pid = execution.pid,
        queryid = execution.statement.id,
        query = execution.statement.text.as_str(),
        "slow statement"
    );
}
