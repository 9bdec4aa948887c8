//! The retries of a source or a sink.
//!
//! When the connection to the other system fails, the runner of the connector pauses and makes another *attempt*.
//! [`Attempts`] lets these pauses grow during an outage. It also turns a panic of an attempt into an error, so that a
//! bug in one connector stops no other.

use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use daybook_world::Backoff;
use futures::FutureExt;

/// The pauses double, and start again after an attempt that has lasted longer than the longest pause.
#[derive(Debug)]
pub struct Attempts {
    backoff: Backoff,
    pause_max: Duration,
}

impl Attempts {
    pub fn new(pause_min: Duration, pause_max: Duration) -> Self {
        Self { backoff: Backoff::new(pause_min, pause_max), pause_max }
    }

    /// Runs one attempt. If it panics, `internal` makes an error from a message for the user.
    pub async fn run<T, E>(
        &mut self,
        attempt: impl Future<Output = Result<T, E>>,
        internal: impl FnOnce(&'static str) -> E,
    ) -> Result<T, E> {
        let started = Instant::now();
        let ended = AssertUnwindSafe(attempt).catch_unwind().await;

        if started.elapsed() > self.pause_max {
            self.backoff.reset();
        }
        ended.unwrap_or_else(|_| {
            Err(internal("an internal error has ended the connection; the server's log has the details"))
        })
    }

    pub async fn pause(&mut self, at_least: Duration) {
        tokio::time::sleep(self.backoff.next_pause().max(at_least)).await;
    }
}
