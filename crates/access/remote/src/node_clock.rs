//! Saves the SQL process a request for the time of the node, which each write needs.
//!
//! The node uses the system clock unless that has jumped, or differs from those of the other members. If an answer has
//! shown that it uses it, this process reads the system clock itself for a second, as long as that does not jump.

use daybook_types::TimestampMs;
use daybook_world::Clock;
use parking_lot::Mutex;

/// How long an answer of the node is trusted.
const TRUSTED_MS: i64 = 1000;
/// The two clocks are read one after the other, and are rounded.
const JITTER_MS: u64 = 2;

#[derive(Debug)]
pub(crate) struct NodeClock<C> {
    system: C,
    /// The system time and the elapsed time at which the node has last answered with the system time.
    confirmed: Mutex<Option<(i64, i64)>>,
}

impl<C: Clock> NodeClock<C> {
    pub fn new(system: C) -> Self {
        Self { system, confirmed: Mutex::default() }
    }

    /// The result of `ask`, which it calls only if that can differ from the system time.
    pub fn time(&self, ask: impl FnOnce() -> TimestampMs) -> TimestampMs {
        let now_ms = self.system.now_ms();
        let elapsed_ms = self.system.elapsed_ms();
        let is_trusted = |(then_ms, then_elapsed_ms): (i64, i64)| {
            let passed_ms = elapsed_ms - then_elapsed_ms;
            passed_ms < TRUSTED_MS && (now_ms - then_ms).abs_diff(passed_ms) <= JITTER_MS
        };
        if self.confirmed.lock().is_some_and(is_trusted) {
            return TimestampMs(now_ms);
        }

        let answer = ask();
        let is_system_time = (now_ms..=self.system.now_ms()).contains(&answer.0);
        *self.confirmed.lock() = is_system_time.then_some((now_ms, elapsed_ms));
        answer
    }
}

#[cfg(test)]
mod tests;
