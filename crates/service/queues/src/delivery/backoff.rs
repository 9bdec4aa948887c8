//! How long an item waits after a failed delivery, before it is delivered again.

use serde::{Deserialize, Serialize};

use super::clock::MonotonicMs;

/// The longest pause, which is a day.
pub const BACKOFF_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The default of [`Backoff::max_ms`].
pub const BACKOFF_MAX_MS_DEFAULT: u64 = 5 * 60 * 1000;

/// The pause doubles with each delivery. The default has no pause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    pub first_ms: u64,
    /// The pause does not grow beyond this, but is never shorter than the first.
    pub max_ms: u64,
}

impl Backoff {
    pub const NONE: Self = Self { first_ms: 0, max_ms: 0 };

    /// When the pause ends that begins `now`, after this many `deliveries`. `None` if there is none.
    pub fn end(self, deliveries: u32, now: MonotonicMs) -> Option<MonotonicMs> {
        let doubled = self.first_ms.saturating_mul(2_u64.saturating_pow(deliveries.saturating_sub(1)));
        (doubled > 0).then(|| now.plus(doubled.min(self.max_ms).max(self.first_ms)))
    }
}
