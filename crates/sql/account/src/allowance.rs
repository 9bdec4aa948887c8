//! A rate limit for one user, such as statements or processor time for each minute. It works like a token bucket: the
//! whole amount can be used at once, and it returns evenly over a minute. Only the time at which it will be full again
//! is stored.

use std::time::{Duration, Instant};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Allowance {
    /// When all that was used has returned.
    full_at: Instant,
}

impl Allowance {
    pub fn new(now: Instant) -> Self {
        Self { full_at: now }
    }

    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at <= now
    }

    pub fn is_exceeded(&self, now: Instant) -> bool {
        self.full_at > now + MINUTE
    }

    /// Uses this share of the amount, even if less remains. An excess ends after a minute at the latest.
    pub fn spend(&mut self, share: f64, now: Instant) {
        let full_at = self.full_at.max(now) + MINUTE.mul_f64(share.min(2.0));
        self.full_at = full_at.min(now + MINUTE * 2);
    }

    /// Uses this share of the amount, if that much remains.
    pub fn try_spend(&mut self, share: f64, now: Instant) -> bool {
        let before = self.full_at;
        self.spend(share, now);

        let is_allowed = !self.is_exceeded(now);
        if !is_allowed {
            self.full_at = before;
        }
        is_allowed
    }
}
