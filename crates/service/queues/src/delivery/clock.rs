//! The time in which the deadlines of deliveries are expressed. The state machines of queues read no clock, so their
//! callers pass this value in. It is not the wall clock, so setting that does not expire any locks.

/// A time of the driver's clock, in milliseconds from an arbitrary start. Never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MonotonicMs(pub u64);

impl MonotonicMs {
    #[must_use]
    pub fn plus(self, duration_ms: u64) -> Self {
        Self(self.0.saturating_add(duration_ms))
    }

    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
