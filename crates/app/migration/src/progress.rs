//! Writes the progress of a migration to the server's log: the beginning of each step, and how far a long step has come.

use std::time::{Duration, Instant};

/// How often a long step reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Counts the steps of one migration.
#[derive(Default)]
pub struct Progress {
    /// Called with the number of each step, from 1, before the step begins. Tests end the process in it.
    before_step: Option<Box<dyn FnMut(u32) + Send>>,
    step: u32,
    /// The entries or rows that the present step has converted.
    done: u64,
    reported: Option<Instant>,
}

impl Progress {
    pub fn with_observer(before_step: impl FnMut(u32) + Send + 'static) -> Self {
        Self { before_step: Some(Box::new(before_step)), ..Self::default() }
    }

    pub fn begin_step(&mut self, what: &str) {
        self.step += 1;
        self.done = 0;
        self.reported = Some(Instant::now());
        tracing::info!(step = self.step, "migration: {what}");
        if let Some(before_step) = &mut self.before_step {
            before_step(self.step);
        }
    }

    /// Notes that the present step has converted `count` more entries or rows.
    pub fn advance(&mut self, count: usize) {
        self.done += count as u64;
        if self.reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL) {
            self.reported = Some(Instant::now());
            tracing::info!(step = self.step, entries = self.done, "migration: the step continues");
        }
    }
}
