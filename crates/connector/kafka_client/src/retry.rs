//! The pauses with which the Kafka client repeats a request.
//!
//! Many errors pass by themselves, for example during an election. [`Retry`] repeats an operation until its time is
//! used up. [`Reconnects`] allows only a few attempts, for a server that closes each new connection.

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

/// The attempts after a server has closed a new connection.
///
/// A Daybook server whose cluster has no leader closes it after a second. A server that requires TLS or a user closes
/// it at once. A fixed number of attempts therefore outlasts an election, and still reports a refusal in less than a
/// second.
#[derive(Debug)]
pub struct Reconnects {
    deadline: Instant,
    attempts_left: u32,
}

const RECONNECTS_MAX: u32 = 12;
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

impl Reconnects {
    pub fn new(timeout_ms: u64) -> Self {
        Self { deadline: Instant::now() + Duration::from_millis(timeout_ms), attempts_left: RECONNECTS_MAX }
    }

    /// Waits before another attempt; false when the attempts or the time are used up.
    pub async fn back_off(&mut self) -> bool {
        if self.attempts_left == 0 || Instant::now() + RECONNECT_PAUSE > self.deadline {
            return false;
        }

        self.attempts_left -= 1;
        tokio::time::sleep(RECONNECT_PAUSE).await;
        true
    }
}
