//! Backoff for retries.

use std::time::Duration;

use daybook_world::Backoff;
use tokio::time::Instant;

/// Pauses that double from 20 ms to a second, until the time is up.
#[derive(Debug)]
pub(crate) struct Retry {
    deadline: Instant,
    backoff: Backoff,
}

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Retry {
    pub fn new(timeout_ms: u64) -> Self {
        Self {
            deadline: Instant::now() + Duration::from_millis(timeout_ms),
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
        }
    }

    /// Waits before another attempt; false when the time is up.
    pub async fn back_off(&mut self) -> bool {
        let pause = self.backoff.next_pause();
        if Instant::now() + pause > self.deadline {
            return false;
        }

        tokio::time::sleep(pause).await;
        true
    }
}
