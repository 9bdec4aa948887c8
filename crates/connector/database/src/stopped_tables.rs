//! The tables of a source that cannot be captured now, each with its reason.
//!
//! A source reads all tables of a database from one log. If one table has a problem, such as a revoked grant, only that
//! table stops. When it continues, it is *compared*: the source copies it again, and corrects the rows that differ.
//!
//! A table stops for one of two causes. An *obstacle* is visible in the catalog of the database, so each check of the
//! catalog finds it again, and the table continues after the first check that does not. A *failure* shows only when the
//! table is read or written, so the table is tried again after a growing pause.
//!
//! Invariant: the changes of a stopped table are omitted, so its capture must compare it with the database when it
//! continues. A table that cannot be compared stops its whole source instead, which loses nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::recent_errors::error_code;
use daybook_connector_statements::source::{DatabaseSource, SnapshotMode, TableName, TableStop};
use tokio::time::Instant;
use tracing::{error, info};

use crate::{CopyPosition, Phase, TableEvent};

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// An attempt can read the whole table, so a lasting failure must not repeat it often.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// For each table that the catalog shows to be unfit for capture, the reason and the remedy.
pub type Obstacles = BTreeMap<TableName, CaptureError>;

#[derive(Debug, Default)]
pub struct StoppedTables {
    obstacles: Obstacles,
    failures: BTreeMap<TableName, Failure>,
}

#[derive(Debug)]
struct Failure {
    error: CaptureError,
    pause: Duration,
    /// `None` while the table is being tried again.
    retry_at: Option<Instant>,
}

impl StoppedTables {
    /// Replaces the obstacles with those that a check of the catalog has found.
    pub fn set_obstacles(&mut self, source: &DatabaseSource, obstacles: Obstacles) {
        for (name, error) in obstacles.iter().filter(|(name, error)| self.obstacles.get(*name) != Some(*error)) {
            log_stop(source, name, error);
        }
        self.obstacles = obstacles;
    }

    /// Stops a table until its next attempt.
    pub fn fail(&mut self, source: &DatabaseSource, name: &TableName, error: CaptureError, now: Instant) {
        let earlier = self.failures.get(name);
        if earlier.is_some_and(|failure| failure.retry_at.is_some()) {
            return;
        }
        if earlier.is_none_or(|failure| failure.error != error) {
            log_stop(source, name, &error);
        }

        let pause = earlier.map_or(PAUSE_MIN, |failure| (failure.pause * 2).min(PAUSE_MAX));
        self.failures.insert(name.clone(), Failure { error, pause, retry_at: Some(now + pause) });
    }

    /// Whether the changes of the table must be omitted, and its rows must not be read.
    pub fn contains(&self, name: &TableName) -> bool {
        self.obstacles.contains_key(name) || self.failures.get(name).is_some_and(|failure| failure.retry_at.is_some())
    }

    /// The event that stops or continues a table, if its `phase` does not agree with its causes. The `phase` is what
    /// the source currently does with the table: copy it, follow its changes, compare it, or nothing.
    pub fn event_for(
        &self,
        source: &DatabaseSource,
        name: &TableName,
        phase: &Phase<impl CopyPosition>,
    ) -> Option<TableEvent> {
        match (phase.is_stopped(), self.contains(name)) {
            (false, true) => Some(TableEvent::Stopped { may_copy: source.snapshot == SnapshotMode::Initial }),
            (true, false) => Some(TableEvent::Continued),
            _ => None,
        }
    }

    /// When the next table is to be tried again.
    pub fn due(&self) -> Option<Instant> {
        self.failures.values().filter_map(|failure| failure.retry_at).min()
    }

    /// Ends the pauses that have passed. Returns whether there were any.
    pub fn retry(&mut self, now: Instant) -> bool {
        let ended = self.failures.values_mut().filter_map(|failure| failure.retry_at.take_if(|at| *at <= now));
        ended.count() > 0
    }

    /// Forgets the failure of each table that is being tried again and `has_caught_up`, or no longer exists.
    pub fn forget_recovered(&mut self, source: &DatabaseSource, has_caught_up: impl Fn(&TableName) -> bool) {
        self.failures.retain(|name, failure| {
            let has_recovered = failure.retry_at.is_none() && has_caught_up(name);
            if has_recovered {
                info!(source = source.name, table = %name, "the table is no longer stopped");
            }
            !has_recovered
        });
    }

    pub fn has_obstacles(&self) -> bool {
        !self.obstacles.is_empty()
    }

    pub fn status(&self, name: &TableName) -> Option<TableStop> {
        let error = self.obstacles.get(name).or_else(|| Some(&self.failures.get(name)?.error))?;
        let remedy = error.remedy.clone().unwrap_or_else(|| {
            format!("The table continues when the cause is gone. To omit it, add {name} to the option exclude_tables.")
        });
        let quotes_data = error.quotes_data;
        Some(TableStop { reason: error.what.clone(), remedy, is_retrying: !self.contains(name), quotes_data })
    }
}

/// Whether a table can stop while the others continue. The rows of an *outbox*, a table whose rows become events, can
/// be deleted at once, and with `snapshot = 'never'` the changes are all that arrives, so a comparison cannot replace
/// them. `has_begun` is whether the changes of the table have been captured until now.
pub fn can_stop_alone(source: &DatabaseSource, name: &TableName, has_begun: bool) -> bool {
    let is_outbox = source.outbox.as_ref().is_some_and(|outbox| outbox.table == *name);
    !is_outbox && (source.snapshot == SnapshotMode::Initial || !has_begun)
}

fn log_stop(source: &DatabaseSource, name: &TableName, error: &CaptureError) {
    let reason =
        if error.quotes_data { "it can quote a row, so only daybook.source_tables shows it" } else { &error.what };
    let code = error_code(&error.what);
    error!(source = source.name, table = %name, code, reason, remedy = error.remedy, "the table has stopped");
}

#[cfg(test)]
mod tests;
