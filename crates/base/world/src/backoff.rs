//! The pauses between the retries of a failed operation. They double up to a maximum, so a short fault is overcome
//! quickly, and a long one causes little load. They have no random part, so that a simulation can repeat them.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Pauses that double from `min` to `max` and then stay there. The caller sleeps, and decides when to give up.
#[derive(Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    pauses: ExponentialBackoff,
}

impl Backoff {
    pub fn new(min: Duration, max: Duration) -> Self {
        let pauses = ExponentialBuilder::new().with_min_delay(min).with_max_delay(max).without_max_times().build();
        Self { min, max, pauses }
    }

    pub fn next_pause(&mut self) -> Duration {
        self.pauses.next().unwrap_or(self.max)
    }

    /// Starts again with the shortest pause.
    pub fn reset(&mut self) {
        *self = Self::new(self.min, self.max);
    }
}

#[cfg(test)]
mod tests;
