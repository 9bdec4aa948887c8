//! Limits how fast this member sends snapshots and copies of views, so that they leave bandwidth for the log.
//!
//! All such transfers share one limit. Each message reserves the time that its bytes take at that rate, and waits until
//! the earlier reservations have passed.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

pub struct SendRate {
    bytes_per_second_max: u64,
    /// When the next message may be sent.
    next: Mutex<Instant>,
}

impl SendRate {
    pub fn new(bytes_per_second_max: u64) -> Self {
        Self { bytes_per_second_max, next: Mutex::new(Instant::now()) }
    }

    /// Waits until a message of `bytes` may be sent.
    pub(crate) async fn wait(&self, bytes: usize) {
        let now = Instant::now();
        let at = self.reserve(bytes, now);
        if at > now {
            sleep_until(at).await;
        }
    }

    fn reserve(&self, bytes: usize, now: Instant) -> Instant {
        let mut next = self.next.lock();
        let at = now.max(*next);
        *next = at + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second_max as f64);
        at
    }
}

#[cfg(test)]
mod tests;
